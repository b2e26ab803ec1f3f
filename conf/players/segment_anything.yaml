# Segment Anything's masks, made disjoint (extra: segment-anything).
_target_: pipeline.players.segment_anything.SegmentAnything
checkpoint: ???
