# jobs: run, plan
# SMDL with and without its confidence term, on CUB with the protocol of Table 1. The term uses the
# model's entropy, unless methods.smdl_iclr.score.terms.confidence.head names an evidential head.
# These commands train this head and the classifier on a frozen ResNet-18, and compare the two:
#     pixel-quorum prototypes dataset=cub dataset.split=train train=true \
#         out=data/cub-224.safetensors model.name=resnet18.a1_in1k model.pooled=true model.scale=30
#     pixel-quorum evidential dataset=cub dataset.split=train training.annealing=1000 \
#         out=data/cub-evidential.safetensors model=dual_encoder model.name=resnet18.a1_in1k \
#         model.pooled=true model.prototypes=data/cub-224.safetensors
#     pixel-quorum run experiment=smdl_confidence_cub \
#         methods.smdl_iclr.score.terms.confidence.head=data/cub-evidential.safetensors
#     pixel-quorum aggregate out=runs/smdl_confidence_cub against=smdl_no_confidence subset=correct
# The head's result in docs/papers.md is from the 47 correctly classified of 50 birds, in the copy
# that cub.yaml describes. The evidential head is right on 76% of 581 held-out training birds, on
# which its annealing was chosen among six settings.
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
