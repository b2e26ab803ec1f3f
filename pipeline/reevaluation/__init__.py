"""Decide whether a new checkpoint is worse than a baseline on the same images.

The verdict is "pass", "regression" or "inconclusive".

- `baselines` stores and loads the named runs that checkpoints are compared with.
- `quantities` collects the paired differences to test, and `box_overlap` adds one of them.
- `verdicts` tests the differences against their tolerances.
- `result` formats the outcome, and `history` records it across re-evaluations.
- `nightly` runs these steps and writes the report.
"""
