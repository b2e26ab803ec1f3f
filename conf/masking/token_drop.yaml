# For Vision Transformers: the tokens of hidden patches are left out.
_target_: pipeline.masking.token_drop.TokenDrop
