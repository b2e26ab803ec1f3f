# Submodular subset selection (ICLR 2024), by Xplique: 10 steps of pixels; CUB inserts in 25
_target_: pipeline.metrics.pixel_steps.PixelSteps
insertion_steps: 10
deletion_steps: 10
insertion_masking:
  _target_: pipeline.masking.zero.Zero
deletion_masking:
  _target_: pipeline.masking.zero.Zero
