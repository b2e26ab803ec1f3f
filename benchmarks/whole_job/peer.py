"""The job with Captum and Quantus, which shares no code with the library."""

import argparse
import copy
import json
import math
import time
from collections.abc import Iterator, Sequence
from itertools import islice, pairwise
from pathlib import Path
from typing import Any

import numpy as np
import timm
import torch
import webdataset
from torch import Tensor, nn
from torch.nn.functional import avg_pool2d, interpolate
from torch.nn.utils import fuse_conv_bn_eval
from torchvision.transforms.functional import gaussian_blur

MODEL = "resnet18.a1_in1k"
METHODS = ("gradcam", "saliency", "input_x_gradient")
SIDE, PATCH_SIDE = 224, 32
WHOLE_STEPS = {"regions": 49, "rise": 224}
BATCH_SIZE = 10
FIRST_IMAGES = "dataset.seed=null"
"""Makes our runs take the images that the peer reads, instead of a random sample."""


def read_batches(data: Path, n_images: int, model: nn.Module) -> Iterator[tuple[list[str], Tensor]]:
    """Yield the keys and the preprocessed images of the first samples."""
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(model))
    tars = sorted(map(str, data.glob("*.tar")))
    samples = islice(webdataset.WebDataset(tars, shardshuffle=False).decode("pil"), n_images)
    while batch := list(islice(samples, BATCH_SIZE)):
        images = [transform(sample.get("jpg") or sample["jpeg"]) for sample in batch]
        yield [sample["__key__"] for sample in batch], torch.stack(images)


def fold_batch_norms(model: nn.Module) -> nn.Module:
    """Return a copy in which each batch norm is part of the convolution before it."""
    folded = copy.deepcopy(model)
    for module in list(folded.modules()):
        for (conv_name, conv), (norm_name, norm) in pairwise(list(module.named_children())):
            if isinstance(conv, nn.Conv2d) and isinstance(norm, nn.BatchNorm2d):
                setattr(module, conv_name, fuse_conv_bn_eval(conv, norm))
                setattr(module, norm_name, getattr(norm, "act", nn.Identity()))  # As timm has it.
    x_BCHW = torch.randn(1, 3, SIDE, SIDE)
    torch.testing.assert_close(folded(x_BCHW), model(x_BCHW), atol=1e-3, rtol=1e-3)
    return folded.to(memory_format=torch.channels_last)


def compute_cam(model: Any, x_BCHW: Tensor, target_B: Tensor) -> Tensor:
    """Return Grad-CAM (B, 1, h, w) of the last feature map, or of a transformer's last block."""
    from captum.attr import LayerActivation, LayerGradCam, LayerGradientXActivation

    if not hasattr(model, "patch_embed"):
        layer = model.layer4 if hasattr(model, "layer4") else model.blocks
        return LayerGradCam(model, layer).attribute(x_BCHW, target_B, relu_attributions=True)
    # Captum's Grad-CAM would take the tokens for channels.
    layer, patches = model.blocks[-1].norm1, slice(model.num_prefix_tokens, None)
    gradient = LayerGradientXActivation(model, layer, multiply_by_inputs=False)
    weight_B1D = gradient.attribute(x_BCHW, target_B)[:, patches].mean(1, keepdim=True)
    cam_BL = (weight_B1D * LayerActivation(model, layer).attribute(x_BCHW)[:, patches]).sum(2)
    return cam_BL.relu().view(-1, 1, *model.patch_embed.grid_size)


def compute_heatmap(method: str, model: nn.Module, x_BCHW: Tensor, target_B: Tensor) -> Tensor:
    """Return Captum's heatmaps (B, 1, H, W) for one of `METHODS`."""
    from captum.attr import InputXGradient, Saliency

    if method == "gradcam":
        return interpolate(compute_cam(model, x_BCHW, target_B), x_BCHW.shape[2:], mode="bilinear")
    x_BCHW = x_BCHW.clone().requires_grad_()
    if method == "saliency":
        return Saliency(model).attribute(x_BCHW, target_B).amax(1, keepdim=True)
    return InputXGradient(model).attribute(x_BCHW, target_B).sum(1, keepdim=True)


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


def run_peer(
    data: Path, n_images: int, metric_name: str, n_steps: int, model: str, methods: Sequence[str]
) -> dict[str, Any]:
    """Return each image's AUC and the mean curve, by method and objective, and their CPU time.

    That time leaves out the imports and the loading of the model.
    """
    import captum.attr  # noqa: F401
    import quantus  # noqa: F401

    plain = timm.create_model(model, pretrained=True).eval().to(memory_format=torch.channels_last)
    fused = fold_batch_norms(plain)
    started_at = time.process_time()
    is_rise = metric_name == "rise"
    whole_steps = WHOLE_STEPS[metric_name]
    pixels_in_step = math.ceil(whole_steps / n_steps) * SIDE**2 // whole_steps
    fraction_G = np.concatenate([np.arange(0, SIDE**2, pixels_in_step) / SIDE**2, [1]])
    aucs: dict[str, dict[str, float]] = {}
    curves: dict[str, list[np.ndarray]] = {}
    for keys, x_BCHW in read_batches(data, n_images, plain):
        with torch.no_grad():
            whole_B, target_B = fused(x_BCHW).softmax(1).max(1)
        blurred_BCHW = gaussian_blur(x_BCHW, [11, 11], [5.0, 5.0]) if is_rise else None
        for method in methods:
            heat_B1HW = compute_heatmap(method, plain, x_BCHW, target_B)
            rank_B1HW = rank_cells(heat_B1HW, 1 if is_rise else PATCH_SIDE)
            # Quantus only deletes. Deleting the least important first gives insertion backwards.
            for objective, a_B1HW, fill_BCHW in (
                ("deletion", -rank_B1HW, None),
                ("insertion", rank_B1HW + 1, blurred_BCHW),
            ):
                metric = build_metric(pixels_in_step, fill_BCHW)
                points = metric(fused, x_BCHW.numpy(), target_B.numpy(), a_B1HW, device="cpu")
                name, y_BG = f"{method} {objective}", np.column_stack([whole_B.numpy(), points])
                auc_B = np.trapezoid(y_BG, fraction_G)
                aucs.setdefault(name, {}).update(zip(keys, auc_B.tolist(), strict=True))
                curves.setdefault(name, []).extend(y_BG)
    means = {name: np.mean(own, 0).tolist() for name, own in curves.items()}
    return {"aucs": aucs, "curves": means, "work_cpu_s": time.process_time() - started_at}


def main() -> None:
    """Write the result of `run_peer` as JSON."""
    parser = argparse.ArgumentParser(description=__doc__)
    for name, convert in {"data": Path, "images": int, "metric": str, "steps": int}.items():
        parser.add_argument(name, type=convert)
    parser.add_argument("result", type=Path)
    parser.add_argument("--model", default=MODEL)
    parser.add_argument("--methods", nargs="+", choices=METHODS, default=METHODS)
    x = parser.parse_args()
    result = run_peer(x.data, x.images, x.metric, x.steps, x.model, x.methods)
    x.result.write_text(json.dumps(result), encoding="utf-8")


if __name__ == "__main__":
    main()
