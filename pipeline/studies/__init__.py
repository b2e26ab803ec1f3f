"""The computations over a whole dataset. Each study is named after its command.

Subpackages:
    repair: Refitting the last layer, and repeating the tests of findings on new weights.
    verdict: The accuracy and the failure groups in the rows of `findings`, and the verdict's words.
    fill_trial: Choosing the fill of the evidence on a few images.
    audit: The evidence for each prediction.
    findings: Finding shortcuts, and testing them against controls.
    undesirable: The pixels that stand in the true class's way.
    evaluate: Orders, their curves, and the statistics that compare methods.
    base: What all studies share, and their registry.
"""
