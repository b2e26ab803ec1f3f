# jobs: undesirable
# The default experiment of `pixel-quorum undesirable`: runs the base method, F-TC and F-NTC on the
# demo images, with the label as the target. The score is the log-probability, because the label of
# a misclassified image has a probability near 0, where the gradient of the probability vanishes.
defaults:
  - override /dataset: demo
  - override /model: resnet18

out: runs/undesirable
target: label
methods:
  undesirable_base: {score: log_probability}
  f_tc: {score: log_probability}
  f_ntc: {score: log_probability}
cluster:
  threads: 1
