# jobs: run, plan
# The ImageNet experiment of PhaseWin (arXiv 2606.18008): ResNet-101 on 5,000 images that it
# classifies correctly.
defaults:
  - override /dataset: imagenet
  - override /model: torchvision
  - override /players: slico
  - override /masking: black
  - override /methods: [smdl_vps, smdl_phasewin, smdl_fast]

out: runs/phasewin_imagenet
metrics: [regions, imputed]
target: label
dataset:
  keys: data/imagenet/resnet101_true.txt  # Copy it from datasets/imagenet/generated in the authors' repository.
model:
  name: resnet101
  preprocessing:  # The authors resize the whole image with OpenCV.
    input_size: [3, 224, 224]
    crop_pct: 1.0
    crop_mode: squash
    interpolation: bilinear_no_antialias
methods:
  smdl_fast: {score: "${methods.smdl_vps.score}"}
published:
  smdl_vps: {insertion: 0.7926, deletion: 0.1449, source: "the authors' docs/results.md"}
  smdl_phasewin: {insertion: 0.7672, deletion: 0.1556, source: "the authors' docs/results.md"}
