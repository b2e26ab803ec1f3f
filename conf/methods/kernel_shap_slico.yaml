# KernelSHAP on about 49 superpixels that are hidden with the mean colour.
kernel_shap_slico:
  _target_: pipeline.attribution.methods.own_players.OwnPlayers
  method:
    _target_: pipeline.attribution.methods.kernel_shap.KernelShap
  players:
    _target_: pipeline.inference.players.slico.Slico
  masking:
    _target_: pipeline.inference.masking.zero.Zero
