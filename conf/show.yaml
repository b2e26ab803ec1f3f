# pixel-quorum show out=runs/mine key=n01440764_10026
defaults:
  - show_schema
  - _self_

out: ???  # The run directory: a path or any fsspec URL, such as s3://bucket/run.
key: ???  # The key of the image, as it appears in the rows and in the report.
shard: null  # The shard of the image. It is only needed if several shards contain the key.
only: []  # The methods to draw, such as only=[gradcam]. An empty list draws all methods.
file: null  # The path of the figure, which ends in .png, .pdf, .svg or .jpg. null uses <out>/shown/<key>.png.
dpi: 130  # The resolution of the figure.
shards: null  # The new location of the run's images. null means that they have not moved.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
rows: current  # The stored rows to use: current (all models and settings, without images that were removed or have changed) | last (those of the last command) | all
