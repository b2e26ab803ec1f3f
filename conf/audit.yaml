# pixel-quorum audit photos/ model=resnet50
defaults:
  - audit_schema
  - dataset: webdataset
  - model: resnet18
  - players: patch7
  - masking: null  # null drops the tokens of a Vision Transformer, and is zero for other models, unless donors do better in a trial on 12 images.
  - masking@second_masking: null  # The masking under which evidence is tested again, as in masking@second_masking=blur. null is mean, or black with evidence.share, or other donors.
  - cluster: local
  - tracking: disabled
  - _self_

out: runs/${dataset.name}  # The run directory: a path or any fsspec URL, such as s3://bucket/run.
train: null  # The training images, which are searched for copies of the audited images and for their subjects. null uses the dataset's training split, if it has one, and none does not.
threshold: null  # The probability above which the second of two classes, or a label of a multi-label model, counts as predicted. null is 0.5.
require: {}  # Minima of metrics, and checks that must pass, as in require.accuracy=0.9, require.classes.recall=0.8, require.classes.melanoma.recall=0.9, require.groups.camera.accuracy=0.8 or 'require.checks=[leaks]'. With any of them, the exit status is 3 if one is missed or the model is blocked, and 4 if the images cannot tell.
checks: []  # Further checks, from packages in plugins, as in 'checks=[mypkg.unsure.Unsure]'.
evidence:
  enabled: true  # Whether to search for the evidence of each image after the verdict, which takes seconds for each image.
  images: null  # The largest number of images whose evidence is searched, beginning with the mistakes. null takes all.
  log_odds_share: 0.5  # Evidence must keep this share of the whole image's log-odds, and half of its probability, under two maskings.
  share: null  # If given, evidence only has to keep this share of the whole image's probability, under one masking.
  max_size: 0.5  # The largest share of an image's patches that counts as evidence.
  heatmap: true  # Whether Grad-CAM says which patches to try first, where it suits the model.
  controls: 0.1  # The share of the images on which the search is repeated for a random wrong class. 0 also skips the trial of the masking.
  seed: 0  # Chooses those images and their wrong classes.
findings:
  enabled: true  # Whether to look for error slices and shortcuts. They come before the evidence.
  budget: auto  # The forward passes for the tests of shortcuts, or unlimited. auto is 4 for each image, and at least 2,000, or 4,500 for inputs of up to 128 pixels. A larger budget continues from the stored rows.
  concepts: 5  # The number of concepts for each class. With 0, no concepts are looked for.
  encoder: null  # A timm model by whose features regions are grouped. null uses the model's own features, or DINOv2 if it exposes none.
  objects: null  # The IDs of concepts that are the object, such as 'findings.objects=[concept-0-3fa2]'. null keeps your earlier marks.
  context: null  # The IDs of concepts that are not the object. They become findings if the model relies on them. null keeps your earlier marks.
  images: 24  # The largest number of a group's images from which its cues are estimated.
  groups: 10000  # The largest number of groups to test. Large groups are tested first.
  confidence: 0.95  # The confidence level of the intervals.
  detector: google/owlvit-base-patch32  # The OWL-ViT model, on the hub or in a folder, that locates objects if there are no boxes or masks. null locates nothing.
  image_text_model: google/siglip-base-patch16-224  # The SigLIP model that checks class names for the detector, and names concepts. null does neither, and thus also switches off the detector.
  phrases: {}  # What the detector looks for instead of a class's name, as in 'findings.phrases.n042=sea bird'.
  kinds: []  # Further kinds of shortcut to test, from packages in plugins, as in 'findings.kinds=[mypkg.tint.Tint]'.
  duplicates: true  # Whether near-duplicates count as one image in intervals and tests.
  boxes:  # Bounding boxes, which tell the object from its background.
    field: boxes  # The field of a sample's JSON that holds the boxes. null ignores boxes.
    form: xyxy  # xyxy (left, top, right, bottom) | xywh (left, top, width, height)
  masks:  # Masks of the objects, used instead of boxes. The value 0 is the background.
    member: null  # The extension of the mask in a sample, such as seg.png for <key>.seg.png.
    folder: null  # A directory that holds a mask for each image, such as <key>.png or <key>_mask.jpg.
engine:
  precision: fp32  # The arithmetic of every decision and reported number: fp32 | bf16
  ranking: auto  # The arithmetic in which the search for evidence ranks its candidates, which the model then verifies: auto (the first that passes a check) | int8 | bf16 | fp16 | fp32
  tokens_per_batch: null  # The batch size in tokens of 256 pixels. null chooses it for the device.
  images_in_flight: null  # The images that a worker computes at once. null chooses enough to fill the batches.
label_check: stop  # What happens if the preprocessing or the order of the classes seems wrong, or if the weights seem untrained: stop | warn | skip (check nothing, and assume what nobody has stated)
retry: none  # none | failed. With failed, rows that failed earlier are computed again.
max_failed: 0.05  # If a larger fraction of the rows has failed, the exit status is 1.
lock:
  wait_s: 600  # The seconds to wait for another command that writes to out. 0 fails at once.
plugins: []  # Your packages whose classes the settings may name, as in plugins=[mypkg].
