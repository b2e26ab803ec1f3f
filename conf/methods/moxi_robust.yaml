# MoXI's insertion and deletion orders, searched under the run's masking and under blur in turn.
moxi_robust:
  _target_: pipeline.attribution.methods.robust.Robust
  masking:  # The second masking, which must differ from the run's.
    _target_: pipeline.inference.masking.blur.Blur
