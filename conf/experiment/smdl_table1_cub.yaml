# jobs: run, plan
# Table 1 of the SMDL paper (ICLR 2024) on CUB-200-2011.
defaults:
  - smdl_table1
  - override /model: timm
  - override /players: groups_cub

dataset:
  name: cub
  shards: data/cub/cub-test-*.tar
  keys: data/cub/correct-resnet101.txt  # `pixel-quorum select` writes this file.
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
  - smdl_iclr:
      insertion_steps: 25
published:
  saliency: {cells: {Deletion ↓: 0.0682, Insertion ↑: 0.6585}}
  saliency_ours: {cells: {Deletion ↓: 0.0675, Insertion ↑: 0.6927}}
  gradcam: {cells: {Deletion ↓: 0.0810, Insertion ↑: 0.7224}}
  smdl_iclr: {cells: {Deletion ↓: 0.0726, Insertion ↑: 0.7231}}
  lime_slico: {cells: {Deletion ↓: 0.1070, Insertion ↑: 0.6812}}
  lime_ours: {cells: {Deletion ↓: 0.0941, Insertion ↑: 0.6994}}
  kernel_shap_slico: {cells: {Deletion ↓: 0.1016, Insertion ↑: 0.6763}}
  kernel_shap_ours: {cells: {Deletion ↓: 0.0951, Insertion ↑: 0.6920}}
  rise: {cells: {Deletion ↓: 0.0665, Insertion ↑: 0.7193}}
  rise_ours: {cells: {Deletion ↓: 0.0630, Insertion ↑: 0.7245}}
  hsic_grid8: {cells: {Deletion ↓: 0.0647, Insertion ↑: 0.6843}}
  hsic_ours: {cells: {Deletion ↓: 0.0613, Insertion ↑: 0.7262}}
