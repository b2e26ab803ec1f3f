# Hidden pixels show the image with ImageNet-C's brightness (needs the extra `corruptions`).
_target_: pixel_quorum.inference.masking.corruption.Corruption
kind: brightness
