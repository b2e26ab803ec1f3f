# pixel-quorum run data/imagenet model=resnet50
defaults:
  - schema: run
  - dataset: webdataset
  - model: resnet18
  - answer: null  # For a model that is not a classifier: box | mask | words | similarity | score
  - players: patch7
  - masking: zero
  - methods: [moxi_robust, moxi_fast, gradcam, random_0]
  - until: never
  - cluster: local
  - tracking: offline
  - sweep: grid
  - _self_
  - experiment: null

out: runs/${dataset.name}  # The run directory: a path or any fsspec URL, such as s3://bucket/run.
target: prediction  # The class to explain: prediction | label | a class index or name | a rank, such as rank2 for the runner-up
metrics: [regions, imputed]  # The metrics of the table, as in 'metrics=[regions,pointing]' metrics.pointing.tolerance=0. recommended stands for mosaic and imputed. --help-all lists their names.
curve_maskings: []  # Further maskings under which the same orders are scored, as in 'curve_maskings=[blur,donors]' curve_maskings.blur.sigma=5. The methods are then also ranked under those that none of them used.
curve_points: null  # Estimate the mean AUCs and curves from about so many points of each curve, such as 8. null scores whole curves.
masks:  # Masks of the objects, for metrics such as mask_iou.
  member: null  # The extension of the mask in a sample, such as seg.png for <key>.seg.png.
  folder: null  # A directory that holds a mask for each image, such as <key>.png or <key>_mask.jpg.
  object: null  # The values of the object, such as 1 or [1,3], its class as target, label or target+1, or all for all values but the background's. null stops the run if the masks have two readings.
  ignore: null  # The values of pixels that no metric counts, such as 255 in Pascal VOC, 3 in Oxford Pets or 1000 in ImageNet-S.
orders: null  # Another model's run directory. Its orders are scored on this model, and no method is run.
engine:
  precision: fp32  # fp32 | mixed (masked images in fp16 on a GPU and in bf16 on a CPU, after a comparison with fp32; for long runs) | bf16 (all weights too, which halves their memory)
  tokens_per_batch: null  # The batch size in tokens of 256 pixels. null chooses it for the device.
  images_in_flight: null  # The images that a worker computes at once. null chooses enough to fill the batches.
label_check: stop  # What happens if the preprocessing or the order of the classes seems wrong, or if the weights seem untrained: stop | warn | skip (check nothing, and assume what nobody has stated)
retry: none  # none | failed. With failed, rows that failed earlier are computed again.
max_failed: 0.05  # If any method has failed on a larger fraction of the images, the exit status is 1.
lock:
  wait_s: 600  # The seconds to wait for another command that writes to out. 0 fails at once.
report: true  # With false, the command only stores the rows. `pixel-quorum aggregate` writes the table and the report later.
display_names: {}  # The names of methods in the report, figures and tables for papers, as in display_names.moxi_fast=Ours. The run directory remembers them.
published: {}  # Published results to show beside those of the first metric, as <method>: {insertion, deletion, highest: [4 numbers], source}
table: null  # The layout of a paper's table of the first metric, as {title, rows: [{method, name}], columns: [{head, objective, read}], source}
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
