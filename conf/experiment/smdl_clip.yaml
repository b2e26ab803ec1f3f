# jobs: evaluate, plan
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
target: label
dataset:
  keys: data/imagenet/correct-clip.txt  # `pixel-quorum select` writes this file.
model:
  name: vit_large_patch14_clip_quickgelu_224.openai
  prototypes: data/imagenet/clip-vit-l14.safetensors  # The text embeddings of the 1,000 classes.
published:
  smdl: {insertion: 0.7550, deletion: 0.0814, source: "SMDL's README"}
