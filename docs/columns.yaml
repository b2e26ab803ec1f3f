# What the columns of <out>/results mean; docs/reference.py writes the reference from it
dataset: name of the data set
shard: tar that the image is in
key: the image's WebDataset key
model: "what the model is, such as `resnet18.a1_in1k`"
weights: short hash of its weights
players: "how the image is cut, such as `grid7`"
masking: "what hidden pixels show during the search, such as `blur(sigma=3)`"
curve_masking: the same while the order is judged
method: the method's name in the settings
objective: "`insertion` or `deletion`"
fingerprint: "hash of all that decides the row: weights, settings, versions; no file names"
order_fingerprint: the same for the order alone, which other judges reuse
content: "hash of the image and its label, followed by name=hash for each further input, such as the boxes; tells which rows to compute again when the data changes"
label: true class
prediction: top class on the whole image
target: class that is explained
n_players: players of the image
order: players, most important first
scores: importance of each player, where the method gives one
interaction: for each place of the order, interaction of that player with those before it, in log-odds
pairs: "of `pairwise`: interaction of each pair i < j, row by row"
details: "JSON of what only this method knows: `reached`, `phase_a`, `phase_b` of `class_targeted`; `tail`, `front`, `rival` of cheaper searches; if a fast copy ranked the candidates, its error bound `delta` and the fraction `recomputed` in fp32"
ranking_precision: "arithmetic in which the run's searches ranked their candidates: fp32, int8, bf16 or fp16; the curves always come from the model itself"
regions: "player of each pixel as a grey PNG, where a model cut the image: a method's heat, Segment Anything"
fraction: "the curve's x: fraction of the pixels inserted or deleted, from 0 to 1"
probability: "the curve's y: probability of the target"
log_odds: the same as log-odds
top1: whether the target is the prediction there
auc_probability: "area under `probability` over `fraction`, by trapezoids, not rescaled"
auc_top1: "the same under `top1`"
flip: number of players after which the target becomes the prediction (insertion) or stops being it (deletion)
evaluations: forwards of the method, without those of its curve; with those that cutting the image by heat took
tokens: tokens of these forwards; where pixels are masked, 256 pixels count as one
seconds: the method's fraction of device time
status: "`ok` or `failed`"
error: why the row failed
heat: "of methods that rank pixels: importance in at most 56 x 56 cells, relative to the largest magnitude; an `.npy` file, float16"
judge: the judge's name
measure: "what `value` measures"
value: "the judge's result; judges without a curve leave curve and areas null"
order_model: model that the order was found on, if it is another one
order_weights: its weights
answer: "what is explained where it is no class: `box`, `mask`, `similarity`, `score`, `words`; null for classes"
box: "of a detector's box: left, top, right, bottom in pixels of the model's input"
prompt: what a vision-language model was asked, a detector was to look for, or an image is compared with
reply: its answer, or that of the data set
phrase: part of the answer that is explained
span: first and last token of the phrase in the answer, from 0; of each of its parts
region: "of a segmenter: the pixels that are explained, as a PNG"
