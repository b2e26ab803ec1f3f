# pixel-quorum reevaluate baseline=main out=runs/nightly model.weights=new.pth model.label=v2
defaults:
  - reevaluate_schema
  - cluster: local
  - tracking: offline
  - _self_

out: ???  # The run directory of the regression checks. Use the same directory for every checkpoint.
baseline: ???  # A promoted name, or the directory of a run or an audit.
baselines: baselines  # The directory of promoted names and of the copies of their rows, as a path or an fsspec URL.
promote: false  # With true, nothing is computed, and the name in baseline is pointed to the latest checkpoint in out.
accept: pass  # The worst verdict with which a checked checkpoint is promoted: pass | inconclusive | regression
where: {}  # Selects rows if a directory has several configurations, such as +where.model=v1.
model:  # Changes to the baseline's model. null keeps a setting. Add other settings with +model.<name>=.
  weights: null  # The new checkpoint: a file, a folder that timm or transformers has saved, or a table if the baseline is a table of predictions.
  label: null  # The name of the checkpoint in rows and figures, such as v2. null identifies it by its weights.
threshold: null  # The decision threshold of the checkpoint. null takes that of the baseline, except for the weights of its repair.
shards: null  # The new location of the baseline's images. null means that they have not moved.
dataset:  # The new locations of other files of the baseline's data set.
  boxes: null  # The file or directory of the boxes.
  class_names: null  # The file of the class names.
  image_root: null  # The directory of the images that a list names.
masks:
  folder: null  # The new location of the baseline's masks.
tolerance:  # How much worse each quantity may become, on average over the images. null skips a quantity.
  accuracy: 0.02  # The fall of the accuracy on all labelled images, and of the balanced accuracy, precision, F1, AUROC and average precision. 0.02 is two percentage points.
  group_accuracy: 0.1  # The fall of the accuracy of each class and of each error slice of the baseline, the fall of the F1 and AUROC of each of several labels, and the rise of the calibration error.
  auc: auto  # The loss in a method's metrics. auto suits each metric, judges insertion and deletion together, and deducts a change of confidence. A number limits the plain loss of each curve and metric.
  metrics: {}  # Other tolerances for some of several metrics, in their own units, as in tolerance.metrics.sanity=0.1.
  orders: auto  # auto only reports how many of the top regions were replaced. A number limits 1 minus Spearman's correlation of the orders.
  flips: auto  # The fraction of images whose prediction changed. auto is 0.05, and leaves labelled images to the test of the accuracy. With a number, their new mistakes count too.
  moved: auto  # The fraction of the heatmap that has left the object's boxes, for samples with boxes. auto is 0.05.
  shortcuts: 0.03  # For each finding of the baseline, the rise of the fraction of its edited images that get its class, beyond their controls.
boxes:
  field: boxes  # The field of a sample's JSON that holds the boxes. null ignores boxes.
  form: xyxy  # xyxy (left, top, right, bottom) | xywh (left, top, width, height)
max_age_days: null  # A checkpoint is inconclusive if it was written or first checked more days ago. null allows any age.
stop_early: true  # If the predictions alone show a certain regression, the methods are not run. With false they are, as a promotion needs.
strict: true  # An inconclusive verdict gives exit status 4. With false it gives 0, unless missing rows or old heatmaps could hide a regression, a table of predictions lacks images, or the checkpoint is too old.
confidence: 0.95  # The confidence level of the intervals.
power: 0.8  # The probability that the suggested number of images gives a verdict.
top: 0.1  # The fraction of the top regions that the overlap of two orders compares.
gallery: 12  # The number of most changed images that the report shows.
history: ${out}/history  # The directory that keeps a record of each distinct regression check.
label_check: stop  # What happens if the baseline's labels do not fit its model, or if the checkpoint's classes seem to be in another order: stop | warn | skip (do not check)
retry: none  # none | failed. With failed, rows that failed earlier are computed again.
max_failed: 0.05  # If a larger fraction of the rows has failed, the exit status is 1.
lock:
  wait_s: 600  # The seconds to wait for another command that writes to out. 0 fails at once.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
