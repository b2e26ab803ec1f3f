# pixel-quorum setsum: the evaluation of conf/experiment/setsum.yaml, with its data and training.
defaults:
  - setsum_schema
  - dataset: webdataset
  - model: resnet18
  - answer: null
  - players: patch14
  - masking: zero
  - methods: [moxi_insertion]
  - until: never
  - cluster: local
  - tracking: disabled
  - _self_
  - experiment: setsum  # This experiment overrides all of the choices above.

out: runs/setsum  # The run directory: a path or any fsspec URL, such as s3://bucket/run.
target: label  # The class to explain.
metrics: [regions]  # A list with the one metric of this command.
curve_points: null  # This command needs whole curves.
orders: null  # Another model's run directory. Its orders are scored on this model, and no method is run.
seed: 0  # The seed of the digits' split, of the composites and of the training.
composites:
  test: 2000  # The number of composites to explain.
  test_share: 0.2  # The fraction of the digit images that is reserved for the test composites.
training:
  steps: 3500  # The number of optimiser steps.
  batch: 128  # The number of composites per step.
  rate: 0.001  # The highest learning rate.
  weight_decay: 0.05  # The optimiser's weight decay.
  softness: 1.0  # A target's probability falls as exp(-distance / softness) around the true sum. 0 gives plain labels.
  blanking: true  # Also train on partial composites, labelled with the set-sum of their visible tiles.
resamples: 2000  # The number of bootstrap resamples of the composites.
confidence: 0.95  # The confidence level of the intervals.
engine:
  precision: fp32  # fp32 | mixed (masked images in fp16 on a GPU and in bf16 on a CPU, after a comparison with fp32; for long runs) | bf16 (all weights too, which halves their memory)
  tokens_per_batch: null  # The batch size in tokens of 256 pixels. null chooses it for the device.
  images_in_flight: null  # The images that a worker computes at once. null chooses enough to fill the batches.
label_check: stop  # What happens if the preprocessing or the order of the classes seems wrong, or if the weights seem untrained: stop | warn | skip (check nothing, and assume what nobody has stated)
retry: none  # none | failed. With failed, rows that failed earlier are computed again.
max_failed: 0.05  # If a larger fraction of the rows has failed, the exit status is 1.
lock:
  wait_s: 600  # The seconds to wait for another command that writes to out. 0 fails at once.
published: {}  # Published results to show beside ours, as <method>: {insertion, deletion, highest: [4 numbers], source}
table: null  # The layout of a paper's table, as {title, rows: [{method, name}], columns: [{head, objective, read}], source}
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
