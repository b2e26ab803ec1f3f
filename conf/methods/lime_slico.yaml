# LIME on about 49 superpixels that are hidden with the mean colour. It needs the extra
# `superpixels`.
lime_slico:
  _target_: pipeline.methods.own_players.OwnPlayers
  method:
    _target_: pipeline.methods.lime.Lime
  players:
    _target_: pipeline.players.slico.Slico
  masking:
    _target_: pipeline.masking.zero.Zero
