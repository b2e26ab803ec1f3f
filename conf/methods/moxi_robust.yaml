# MoXI's insertion and deletion orders, searched under the run's masking and under a strong blur.
moxi_robust:
  _target_: pixel_quorum.attribution.methods.robust.Robust
  masking:  # The second masking.
    _target_: pixel_quorum.inference.masking.blur.Blur
    sigma: 20.0
    kernel: 81
