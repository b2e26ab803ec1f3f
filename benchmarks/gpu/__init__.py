"""Time a whole `run` on the device that is found, beside its limit and beside its peers.

    python -m benchmarks.gpu /data/imagenet-val --model resnet50 --precision mixed
    python -m benchmarks.gpu /data/imagenet-val --model resnet50 --precision mixed --job heatmaps

The job `default` is `pixel-quorum run` without further settings. Its limit is `bare`, a compiled
forward pass in the same precision, which masks nothing and reads nothing.

The job `heatmaps` is Grad-CAM, saliency and input x gradient, with whole insertion and deletion
curves over 49 patches. Its peers are Captum with a plain batched `loop` that masks on the device,
and Captum with `quantus`, which is installed as for `benchmarks.whole_job`. Both keep PyTorch's
defaults, and thus TF32 in convolutions. Their batch norms are folded, and six processes decode.

All rates are those of the warm program. Our run is warm once all its workers have started, and it
has finished as many images as it has in flight. Its rate is the slope of its forward passes
from then on, until it runs out of new images or `--seconds` have passed. Give it enough images.
"""
