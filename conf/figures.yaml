# pixel-quorum figures out=runs/mine
defaults:
  - figures_schema
  - _self_

out: ???  # A run directory that `pixel-quorum aggregate` has processed.
quantities: [probability, top1]  # The y axes to draw: any of probability, top1 (accuracy) and log_odds.
subset: all  # The images to average: all | correct | wrong
label_check: stop  # What happens if subset needs labels that do not fit the model: stop | warn | skip (do not check)
formats: [pdf, svg, png]  # The file formats: any of pdf, svg and png.
single: 3.25  # The width of a one-column figure, in inches.
double: 6.75  # The width of a two-column figure, in inches, including the gap between the columns.
dpi: 300  # The resolution of PNG files.
keys: []  # The images of the grids, by their keys. An empty list takes the first four images of the subset.
only: []  # The methods to draw, in the order of the grids. An empty list takes all.
shards: null  # The new location of the run's images. null means that they have not moved.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
