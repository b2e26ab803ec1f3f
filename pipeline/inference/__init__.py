"""Run a model on partly hidden images, in batches that many images share.

Subpackages:
    game: The requests that methods can make about one image.
    answers: Explaining boxes, regions, similarities and words instead of classes.
    masking: The fills of hidden players.
    players: Dividing an image into patches or superpixels.
    engine: Continuous batching on the device.
    acceleration: Packed weights and mixed precision, with which the step runs a network faster.
"""
