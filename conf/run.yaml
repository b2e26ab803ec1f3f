# pixel-quorum run data/imagenet model=resnet50
defaults:
  - evaluate
  - _self_
  - override schema: run

curve_maskings: []  # Further maskings under which the same orders are scored, as in curve_maskings=[blur,donors]. The methods are then also ranked under those that none of them used.
display_names: {}  # The names of methods in the report, figures and tables for papers, as in display_names.moxi_fast=Ours. The run directory remembers them.
engine:
  ranking: auto  # The arithmetic in which searches rank candidates, which the model then verifies in fp32: auto (the first that passes a check) | int8 | int7 | bf16 | fp16 | fp32
