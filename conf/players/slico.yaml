# SLICO superpixels, 49 at 224 x 224.
_target_: pipeline.inference.players.slico.Slico
