"""The job with Captum and Quantus, which shares no code with the library."""

import json
import math
import sys
from collections.abc import Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
import timm
import torch
import webdataset
from torch import Tensor, nn
from torch.fx.experimental.optimization import fuse
from torch.nn.functional import avg_pool2d, interpolate
from torchvision.transforms.functional import gaussian_blur

MODEL = "resnet18.a1_in1k"
METHODS = ("gradcam", "saliency", "input_x_gradient")
SIDE, PATCH_SIDE = 224, 32
WHOLE_STEPS = {"regions": 49, "rise": 224}
BATCH_SIZE = 10


def read_batches(data: Path, n_images: int, model: nn.Module) -> Iterator[tuple[list[str], Tensor]]:
    """Yield the keys and the preprocessed images of the first samples."""
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(model))
    tars = sorted(map(str, data.glob("*.tar")))
    samples = islice(webdataset.WebDataset(tars, shardshuffle=False).decode("pil"), n_images)
    while batch := list(islice(samples, BATCH_SIZE)):
        images = [transform(sample.get("jpg") or sample["jpeg"]) for sample in batch]
        yield [sample["__key__"] for sample in batch], torch.stack(images)


def compute_heatmaps(model: nn.Module, x_BCHW: Tensor, target_B: Tensor) -> dict[str, Tensor]:
    """Return Captum's heatmaps (B, 1, H, W) by the name of our method."""
    from captum.attr import InputXGradient, LayerGradCam, Saliency

    x_BCHW = x_BCHW.clone().requires_grad_()
    layer = model.get_submodule("layer4")
    cam_B1hw = LayerGradCam(model, layer).attribute(x_BCHW, target_B, relu_attributions=True)
    return {
        "gradcam": interpolate(cam_B1hw, x_BCHW.shape[2:], mode="bilinear"),
        "saliency": Saliency(model).attribute(x_BCHW, target_B).amax(1, keepdim=True),
        "input_x_gradient": InputXGradient(model).attribute(x_BCHW, target_B).sum(1, keepdim=True),
    }


def rank_cells(heat_B1HW: Tensor, side: int) -> np.ndarray:
    """Give each pixel the rank of its square cell, with 0 for the most important cell."""
    mean_B1hw = avg_pool2d(heat_B1HW.detach(), side)
    rank_BN = (-mean_B1hw.flatten(1)).argsort(stable=True).argsort()
    return interpolate(rank_BN.view_as(mean_B1hw).float(), scale_factor=side).numpy()


def build_metric(pixels_in_step: int, fill_BCHW: Tensor | None) -> Any:
    """Return Quantus' deletion curve, which replaces pixels by a fill or else by 0."""
    import quantus

    class Flipping(quantus.PixelFlipping):
        def custom_preprocess(self, x_batch: np.ndarray, **kwargs: object) -> None:
            """Skip a check of the step size that forgets the channels, which the metric counts."""

    fill_BF = None if fill_BCHW is None else fill_BCHW.flatten(1).numpy()

    def replace_by_fill(arr: np.ndarray, indices: np.ndarray, **kwargs: object) -> np.ndarray:
        assert fill_BF is not None
        np.put_along_axis(arr, indices, np.take_along_axis(fill_BF, indices, 1), 1)
        return arr

    return Flipping(
        features_in_step=3 * pixels_in_step,
        perturb_func=None if fill_BF is None else replace_by_fill,
        perturb_baseline=0.0,
        normalise=False,
        disable_warnings=True,
    )


def run_peer(data: Path, n_images: int, metric_name: str, n_steps: int, result: Path) -> None:
    """Write the AUC of each method, objective and image, as Captum and Quantus give it."""
    plain = timm.create_model(MODEL, pretrained=True).eval().to(memory_format=torch.channels_last)
    fused = fuse(plain).eval().to(memory_format=torch.channels_last)
    is_rise = metric_name == "rise"
    whole_steps = WHOLE_STEPS[metric_name]
    pixels_in_step = math.ceil(whole_steps / n_steps) * SIDE**2 // whole_steps
    fraction_G = np.append(np.arange(0, SIDE**2, pixels_in_step) / SIDE**2, 1)
    aucs: dict[str, dict[str, float]] = {}
    for keys, x_BCHW in read_batches(data, n_images, plain):
        with torch.no_grad():
            whole_B, target_B = fused(x_BCHW).softmax(1).max(1)
        blurred_BCHW = gaussian_blur(x_BCHW, [11, 11], [5.0, 5.0]) if is_rise else None
        for method, heat_B1HW in compute_heatmaps(plain, x_BCHW, target_B).items():
            rank_B1HW = rank_cells(heat_B1HW, 1 if is_rise else PATCH_SIDE)
            # Quantus only deletes. Deleting the least important first gives insertion backwards.
            for objective, a_B1HW, fill_BCHW in (
                ("deletion", -rank_B1HW, None),
                ("insertion", rank_B1HW + 1, blurred_BCHW),
            ):
                metric = build_metric(pixels_in_step, fill_BCHW)
                points = metric(fused, x_BCHW.numpy(), target_B.numpy(), a_B1HW, device="cpu")
                auc_B = np.trapezoid(np.column_stack([whole_B.numpy(), points]), fraction_G)
                by_key = aucs.setdefault(f"{method} {objective}", {})
                by_key.update(zip(keys, auc_B.tolist(), strict=True))
    result.write_text(json.dumps(aucs), encoding="utf-8")


if __name__ == "__main__":
    data, images, metric_name, steps, result = sys.argv[1:]
    run_peer(Path(data), int(images), metric_name, int(steps), Path(result))
