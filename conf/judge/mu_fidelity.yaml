# mu-Fidelity: rank correlation of what hidden cells are said to be worth and of what they cost
_target_: pipeline.metrics.mu_fidelity.MuFidelity
