"""Classify every image once, and describe it for the later steps and for the verdict.

Modules:
    work: Runs the model on one image, and finds the cells that its prediction rests on.
    table_work: Does the same for a table of predictions, which has no network.
    class_scores, image_properties: Compute the further columns of an image's row.
    duplicates: Groups the images that are copies of one photograph.
"""
