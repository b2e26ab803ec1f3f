"""Read and check the boxes or masks with which a dataset marks the object of each image.

Modules:
    locator: Turns the annotations of one image into a mask of the model's input.
    check: Rejects annotations of a wrong scale or convention, over the whole dataset.
"""
