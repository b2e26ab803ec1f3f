# Complexity: whether few players have all importance, the Gini index of a method's scores
_target_: pipeline.metrics.complexity.Complexity
