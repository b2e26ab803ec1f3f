# pixel-quorum answers: explain boxes, masks and words on images of handwritten digits.
defaults:
  - answers_schema
  - dataset: digits
  - players: patch2
  - masking: black
  - methods: [moxi_insertion, moxi_fast, smdl_fast, rise_400, random_0]
  - until: never
  - cluster: local
  - tracking: disabled
  - model@explained.box.model: transformers
  - answer@explained.box.answer: box
  - model@explained.mask.model: transformers
  - answer@explained.mask.answer: mask
  - model@explained.words.model: transformers
  - answer@explained.words.answer: words
  - _self_

out: runs/answers  # The run directory. It must be local.
pictures: 200  # The number of test images.
test_share: 0.2  # The fraction of the digit images that is reserved for the test images.
seed: 0  # The seed of the digits' split, of the images and of the training.
confidence: 0.95  # The confidence level of the intervals.
players:
  grid: 4  # The regions must be the 4 x 4 cells of the images.
explained:  # For each kind of answer, the settings of its evaluation and the training steps of its network.
  box:
    model:
      name: ${out}/networks/box  # The directory of the trained network.
    target: prediction  # Explain the most confident box.
    steps: 900  # The number of training steps.
  mask:
    model:
      name: ${out}/networks/mask  # The directory of the trained network.
    target: prediction  # Explain the largest region.
    steps: 600  # The number of training steps.
  words:
    model:
      name: ${out}/networks/words  # The directory of the trained network.
    target: label  # Explain the phrase that is stored with each image.
    steps: 1500  # The number of training steps.
model: null  # Unused. Each kind of answer has its own model under explained.
answer: null  # Unused. The answers are set under explained.
target: prediction  # Unused. Each kind of answer has its own target under explained.
metrics: [regions]  # A list with the one metric of this command.
curve_points: null  # Estimate the mean AUCs and curves from about so many points of each curve, such as 8. null scores whole curves.
orders: null  # Another model's run directory. Its orders are scored on this model, and no method is run.
engine:
  precision: fp32  # fp32 | bf16, which halves the memory of the weights
  tokens_per_batch: null  # The batch size in tokens of 256 pixels. null chooses it for the device.
  images_in_flight: null  # The images that a worker computes at once. null chooses enough to fill the batches.
label_check: stop  # What happens if the preprocessing or the order of the classes seems wrong, or if the weights seem untrained: stop | warn | skip (check nothing, and assume what nobody has stated)
retry: none  # none | failed. With failed, rows that failed earlier are computed again.
max_failed: 0.05  # If a larger fraction of the rows has failed, the exit status is 1.
lock:
  wait_s: 600  # The seconds to wait for another command that writes to out. 0 fails at once.
published: {}  # Published results to show beside ours, as <method>: {insertion, deletion, highest: [4 numbers], source}
table: null  # The layout of a paper's table, as {title, rows: [{method, name}], columns: [{head, objective, read}], source}
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
