"""Export the maps, masks and tidy tables of a run, as arrays or as files for other programs.

    for result in maps("runs/mine", only=["gradcam"]):
        print(result.key, result.values.shape)

The argument `what` selects a kind of map or table:

- `heat` is a map of importance that covers the model's input. For a method that produces a heatmap,
  it is the stored heatmap, which has the means of at most 56 x 56 cells, divided by their largest
  magnitude. For a method that ranks players, all pixels of a player have the same value, from 1 for
  the first player down to 0 for the last player.
- `gain` is the same, except that a search has the map of its gains, which metrics and reports use.
- `order` is the position of each pixel's player in the order, starting at 0. It is -1 for a player
  that the order omits.
- `overlay` is the image with its smoothed `gain` map drawn over it.
- `mask` marks the first players of an order, and `masked` is the image in which only they are
  visible (insertion) or hidden (deletion).
- `steps` and `pairs` are tables, which `export` writes and `load_comparison` returns.
- `code` is the user's code with the list of the images, which only `export` writes.
"""

from .api import Exported, Map, export, maps, read_table

__all__ = ["Exported", "Map", "export", "maps", "read_table"]
