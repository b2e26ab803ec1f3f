# The settings of a study that is one file, as in docs/extending.md. It is not a command of pixel-quorum.
defaults:
  - study_schema
  - dataset: webdataset
  - model: resnet18
  - cluster: local
  - _self_

out: ???  # The run directory: a path or any fsspec URL, such as s3://bucket/run.
engine:
  precision: fp32  # fp32 | bf16
  tokens_per_batch: null  # The batch size in tokens of 256 pixels. null chooses it for the device.
  images_in_flight: null  # The images that a worker computes at once. null chooses enough to fill the batches.
label_check: stop  # What happens if the preprocessing or the order of the classes seems wrong, or if the weights seem untrained: stop | warn | skip (check nothing, and assume what nobody has stated)
retry: none  # none | failed. With failed, rows that failed earlier are computed again.
max_failed: 0.05  # If a larger fraction of the rows has failed, the exit status is 1.
lock:
  wait_s: 600  # The seconds to wait for another command that writes to out. 0 fails at once.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
