# Pointing game: whether the hottest pixel lies in one of the sample's boxes
_target_: pipeline.metrics.boxes.Boxes
