# Complexity: over how many players importance is spread, the entropy of scores in nats
_target_: pipeline.metrics.complexity.Complexity
measure: entropy
