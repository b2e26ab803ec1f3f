# jobs: run, plan
# Fig. 4 of the MoXI paper. Each search stops when the prediction flips, and the gallery of the
# report shows the patches that were picked until then. Their curves are straight lines after that,
# so compare whole curves with moxi_fig3_vit_tiny instead.
defaults:
  - moxi_fig3_vit_tiny
  - override /methods: [moxi_insertion, moxi_deletion, gradcam_moxi, rollout_moxi]

out: runs/moxi_fig4
methods:
  moxi_insertion: {stop: flip}
  moxi_deletion: {stop: flip}
