# jobs: evaluate, plan
# Table 1 of the SMDL paper (ICLR 2024) on your own data. The experiments smdl_table1_<dataset>
# use the paper's datasets. The players of the run are groups of cells, ranked by the Grad-CAM
# heatmap, and smdl_iclr searches these groups. Each <baseline>_ours method forms its groups from
# the heatmap of that baseline instead.
# Prefer smdl_table1_resnet18, which takes any dataset and model. This file keeps two settings that
# put SMDL at a disadvantage, so that its stored runs resume:
# - The <baseline>_ours rows are scored on a pooled heatmap, not on their own groups. Add
#   methods.<baseline>_ours.sharp=true for each of them.
# - The model's entropy replaces the paper's evidential network. Add
#   methods.smdl_iclr.score.terms.confidence.weight=0, or give that term a head.
defaults:
  - override /dataset: webdataset
  - override /players: groups_cub
  - override /masking: black
  - override /judge: smdl_iclr
  - override /methods: [saliency, gradcam, smdl_iclr, lime_slico, kernel_shap_slico, rise, hsic_grid8]

out: runs/smdl_table1  # All datasets share this directory, so that one table has columns for each.
target: label
dataset:
  name: mine
  shards: data/mine-*.tar
players:
  prior: ${methods.gradcam}
methods:
  saliency_ours: &ours
    _target_: pipeline.methods.own_players.OwnPlayers
    method: ${methods.smdl_iclr}
    players: &groups
      _target_: pipeline.players.saliency_groups.SaliencyGroups
      prior: ${methods.saliency}
      cells: ${players.cells}
      size: ${players.size}
    masking: ${masking}
  lime_ours:
    <<: *ours
    players: {<<: *groups, prior: "${methods.lime_slico}"}
  kernel_shap_ours:
    <<: *ours
    players: {<<: *groups, prior: "${methods.kernel_shap_slico}"}
  rise_ours:
    <<: *ours
    players: {<<: *groups, prior: "${methods.rise}"}
  hsic_ours:
    <<: *ours
    players: {<<: *groups, prior: "${methods.hsic_grid8}"}
table:
  title: ICLR 2024, Table 1
  source: what the paper prints
  columns:
    - {head: Deletion ↓, objective: deletion, read: value}
    - {head: Insertion ↑, objective: insertion, read: value}
  rows:
    - {method: saliency, name: Saliency}
    - {method: saliency_ours, name: + ours}
    - {method: gradcam, name: Grad-CAM}
    - {method: smdl_iclr, name: + ours}
    - {method: lime_slico, name: LIME}
    - {method: lime_ours, name: + ours}
    - {method: kernel_shap_slico, name: Kernel SHAP}
    - {method: kernel_shap_ours, name: + ours}
    - {method: rise, name: RISE}
    - {method: rise_ours, name: + ours}
    - {method: hsic_grid8, name: HSIC}
    - {method: hsic_ours, name: + ours}
