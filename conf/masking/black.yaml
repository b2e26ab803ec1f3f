# Hidden pixels are black.
_target_: pipeline.masking.black.Black
