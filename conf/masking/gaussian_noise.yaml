# Hidden pixels show the image with ImageNet-C's Gaussian noise (needs the extra `corruptions`).
_target_: pixel_quorum.inference.masking.corruption.Corruption
kind: gaussian_noise
