"""Locate the labelled object of images that have no boxes, by its name or as the foreground.

A missed object would be taken for context and make a false finding, so every doubt ends in "not
tested": about the name of a class, about the kind of images, and about each single image.

Modules:
    phrases: Turns class names into phrases, and checks that they describe the images.
    detection: Finds the boxes of one image.
    foreground: Finds the objects without a name, where the detector cannot.
    plan: Runs these steps, and decides for which classes the boxes can be trusted.
    table: Writes the boxes as a table that users can correct and pass back.
"""
