# jobs: run, plan
# Table 2 of the SMDL paper (ICLR 2024): explains the label of the CUB images that the model
# misclassifies. To restrict the table to these images, run
#   pixel-quorum aggregate out=runs/smdl_table2_cub subset=wrong
# The curves hide pixels in black, as the authors do for their highest confidences. They measure the
# column Insertion under the mean colour, which the main table shows as the metric smdl_iclr. The
# confidence term has the weight 0, as smdl_table1.yaml explains.
defaults:
  - override /dataset: webdataset
  - override /model: timm
  - override /players: groups_cub
  - override /masking: black
  - override /methods: [gradcam_pp, smdl_iclr, scorecam, hsic_grid8]

out: runs/smdl_table2_cub
target: label
dataset:
  name: cub
  shards: data/cub/cub-test-*.tar
model:
  name: resnet101
  weights: data/cub/resnet101.safetensors  # Supply your own weights, trained on the 200 classes.
  kwargs: {num_classes: 200}
  preprocessing:  # The authors resize the whole image with OpenCV.
    release: true  # It gives ImageNet's mean and std.
    input_size: [3, 224, 224]
    crop_pct: 1.0
    crop_mode: squash
    interpolation: bilinear_no_antialias
metrics:
  - smdl_mistakes:
      insertion_steps: 25
  - smdl_iclr:  # The search has not optimised these curves, which use the mean colour.
      insertion_steps: 25
players:
  prior: ${methods.gradcam_pp}
methods:
  smdl_iclr: {score: {terms: {confidence: {weight: 0.0}}}}
  scorecam_ours: &ours
    _target_: pixel_quorum.attribution.methods.own_players.OwnPlayers
    method: ${methods.smdl_iclr}
    players: &groups
      _target_: pixel_quorum.inference.players.saliency_groups.SaliencyGroups
      prior: ${methods.scorecam}
      cells: ${players.cells}
      size: ${players.size}
    masking: ${masking}
    sharp: true  # Score the order on its own groups, like the order of smdl_iclr.
  hsic_ours:
    <<: *ours
    players: {<<: *groups, prior: "${methods.hsic_grid8}"}
table:
  title: ICLR 2024, Table 2, ResNet-101
  source: what the paper prints, whose Insertion is under the mean colour
  columns:
    - {head: 0 - 25 %, objective: insertion, read: highest_25}
    - {head: 0 - 50 %, objective: insertion, read: highest_50}
    - {head: 0 - 75 %, objective: insertion, read: highest_75}
    - {head: 0 - 100 %, objective: insertion, read: highest_100}
    - {head: Insertion, objective: insertion, read: value}
  rows:
    - {method: gradcam_pp, name: Grad-CAM++}
    - {method: smdl_iclr, name: + ours}
    - {method: scorecam, name: Score-CAM}
    - {method: scorecam_ours, name: + ours}
    - {method: hsic_grid8, name: HSIC}
    - {method: hsic_ours, name: + ours}
published:
  gradcam_pp: {cells: {0 - 25 %: 0.1988, 0 - 50 %: 0.2447, 0 - 75 %: 0.2544, 0 - 100 %: 0.2647, Insertion: 0.1094}}
  smdl_iclr: {cells: {0 - 25 %: 0.2424, 0 - 50 %: 0.3575, 0 - 75 %: 0.3934, 0 - 100 %: 0.4193, Insertion: 0.1672}}
  scorecam: {cells: {0 - 25 %: 0.1896, 0 - 50 %: 0.2323, 0 - 75 %: 0.2449, 0 - 100 %: 0.2510, Insertion: 0.1073}}
  scorecam_ours: {cells: {0 - 25 %: 0.2491, 0 - 50 %: 0.3395, 0 - 75 %: 0.3796, 0 - 100 %: 0.4082, Insertion: 0.1622}}
  hsic_grid8: {cells: {0 - 25 %: 0.1709, 0 - 50 %: 0.2091, 0 - 75 %: 0.2250, 0 - 100 %: 0.2493, Insertion: 0.1446}}
  hsic_ours: {cells: {0 - 25 %: 0.2430, 0 - 50 %: 0.3519, 0 - 75 %: 0.3984, 0 - 100 %: 0.4513, Insertion: 0.1772}}
