# jobs: evaluate, plan
# SMDL (ICLR 2024), Table 2 on two cores: what ResNet-18 mistakes at 112 x 112 pixels, Grad-CAM++
defaults:
  - smdl_table1_small
  - override /methods: [gradcam_pp, smdl_iclr]

out: runs/smdl_table2_small
dataset:
  keys: data/imagenet/mistakes-resnet18-112.txt  # `pixel-quorum select mistakes=true` writes it
model:
  name: resnet18.a1_in1k
players:
  prior: ${methods.gradcam_pp}
