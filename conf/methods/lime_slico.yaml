# LIME on about 49 superpixels that are hidden with the mean colour.
lime_slico:
  _target_: pipeline.attribution.methods.own_players.OwnPlayers
  method:
    _target_: pipeline.attribution.methods.lime.Lime
  players:
    _target_: pipeline.inference.players.slico.Slico
  masking:
    _target_: pipeline.inference.masking.zero.Zero
