# jobs: undesirable
# Figs. 3 and 4 of the F-TC / F-NTC paper: runs five trials with noise and measures how similar
# their masks are. To vary the initial mask instead, set the noise to 0 and use a setting such as
# methods.f_tc.start=uniform.
defaults:
  - override /dataset: demo
  - override /model: resnet18

out: runs/undesirable_consistency
trials: 5
controls: []
methods:
  undesirable_base: {noise: 0.2}
  f_tc: {noise: 0.2}
  f_ntc: {noise: 0.2}
cluster:
  threads: 1
