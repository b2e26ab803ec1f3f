# pixel-quorum export out=runs/mine what=heat format=npy
defaults:
  - export_schema
  - _self_

out: ???  # The run directory: a path or any fsspec URL, such as s3://bucket/run.
what: heat  # heat (the heatmap, or else each pixel's rank), gain (the same, but by the gains for a search), order (each pixel's position in the order, from 0, or -1) or overlay (the image with its heatmap).
format: null  # npy (a file for each image), png (heat in grey, negative values black) or zarr (an array for each method). null means npy, or png for overlays.
only: []  # The methods to export, such as only=[gradcam,moxi_insertion]. An empty list means all methods.
to: null  # The destination directory or fsspec URL. null means <out>/maps/<what>_<format>, followed by the size if maps are enlarged.
size: stored  # stored (a heatmap keeps its at most 56 x 56 cells, and other maps have the size of the model's input), input (heatmaps are interpolated to that size) or image (all maps get the original size, with NaN or transparency where the model saw nothing).
workers: 4  # The number of threads.
shards: null  # The new location of the run's images. null means that they have not moved.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
rows: current  # The stored rows to use: current (all models and settings, without images that were removed or have changed) | last (those of the last command) | all
