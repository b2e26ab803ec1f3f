"""Read a table of predictions, which an audit can judge instead of a model.

`cells` parses the texts, and `images` relates the rows to the images of a dataset. `columns` reads
the rows that have an image, with the scores and the predicted classes that `scores` and
`recognition` find. `classes` relates these to the classes of the dataset. `table_model` lets the
matched table stand in for a network.
"""
