# Segment Anything's masks, made disjoint.
_target_: pipeline.inference.players.segment_anything.SegmentAnything
