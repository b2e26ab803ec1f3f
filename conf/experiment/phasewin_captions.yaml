# jobs: run, plan
# The caption experiment of PhaseWin (arXiv 2606.18008): explains the captions that Qwen2.5-VL
# generates for 275 COCO images. The authors keep the size and shape of each image, but a run has one
# input size, so the whole image is resized to 448 x 448 pixels.
defaults:
  - override /dataset: images
  - override /model: transformers
  - override /answer: words
  - override /players: slico
  - override /masking: black
  - override /methods: [smdl_vps, smdl_phasewin]

out: runs/phasewin_captions
metrics: [regions, imputed]
dataset:
  path: data/coco/val2017
  keys: data/coco/captions.txt  # Lists the image_path of each entry in the authors' Qwen2.5-VL-3B-coco-caption.json.
model:
  name: Qwen/Qwen2.5-VL-3B-Instruct
answer:
  prompt: Describe the image in one factual English sentence of no more than 20 words. Do not include information that is not clearly visible.
players:
  region_size: 56  # This gives 64 regions at 448 x 448 pixels.
published:
  smdl_vps: {insertion: 0.6405, deletion: 0.4372, source: "the authors' docs/results.md"}
  smdl_phasewin: {insertion: 0.6251, deletion: 0.4522, source: "the authors' docs/results.md"}
