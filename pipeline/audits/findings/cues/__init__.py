"""Test whether the model relies on a cue: a mark, a tint, a position or an overlaid pattern.

Modules, in the order of their use:
    groups: Clusters the images of each prediction.
    kinds: Estimates each kind of cue from the images of a group.
    trial_images, trials: Add each cue to images of other classes, and measure its effect.
    screening: Chooses the most promising cues if a budget does not cover all trials.
    result: Decides which trials are findings.
    census: Looks for the cue of each finding in all images.
    cures: Finds the patches that must be hidden to correct a mistake.
    editor: Builds the images for stress tests, repairs and regression checks.
"""
