"""Read a table of predictions, which an audit can judge instead of a model.

`columns` finds the predicted classes and the scores, `classes` relates them to the classes of a
dataset, and `images` relates the rows to its images.
"""
