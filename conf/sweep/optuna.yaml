# With -m, let Optuna choose each cell from the swept ranges: methods.rise.p=interval(0.1,0.9)
_target_: pipeline.sweep.adaptive.Adaptive
