# Which players interact: Banzhaf values and interactions of all pairs, with a test of the strongest.
banzhaf_pairs:
  _target_: pipeline.attribution.methods.banzhaf_pairs.BanzhafPairs
