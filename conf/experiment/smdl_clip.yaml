# jobs: run, plan
# The experiment in the README of SMDL: CLIP ViT-L/14 with 49 superpixels, on the ImageNet images
# that it classifies correctly.
# It needs a file of the classes' text embeddings. The means have not been measured, because an
# image takes about an hour on a CPU core.
defaults:
  - override /dataset: imagenet
  - override /model: dual_encoder
  - override /players: slico
  - override /masking: black
  - override /methods: [smdl]

out: runs/smdl_clip
metrics: [regions, imputed]
target: label
dataset:
  keys: data/imagenet/correct-clip.txt  # `pixel-quorum select` writes this file.
model:
  name: vit_large_patch14_clip_quickgelu_224.openai
  prototypes: data/imagenet/clip-vit-l14.safetensors  # The text embeddings of the 1,000 classes.
  preprocessing:  # The authors resize the whole image with OpenCV.
    input_size: [3, 224, 224]
    crop_pct: 1.0
    crop_mode: squash
    interpolation: bilinear_no_antialias
    rgb_channels: [2, 1, 0]  # Their script feeds BGR to CLIP, which was trained on RGB. For RGB, give [0, 1, 2].
published:
  smdl: {insertion: 0.7550, deletion: 0.0814, source: "SMDL's README"}
