# Hidden pixels show the image with ImageNet-C's motion blur (needs the extra `corruptions`).
_target_: pixel_quorum.inference.masking.corruption.Corruption
kind: motion_blur
