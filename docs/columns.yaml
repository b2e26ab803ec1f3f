# The meaning of each column of <out>/results. docs/reference.py writes the reference from this file.
dataset: The name of the data set.
shard: The tar or folder that holds the image.
key: The image's name within its shard, without the extension.
model: The name of the model, such as `resnet18.a1_in1k`.
weights: A short hash of the model's weights.
players: How the image is divided into regions, such as `grid7`.
masking: What hidden pixels show while the method runs, such as `blur(sigma=3)`.
curve_masking: What hidden pixels show while the order is scored.
method: The method's name in the settings.
objective: Either `insertion` or `deletion`.
fingerprint: A hash of the weights, settings and versions that produced the row. It does not depend on file names.
order_fingerprint: The same kind of hash for the order alone, by which other metrics can reuse the order.
content: A hash of the image and its label, followed by name=hash for each further input, such as the boxes. It shows which rows must be computed again when the data changes.
image_hash: A hash of the image's file alone. It is null in the rows of 0.7.0 and earlier.
label: The true class.
prediction: The model's highest output for the whole image.
target: The class that is explained.
confidence: The probability of the explained class for the whole image. It is null in rows of earlier releases.
n_players: The number of regions of the image.
order: The regions in the order that the curve follows, most important first. A curve that begins with the least important region takes the regions that `order` lacks by index, and then `order` backwards. A curve over pixels follows `pixel_steps`.
method_order: The method's own order, if the metric has ranked the regions differently, as `imputed` does for a heatmap. Otherwise it is null. Pictures, exports, other metrics and `interaction` use the method's own order.
pixel_steps: For a curve over pixels, the step that inserts or deletes each pixel, counted from 0, as a greyscale PNG of up to one byte per pixel, or two beyond 256 steps. It is null in rows of earlier releases.
scores: The importance of each region, if the method computes scores.
interaction: For each position of the order, MoXI's interaction of that region with the regions before it, in log-odds under `masking`. Every search of MoXI or SMDL has it. For deletion, it is the own value minus the step's loss, divided by the number of regions that were still visible. `export what=steps` gives both objectives in one unit.
own_value: For each region, what it does alone, in log-odds under `masking`. For insertion, this is its self-context Shapley value, the gain over the blank image. For deletion, it is the loss when only that region is hidden. It is present wherever `interaction` is, except in rows of earlier releases.
pairs: The interaction of each pair of regions i < j, row by row. `banzhaf_pairs` stores the fitted Banzhaf interactions, and `pairwise` the interactions in the blank or the whole image. In `details`, `banzhaf_pairs` stores `singles_share` and `pairs_share`, the `strongest_pairs` with their intervals and `confirmed`, the `mean_squares` of the interactions by distance, the `mean_value` of a coalition, and whether the values are `exact`.
details: Further results of the method, as JSON. `class_targeted` stores `reached`, `phase_a` and `phase_b`. Cheaper searches store `tail`, `front` and `rival`.
ranking_precision: The arithmetic in which a search ranked its candidates. It is the value of `engine.precision`, or the format of a fast copy. It is null if the orders come from another run.
regions: The region of each pixel, as a greyscale PNG. It is stored only if a model has divided the image, by a heatmap or with Segment Anything.
fraction: The x values of the curve, which are the fractions of the pixels that are inserted or deleted, from 0 to 1.
probability: The target's probability at each point of the curve.
log_odds: The target's log-odds at each point of the curve.
top1: Whether the target is predicted, at each point of the curve. A sigmoid must exceed 0.5.
auc_probability: The area under `probability` over `fraction`, by the trapezoid rule and without rescaling.
auc_top1: The area under `top1`, computed in the same way.
flip: The number of regions after which the target becomes the prediction (insertion) or stops being the prediction (deletion).
needed_as_group: For a search of MoXI or SMDL, the number of regions after which its order flips the decision under `masking`, whatever the metric. Regions that the order leaves out follow by their own values. It is 0 if the blank image gives the target, or the whole image does not. It is null for a scalar output, and for orders from earlier releases.
needed_one_by_one: The same number if all regions are ranked by `own_value`.
evaluations: The forward passes of the method. They include the passes for dividing the image by a heatmap, but not those of the curve, of `own_value` or of `needed_one_by_one`.
tokens: The number of tokens in these forward passes. If the masking replaces pixels, 256 pixels count as one token.
seconds: The method's share of the device's time, in seconds. On a shared GPU, it includes the turns of other workers.
status: Either `ok` or `failed`.
error: The reason why the row failed.
heat: The heatmap of a method that scores pixels, in at most 56 x 56 cells and divided by its largest magnitude. It is the content of an `.npy` file in float16.
metric: The name of the metric in the setting `metrics`, as in `scores.parquet`. It is null in the rows of 0.6.0 and earlier.
judge: The metric's class, with the settings that differ from its defaults.
measure: The quantity that `value` holds.
value: The result of the metric. If the metric has no curve, the columns of the curve and its areas are null. With `curve_points`, it is the unbiased estimate for the whole curve, and `measure` begins with `estimated_`.
stride: With `curve_points`, the curve holds its ends and one in so many inner points. Its two areas and `flip` are then null, but files of earlier releases hold biased areas. For a whole curve, this column is null.
correct: With `read=accuracy`, whether a label is predicted at each point of the curve.
counts: For a metric that is pooled over the data set, the numerator and the denominator of each of its ratios in turn. `value` is then the result of this image alone.
mosaic_cell: For the metric `mosaic`, the image's cell from 0 to 3, counted row by row.
mosaic_shards: The shards of the images in the three other cells, in the same order.
mosaic_keys: The keys of these images.
mosaic_heat: The heatmap of the mosaic for the report, in the format of `heat` with at most 28 x 28 cells.
smoothed: True if the method's heatmap was coarser than the model's input, so that the run has enlarged it bilinearly.
order_model: The model on which the order was found, if it differs from `model`.
order_weights: A short hash of the weights of `order_model`.
answer: What is explained if it is not a class, which is `box`, `mask`, `similarity`, `score` or `words`. It is null for a class.
box: The explained box of a detector, as left, top, right and bottom in pixels of the model's input.
prompt: The question to a vision-language model, the objects that a detector looks for, or the text with which an image is compared.
reply: The reply of a vision-language model, or the reply from the data set.
phrase: The part of the reply that is explained.
span: The first and the last token of the phrase in the reply, counted from 0. A phrase in several parts has such a pair for each part.
region: The explained pixels of a segmenter, as a PNG.
