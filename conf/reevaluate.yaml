# pixel-quorum reevaluate baseline=main out=runs/nightly model.weights=new.pth model.label=v2
defaults:
  - reevaluate_schema
  - cluster: local
  - tracking: offline
  - _self_

out: ???  # The run directory of the re-evaluations. Use the same directory every night.
baseline: ???  # A promoted name, or the directory of a run or an audit.
baselines: baselines  # The directory of promoted names and of the copies of their rows, as a path or an fsspec URL.
promote: false  # With true, nothing is computed, and the name in baseline is pointed to the latest checkpoint in out.
where: {}  # Selects rows if a directory has several configurations, such as +where.model=v1.
model:  # Changes to the baseline's model. null keeps a setting. Add other settings with +model.<name>=.
  weights: null  # The new checkpoint: a file, a folder that timm or transformers has saved, or a table if the baseline is a table of predictions.
  label: null  # The name of the checkpoint in rows and figures, such as v2. null identifies it by its weights.
threshold: null  # The decision threshold of the checkpoint. null takes that of the baseline, except for the weights of its repair.
shards: null  # The new location of the baseline's images. null means that they have not moved.
tolerance:  # How much worse each quantity may become, on average over the images. null skips a quantity.
  accuracy: 0.02  # The fall of the accuracy on all labelled images, and of the balanced accuracy, precision, F1, AUROC and average precision. 0.02 is two percentage points.
  group_accuracy: 0.1  # The fall of the accuracy of each class and of each failure group of the baseline, the fall of the F1 and AUROC of each of several labels, and the rise of the calibration error.
  auc: auto  # The fall of the insertion AUC or the rise of the deletion AUC, or the loss in another metric. auto is 0.02, or 2% of the baseline's mean absolute value for a metric without a fixed range, such as your own function.
  metrics: {}  # Other tolerances for some of several metrics, in their own units, as in tolerance.metrics.sanity=0.1.
  orders: 0.2  # 1 minus Spearman's correlation of the orders.
  flips: auto  # The fraction of images whose prediction changed. auto is 0.05, and leaves labelled images to the test of the accuracy. With a number, their new mistakes count too.
  moved: 0.05  # The fraction of the heatmap that has left the object's boxes, for samples with boxes.
  shortcuts: 0.03  # For each finding of the baseline, the rise of the fraction of its edited images that get its class, beyond their controls.
boxes:
  field: boxes  # The field of a sample's JSON that holds its boxes. null ignores boxes.
  form: xyxy  # xyxy (left, top, right, bottom) or xywh (left, top, width, height).
strict: false  # With true, an inconclusive verdict gives exit status 4. This always holds if missing rows could hide a regression, or if a table of predictions lacks images.
confidence: 0.95  # The confidence level of the intervals.
power: 0.8  # The probability that the suggested number of images gives a verdict.
resamples: 2000  # Has no effect, because the intervals are computed without resampling.
seed: 0  # Has no effect, because the intervals use no random numbers.
top: 0.1  # The fraction of the top players that the overlap of two orders compares.
gallery: 12  # The number of most changed images that the report shows.
history: ${out}/history  # The directory that keeps a record of each distinct re-evaluation.
label_check: stop  # What happens if the baseline's labels do not fit its model, or if the checkpoint's classes seem to be in another order: stop | warn | skip (do not check)
retry: none  # With "failed", rows that failed earlier are computed again.
max_failed: 0.05  # The exit status is 1 if a larger fraction of the rows fails.
lock:
  wait_s: 600  # The seconds to wait for another command that writes into out. With 0, the command fails at once.
plugins: []  # Other packages whose classes the baseline's settings may name, such as plugins=[mypkg].
