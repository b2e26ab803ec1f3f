"""Decide whether a new checkpoint is worse than a baseline on the same images.

The verdict is "pass", "regression" or "inconclusive".

- `run` has the sequence of the command.
- `baselines` stores and loads the named runs that checkpoints are compared with.
- `promotion` makes a run a baseline, and `locations` finds its files from any directory.
- `checkpoint_model` loads a checkpoint with its preprocessing, and checks its classes.
- `first_pass` classifies the images, so that a certain regression spares the searches.
- `predictions` pairs the predictions, and `accuracy` compares them within the `image_groups`.
- `findings` is all that a check takes from the audit, and `optional_findings` opens it.
- `shortcuts` compares the repeated tests of findings.
- `quantities` collects the differences between explanations, and `box_overlap` adds one of them.
- `series` aligns these by image, and `confidence` deducts what the model's confidence explains.
- `collapse` tests that confidence itself.
- `verdicts` tests the differences against their `tolerances`.
- `age` says whether the checkpoint is new, and whether it is too old.
- `result` formats the outcome with its `causes`, and `history` records it for the report's trend.
- `comparison` runs these steps and writes the `report`.
"""
