"""Read a table of predictions, which an audit can judge instead of a model.

`cells` parses the texts, `scores` and `columns` find the scores and the other columns, `classes`
relates them to the classes of a dataset, and `images` relates the rows to its images.
"""
