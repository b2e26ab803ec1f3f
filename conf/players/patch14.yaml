# A grid of 14 x 14 patches. Any grid that divides the input size works.
_target_: pipeline.players.patch_grid.PatchGrid
