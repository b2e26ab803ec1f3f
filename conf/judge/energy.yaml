# The fraction of the positive heatmap values that lies inside the sample's bounding boxes.
_target_: pipeline.metrics.boxes.Boxes
measure: energy
