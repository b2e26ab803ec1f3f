"""Find the shortcuts that a model relies on across a dataset, and test each by intervention.

Terms:
    finding: A shortcut of any kind that is not the object, but makes the model predict a
        class far more than its control does.
    control: An edit that is comparable to the tested edit, but should have no effect. It shows how
        much of the effect any such edit would have.

    concept: Regions with similar features in the images of one class, such as faces or grass.
    context: Everything in an image that lies outside the boxes or the mask of its object.
    donor: An image of another class that provides the pixels of a control.
    host: An image of another class onto which a concept is pasted.
    pilot: A few edits of the images that chose a concept, which decide how large a test will be.

    evidence: The cells of an image that contribute most to the model's prediction.
    group: Images with the same prediction and similar evidence.
    cue: Something that the images of a group share apart from their objects: a mark, a colour, a
        position or an overlaid pattern.
    test images: Images that the model assigns to other classes than the group's.
    trial: Adding one cue of one group to the test images, and comparing the result with that of
        the control.
    normalised effect: How far a change moves the mean log-odds of the group's class in the test
        images, from their own level (0) to the level of the group's images (1). The stored columns
        call it `way`. For a concept or a context, the scale begins at the level of the control.
    census: The search for the cues of the findings in all images with the same prediction.
    cure: The patches that must be hidden for a misclassified image to be classified correctly.

    swap: The test of a `ShortcutKind`, such as the edge, which one image takes from another.
    carrier: An image that has a shortcut.
    stress test: The accuracy on images in which a finding points to a wrong class.
    impact: The real mistakes that removing or restoring a finding corrects.

Packages:
    search: Runs the steps in turn. `build` gives a worker the work of each step.
    first_pass: Classifies every image once.
    annotations, locating: Read where the objects are, or find them with a detector.
    concepts: Tests the background and the concepts of each class.
    cues: Tests marks, tints, positions and patterns.
    swaps: Tests the edge of the image, and the kinds of plugins.
    base, editing, effects, networks: Hold what these tests share.
    report: Presents the results.

`rows` defines the stored columns, and `row_views` gives them plain names for each step. The code
after the tests knows only two interfaces: a `Shortcut` holds a result and its wording, and an
`Editor` builds its images. `stress` measures what each finding can cost, `results` reads the
outcome, and `replay` applies a stored finding to other images and models.

In shape suffixes, I counts the images of a group or class, O the test images, c the cells per side
of a stored region, h and w the cells of a feature map, and Q the concepts of a class.
"""
