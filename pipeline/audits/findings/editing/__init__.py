"""Build edited images, and run the model on them.

Modules:
    trios: Chooses the images from which an edit and its control take their pixels.
    cells, image_ops, edits: Build regions, edited images and their controls.
    class_probe: Measures the model's response to one class in edited images.
    tiles: Draws the small pictures for the report.
"""
