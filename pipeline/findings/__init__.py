"""Find the shortcuts that a model relies on across a dataset, and test each by intervention.

Terms:
    evidence: The first players of an image's order that are enough for the model's prediction.
    group: Images with the same prediction and similar evidence.
    cue: Something that the images of a group share apart from their objects: a mark, a colour, a
        position or an overlaid pattern.
    test images: Images that the model assigns to other classes than the group's.
    control: A change of the test images that is comparable to adding the cue, but should have no
        effect. It shows how much of the effect any such change would have.
    trial: Adding one cue of one group to the test images, and comparing the result with that of
        the control.
    normalised effect: How far a change moves the mean log-odds of the group's class in the test
        images, from their own level (0) to the level of the group's images (1). The stored columns
        call it `way`.
    finding: A cue that makes the model predict the group's class far more than its control does.
    census: The search for the cues of the findings in all images with the same prediction.
    cure: The players that must be hidden for a misclassified image to be classified correctly.

`steps` runs four steps in turn: `evidence` (whose rows `groups` clusters), `trials` (whose rows
`verdicts` tests), `census` and `cures`. `study` and `section` present the results.

In shape suffixes, I counts the images of a group, O the test images, and c the cells per side.
"""
