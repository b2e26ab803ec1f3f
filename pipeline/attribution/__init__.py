"""Explain the prediction for one image, and score the explanation.

Subpackages:
    metrics: Scoring an order or a heatmap. The setting `metrics` lists them.
    methods: The attribution methods.
    searches: Strategies that find a good order of players.
    scores: The values of sets of players that searches maximise.
"""
