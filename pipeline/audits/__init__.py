"""The audit of a fine-tuned model, and its repair.

Start with `run`, which has the sequence of an audit.

Modules:
    registration: The studies and the commands that the audit adds to the library.
    sweep: Auditing several checkpoints, and choosing one.
    reporting: What an audit prints and reports between its steps.
    conclusion: Adding the verdict to an aggregation.
    export: Writing findings as files.
    repair: Refitting the last layer, and repeating the tests of findings on new weights.
    verdict: The accuracy and the error slices in the rows of `findings`, and the verdict's words.
    similarity: Searching the training images for copies, and clustering images by their look.
    fill_trial: Choosing the fill of the evidence on a few images.
    evidence: The evidence for each prediction. The name of this study is `audit`.
    fast_copies: Copies of a model in int8 or 16 bits, which guide the search for evidence.
    findings: Finding shortcuts, and testing them against controls.
    predictions: Tables of predictions, and their match with images and classes.
"""
