# HSIC attribution on 8 x 8 cells that are hidden with the mean colour. The scores are interpolated
# bilinearly.
hsic_grid8:
  _target_: pipeline.methods.own_players.OwnPlayers
  method:
    _target_: pipeline.methods.hsic.Hsic
  players:
    _target_: pipeline.players.patch_grid.PatchGrid
    grid: 8
  masking:
    _target_: pipeline.masking.zero.Zero
  smooth: true
