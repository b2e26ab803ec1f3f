# jobs: evaluate, plan
# SMDL with and without its confidence term, on CUB with the protocol of Table 1. The term uses the
# model's entropy, unless methods.smdl_iclr.score.terms.confidence.head names an evidential head.
# docs/papers.md has the commands that train this head and the classifier on a frozen ResNet-18.
defaults:
  - smdl_table1_resnet18
  - override /dataset: cub
  - override /model: dual_encoder
  - override /methods: [gradcam, smdl_no_confidence, smdl_iclr]

out: runs/smdl_confidence_cub
dataset:
  limit: 50
  seed: 0
model:
  name: resnet18.a1_in1k
  pooled: true
  scale: 30
  prototypes: data/cub-224.safetensors
