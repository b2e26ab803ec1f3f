# jobs: run, plan
# One pair of rows of Table 2 of the SMDL paper (ICLR 2024), which explains the labels of mistakes.
# It differs from smdl_table1_resnet18 in the baseline and in the first metric, which hides pixels
# in black as the authors do for their highest confidences.
# `python -m benchmarks.papers smdl_table2` chooses the images and runs all baselines.
defaults:
  - smdl_table1_resnet18
  - override /methods: [gradcam_pp, smdl_no_confidence]

out: runs/smdl_table2_resnet18
metrics:
  - smdl_mistakes:
      insertion_steps: 25
  - smdl_iclr:  # The search has not optimised these curves, which use the mean colour.
      insertion_steps: 25
players:
  prior: ${methods.gradcam_pp}
