"""Is a new checkpoint worse than its baseline on the same images? Pass, regression, inconclusive.

`baselines` says which runs are compared, `verdicts` which numbers, and decides; `box_overlap`
measures heat inside boxes, `result` keeps a record of each different night, `judging` does it all.
"""
