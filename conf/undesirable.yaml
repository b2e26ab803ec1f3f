# pixel-quorum undesirable dataset.name=mine dataset.shards=/data/mine-{000000..000009}.tar
defaults:
  - undesirable_schema
  - dataset: webdataset
  - model: resnet18
  - methods: [undesirable_base, f_tc, f_ntc]
  - cluster: local
  - tracking: offline
  - sweep: grid
  - _self_
  - experiment: null

out: runs/${dataset.name}  # The run directory: a path or any fsspec URL, such as s3://bucket/run.
target: prediction  # The class whose probability the masks raise: prediction | label | a class index or name | a rank, such as rank2 for the runner-up
trials: 1  # The optimisations per image. They differ only by a method's noise and start.
controls: [random, shifted, inverse_saliency, full_blur, greedy]  # The baselines that each mask is compared with.
greedy_grid: 14  # The number of patches per side for the control greedy.
engine:
  precision: fp32  # Masks are optimised only in fp32.
  tokens_per_batch: null  # The batch size in tokens of 256 pixels. An image counts three times while its mask is optimised. null chooses it for the device.
  images_in_flight: null  # The images that a worker computes at once. null chooses enough to fill the batches.
label_check: stop  # What happens if the preprocessing or the order of the classes seems wrong, or if the weights seem untrained: stop | warn | skip (check nothing, and assume what nobody has stated)
retry: none  # none | failed. With failed, rows that failed earlier are computed again.
max_failed: 0.05  # If a larger fraction of the rows has failed, the exit status is 1.
lock:
  wait_s: 600  # The seconds to wait for another command that writes to out. 0 fails at once.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
