# pixel-quorum prototypes model.name=vit_small_patch14_dinov2 dataset.name=mine dataset.shards=/data/mine-000000.tar
defaults:
  - prototypes_schema
  - dataset: webdataset
  - model: dual_encoder
  - _self_

out: prototypes.safetensors  # The .safetensors file to write.
model:
  prototypes: ${out}  # The file that this job writes. Leave it unchanged.
centre: true  # Project out the direction that the embeddings of all classes share.
train: false  # Train the prototypes with the cross-entropy, starting from the means. A model.scale of about 30 suits this.
names: false  # Whether to store the class names and leave out classes without images. Labels are then matched by name, as identities need.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
