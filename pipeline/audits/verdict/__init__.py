"""The verdict of an audit: how good the model is, where it fails, why, and what to do next.

Apart from `steps` and `shared_work`, everything here is computed from stored rows.

Terms:
    split: A way to pick some images without looking at the model's mistakes, such as `camera = B`.
    failure group: A split, or its part in one class, whose error rate is clearly above that of the
        other images of the same classes.

Modules:
    audited_data: Chooses the held-out images and the training images.
    steps: The order of an audit. `audit_setup` stores its subjects, leaks and looks.
    accuracy: The accuracy overall and by class, and the confusions.
    leaks, subjects, giveaways, thresholds: The measurements behind the checks of these names.
    remedies: Whether other biases, a new last layer or another backbone would help.
    group_kinds: The splits by the user's columns, by shortcuts, by image quality and by look.
    failure_groups: Chooses failure groups on half of the images, and confirms them on the rest.
    measurements: Holds all of these.
    checks: The rule and the wording of each check, and their common result.
    requirements: The user's minima and required checks. `gate` judges them.
    requested_images: The images that the gate must cover, and those that could not be judged.
    decision: Runs the checks, ranks their problems, and decides.
    results: The `Verdict`, which is the measurements with their decision.
    advice, next_steps: The remedies, and the order of all steps.
    sentences, metric_sentences, terminal: The verdict in words.
    records: The verdict as JSON and as tables.
    presentation, charts: The verdict in the report and in trackers.
    checkpoint_choice, shared_work: The comparison of several checkpoints, and what they share.
"""
