# pixel-quorum decide out=runs/mine method=moxi_insertion against=gradcam
defaults:
  - decide_schema
  - _self_

out: ???  # The run directory of `run` or `evaluate`.
method: ???  # The method in question.
against: ???  # The method to compare it with.
objective: insertion  # The curve to compare: insertion | deletion
quantity: auc_probability  # The AUC to compare: auc_probability | auc_top1
curve_masking: null  # Use only the rows that were scored under this masking.
metrics: {}  # Use only the rows of the first of these metrics, given as for run.
judge: null  # Use only the rows of this metric.
margin: 0.0  # The largest difference at which the two methods count as equally good.
alpha: 0.05  # The accepted probability of a wrong decision.
seed: 0  # The seed of the random order of the images.
orders: 1  # If above 1, repeat the test for this many random orders, and report how many images each needed.
rows: current  # The stored rows to use: current (all models and settings, without images that were removed or have changed) | last (those of the last command) | all
