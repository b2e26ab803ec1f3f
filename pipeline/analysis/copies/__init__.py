"""Decide whether two images are copies of one picture. No network is needed.

Modules:
    pictures: The reduced grey picture of an image, and its keypoints.
    index: Proposes originals for a picture, each with the transform that aligns the two.
    verification: Compares two aligned pictures in their fine detail.
    search: Combines the two.

In shape suffixes, P counts keypoints, and `_23` marks an affine transform of (x, y).
"""
