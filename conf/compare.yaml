# pixel-quorum compare out=runs/mixed against=runs/fp32
defaults:
  - compare_schema
  - _self_

out: ???  # The run directory to test. The results are written there.
against: ???  # The run directory to compare it with. It may be the same directory.
across: []  # The settings that may differ between the runs: model, masking, curve_masking, order_model, method.
where: {}  # Selects rows of out by column, such as +where.model=v2 or +where.masking=[zero,blur].
against_where: {}  # Selects rows of against in the same way.
top: 0.1  # The fraction of the top regions that the overlap of two orders compares.
confidence: 0.95  # The confidence level of the intervals.
gallery: 12  # The number of most drifted images that the report shows.
fail_if:  # The exit status is 3 if any game, method and objective violates a threshold. null disables a threshold.
  same_order: null  # The minimum fraction of identical orders.
  same_picks: null  # The minimum fraction of positions with the same region.
  overlap: null  # The minimum overlap of the top regions.
  iou: null  # The minimum intersection over union of the regions up to the flip.
  spearman: null  # The minimum Spearman correlation of the orders.
  kendall: null  # The minimum Kendall correlation of the orders.
  flips: null  # The maximum fraction of changed predictions.
  loss: null  # The maximum mean loss, which is a falling insertion AUC or a rising deletion AUC.
  change: null  # The maximum mean difference of the metric, in either direction.
shards: null  # The new location of the run's images. null means that they have not moved.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
rows: current  # The stored rows to use: current (all models and settings, without images that were removed or have changed) | last (those of the last command) | all
