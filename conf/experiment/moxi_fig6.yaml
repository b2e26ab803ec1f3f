# jobs: evaluate, plan
# Fig. 6 of the MoXI paper: patches are replaced by a corrupted version, in the deletion order of
# each method. The corruption is fog. To choose another corruption, set
# masking@curve_masking=gaussian_noise | brightness | motion_blur | fgsm | pgd
defaults:
  - moxi_fig3_vit_tiny
  - override /masking@curve_masking: fog
  - override /methods: [moxi_deletion, moxi_minus, gradcam_moxi, rollout, random_0]

out: runs/moxi_fig6
