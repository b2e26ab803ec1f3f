"""The study behind `pixel-quorum audit`: the evidence for the prediction of every image.

Terms:
    evidence: A small set of players that alone gives the predicted class, with at least a share of
        the probability that the whole image gives. It is never empty.
    removal set: A small set of players without which the model predicts something else.
    fill: The masking that replaces the hidden players.
    blank image: The image with all players hidden.
    default class: A class that the model predicts for the blank image under every fill.
    wrong-class control: The search for evidence, repeated for a random class that is neither the
        prediction nor the label. It should fail (Gupta et al., NeurIPS 2022).

`search` finds the sets, and `work` turns one image into a row. `statistics`, `class_maps`,
`sentences`, `section` and `study` summarise a run. The package `fill_trial` chooses the fill.
"""
