# The classifier that `pixel-quorum setsum` trains.
_target_: pipeline.reproductions.setsum.model.SetSumModel
weights: ${out}/model.safetensors
