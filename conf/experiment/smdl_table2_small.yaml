# jobs: evaluate, plan
# SMDL (ICLR 2024), Table 2 on two cores: what ResNet-18 mistakes at 112 x 112 pixels; the published
# numbers are CUB's. `smdl` orders Grad-CAM++'s groups by the weights that its authors took later
defaults:
  - smdl_table2_imagenet
  - override /methods: [gradcam_pp, smdl_iclr, smdl, scorecam, hsic_grid8]

out: runs/smdl_table2_small
dataset:
  keys: data/imagenet/mistakes-resnet18-112.txt  # `pixel-quorum select mistakes=true` writes it
  limit: 16
  seed: 0
model:
  preprocessing: {input_size: [3, 112, 112]}
methods:
  hsic_grid8:
    method: {forwards: 300}
