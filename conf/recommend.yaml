# pixel-quorum recommend dataset=demo
defaults:
  - recommend_schema
  - dataset: webdataset
  - model: resnet18
  - answer: null  # The output to explain if the model is not a classifier: box, mask, words, similarity or score.
  - players: patch7
  - masking: zero
  - methods: [random_0, gradcam, layercam, input_x_gradient, chefer, libra_fullgrad_plus, libragrad, libragrad_gradcam, attnlrp, integrated_gradients, occlusion, kernel_shap, rise_players, moxi_fast]
  - until: never
  - cluster: local
  - tracking: disabled
  - _self_

out: runs/recommend/${dataset.name}  # The run directory. `pixel-quorum aggregate` turns it into a report.
objective: both  # The curves by which the methods are compared: insertion, deletion or both.
margin: 0.02  # The gain in mean AUC that justifies a more expensive method.
confidence: 0.95  # The probability that a comparison is settled correctly.
thorough: false  # With true, every method runs on every image.
dataset:
  limit: 128  # The maximum number of random images. Fewer are used if they settle all comparisons.
  seed: 0  # The seed of the random choice of images.
methods:
  integrated_gradients: {forwards: 20}  # Cheaper settings than the method's defaults.
  occlusion: {patch: 32, stride: 16}  # Cheaper settings than the method's defaults.
  kernel_shap: {forwards: 300}  # Cheaper settings than the method's defaults.
  rise_players: {forwards: 300}  # Cheaper settings than the method's defaults.
target: prediction  # The class to explain: prediction | label | a class index or name | a rank, such as rank2 for the runner-up
metrics: [regions]  # A list with the one metric of this command.
curve_maskings: []  # The one masking of the curves, as in 'curve_maskings=[donors]'. The default is one that no search has used: blur, or zero if masking is blur or token_drop. Under its own masking, a search is listed but not ranked.
curve_points: null  # This command needs whole curves.
orders: null  # Another model's run directory. Its orders are scored on this model, and no method is run.
engine:
  precision: fp32  # fp32 | mixed (masked images in fp16 on a GPU and in bf16 on a CPU, after a comparison with fp32; for long runs) | bf16 (all weights too, which halves their memory)
  tokens_per_batch: null  # The batch size in tokens of 256 pixels. null chooses it for the device.
  images_in_flight: null  # The images that a worker computes at once. null chooses enough to fill the batches.
label_check: stop  # What happens if the preprocessing or the order of the classes seems wrong, or if the weights seem untrained: stop | warn | skip (check nothing, and assume what nobody has stated)
retry: none  # none | failed. With failed, rows that failed earlier are computed again.
max_failed: 0.05  # If any method has failed on a larger fraction of the images, the exit status is 1.
lock:
  wait_s: 600  # The seconds to wait for another command that writes to out. 0 fails at once.
published: {}  # Published results to show beside ours, as <method>: {insertion, deletion, highest: [4 numbers], source}
table: null  # The layout of a paper's table, as {title, rows: [{method, name}], columns: [{head, objective, read}], source}
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
