# pixel-quorum export out=runs/mine what=mask top=4
defaults:
  - export_schema
  - _self_

out: ???  # The run directory: a path or any fsspec URL, such as s3://bucket/run.
what: heat  # steps or pairs (tidy tables), mask (the first patches of each order), masked (the image with only these patches, or without them for deletion), heat (the heatmap, or else each pixel's rank), gain (the same, but by the gains for a search), order (each pixel's position in the order, from 0, or -1), overlay (the image with its heatmap) or code (your functions and the list of the images, for a co-author).
format: null  # npy (a file for each image), png (heat in grey, negative values black), zarr (an array for each method), tar (a WebDataset of masks or masked images) or parquet. null means parquet for tables, png for masks and images, and otherwise npy.
top: null  # The patches of mask and masked: a number such as 4, a share of the area such as 10%, or flip (those that decide the prediction). null means flip.
only: []  # The methods to export, such as only=[gradcam,moxi_insertion]. An empty list means all methods.
to: null  # The destination directory or fsspec URL. null means <out>/steps, <out>/pairs, <out>/code or <out>/maps/<what>_<format>, followed by top and any other size.
size: stored  # stored (a heatmap keeps its at most 56 x 56 cells, a mask has the original size, a masked image the size before the model's crop, and other maps that of the model's input), input (the size of the model's input) or image (the original size, where heatmaps are NaN or transparent if the model saw nothing).
workers: 4  # The number of threads.
shards: null  # The new location of the run's images. null means that they have not moved.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
rows: current  # The stored rows to use: current (all models and settings, without images that were removed or have changed) | last (those of the last command) | all
lock:
  wait_s: 600  # The seconds to wait for another export to the same destination. 0 fails at once.
