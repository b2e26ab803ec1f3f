"""The verdict of an audit: how good the model is, where it fails, why, and what to do next.

Apart from `steps` and `shared_work`, everything here is computed from stored rows.

Terms:
    split: A way to pick some images without looking at the model's mistakes, such as `camera = B`.
    failure group: A split, or its part in one class, whose error rate is clearly above that of the
        other images of the same classes.

Modules:
    audited_data: Chooses the held-out images and the training images.
    steps: The order of an audit. `audit_setup` stores its subjects, leaks and looks.
    leaks, subjects, giveaways: Whether the images can show the accuracy.
    thresholds: Whether another decision threshold would remove many mistakes.
    remedies: Whether other biases, a new last layer or another backbone would help.
    accuracy: The accuracy overall and by class, and the confusions.
    group_kinds: The splits by the user's columns, by shortcuts, by image quality and by look.
    failure_groups: Chooses failure groups on half of the images, and confirms them on the rest.
    results: The `Verdict`.
    sentences: The verdict in words, from `metric_sentences`, `data_sentences` and `shortcuts`.
    advice: What to do next.
    problems: The ranked problems and the checks, which `terminal` and the first screen show.
    charts: The numbers behind the charts.
    checkpoint_choice, shared_work: The comparison of several checkpoints, and what they share.
    records: The verdict as JSON and as tables.
    presentation: The verdict in the report and in trackers.
"""
