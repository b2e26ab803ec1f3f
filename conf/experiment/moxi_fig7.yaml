# jobs: run, plan
# Fig. 7 of the MoXI paper: explains the images of ten classes with models that were trained on
# nested sets of 10, 20, 100 or 1,000 classes. Each run needs its own checkpoint, and tar files
# whose `cls` members use the class indices of that checkpoint:
#   model.weights=vit_10.safetensors model.preprocessing=release +model.kwargs.num_classes=10 dataset.shards=... out=runs/fig7_10
defaults:
  - moxi_fig3_vit_tiny
  - override /methods: [moxi_insertion, rollout_moxi]

out: runs/moxi_fig7
dataset:
  keys: data/imagenet/correct-ten.txt  # `pixel-quorum select classes=[32,94,207,284,340,345,404,436,510,867]` writes this file.
