# Which share of positive heat lies in the boxes of the sample
_target_: pipeline.metrics.boxes.Boxes
measure: energy
