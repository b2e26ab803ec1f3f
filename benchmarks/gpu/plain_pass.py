"""Compare the estimated speed of a plain forward pass with timm's measurements on an RTX 3090.

    python -m benchmarks.gpu.plain_pass

The measurements are those of `results/benchmark-infer-amp-nhwc-pt240-cu124-rtx3090.csv` in timm's
repository, for autocast in float16 and channels-last.
"""

from collections import Counter

import timm
import torch

from benchmarks.gpu.operations import Gpu, OperationCounter

RTX_3090 = Gpu(tflops=35.6, half_tflops=71.0, gb_per_s=936.0)
MEASURED_IMAGES_PER_S = {
    "vit_base_patch16_224": 1572,
    "vit_tiny_patch16_224": 10406,
    "resnet50": 3730,
}
BATCH_SIZE = 128


@torch.inference_mode()
def estimate_images_per_s(name: str) -> float:
    """Count one batch of a network, without its arithmetic."""
    network = timm.create_model(name).eval()
    x_BCHW = torch.empty(BATCH_SIZE, 3, 224, 224)
    totals: Counter = Counter()
    with torch.autocast("cpu"), OperationCounter(totals, RTX_3090, computes=False):
        network(x_BCHW)
    return BATCH_SIZE / totals["gpu_s"]


def main() -> None:
    """Print the estimate and the measurement of each model."""
    print("| model | estimated images per second | measured by timm |\n|---|---|---|")
    for model_name, measured in MEASURED_IMAGES_PER_S.items():
        print(f"| {model_name} | {estimate_images_per_s(model_name):.0f} | {measured} |")


if __name__ == "__main__":
    main()
