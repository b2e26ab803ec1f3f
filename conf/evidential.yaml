# pixel-quorum evidential dataset.name=mine dataset.shards=/data/mine-000000.tar out=head.safetensors
defaults:
  - evidential_schema
  - dataset: webdataset
  - model: resnet18
  - _self_

out: evidential.safetensors  # The .safetensors file to write.
training:
  epochs: 50  # The number of passes over the training images.
  batch: 256  # The number of images per step.
  rate: 0.01  # The learning rate of Adam.
  scale: 1.0  # The factor a in evidence = exp(clamp(a * logits, -10, 10)).
  annealing: null  # null minimises the log loss, as SMDL's authors do. A number minimises the squared error plus a KL term, whose weight grows from 0 to 1 over that many epochs.
held_out: 0.2  # The fraction of the images on which the head is tested instead of trained.
seed: 0  # The seed of the held-out split and of the order of the batches.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
