# A grid of 7 x 7 patches.
_target_: pipeline.players.patch_grid.PatchGrid
grid: 7
