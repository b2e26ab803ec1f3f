# Attention weighted by its gradient and propagated through all blocks of a Vision Transformer.
chefer:
  _target_: pipeline.methods.attention_relevance.AttentionRelevance
