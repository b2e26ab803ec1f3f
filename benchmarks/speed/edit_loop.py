"""Time `compare_methods` after an edit of the README's function, beside a plain batched loop.

    python -m benchmarks.edit_loop imagenette/images

Both sides run in turns in this warm process, and score the edited function over 49 patches.
Grad-CAM's rows are already stored. The report and offline W&B are on, as by default.

For the manual's time of the plain loop, glibc's allocator was set to keep freed memory.
"""

import argparse
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import numpy as np
import timm
import torch
from PIL import Image
from timm.data import create_transform, resolve_model_data_config
from torch import Tensor, nn
from torch.nn.functional import avg_pool2d, interpolate

from benchmarks.support.turns import describe_machine
from pixel_quorum import compare_methods

MODEL = "mobilenetv3_small_100"
N_PATCHES, PATCH_SIDE = 49, 32
OBJECTIVES = ("insertion", "deletion")


def ours(model: nn.Module, images: Tensor, targets: Tensor, power: float) -> Tensor:
    """Return the README's heatmaps. Another `power` is an edit that changes the orders."""
    model(images.requires_grad_()).gather(1, targets[:, None]).sum().backward()
    assert images.grad is not None
    return images.grad.abs().amax(1) ** power


def score_plainly(network: nn.Module, files: Sequence[Path], method: Callable) -> list[float]:
    """Return the mean insertion and deletion AUC, with one batch for each curve."""
    transform = create_transform(**resolve_model_data_config(network))
    x_BCHW = torch.stack([transform(Image.open(file).convert("RGB")) for file in files])
    with torch.no_grad():
        target_B = network(x_BCHW).argmax(1)
    score_Bhw = avg_pool2d(method(network, x_BCHW.clone(), target_B), PATCH_SIDE)
    rank_Bhw = (-score_Bhw.flatten(1)).argsort(stable=True).argsort().view_as(score_Bhw)
    aucs = []
    with torch.inference_mode():
        for x_CHW, target, rank_hw in zip(x_BCHW, target_B, rank_Bhw, strict=True):
            taken_G1hw = rank_hw < torch.arange(N_PATCHES + 1).view(-1, 1, 1, 1)
            taken_G1HW = interpolate(taken_G1hw.float(), scale_factor=PATCH_SIDE)
            for visible_G1HW in (taken_G1HW, 1 - taken_G1HW):
                probability_G = network(x_CHW * visible_G1HW).softmax(1)[:, target]
                aucs.append(float(torch.trapezoid(probability_G, dx=1 / N_PATCHES)))
    return np.reshape(aucs, (-1, 2)).mean(0).tolist()


def score_with_library(folder: Path, workers: int | None, method: Callable) -> list[float]:
    """Return the same two means from `compare_methods`."""
    methods = [method, "gradcam"]
    result = compare_methods(
        MODEL,
        folder / "photos",
        methods=methods,
        metrics="regions",
        out=folder / "run",
        workers=workers,
        verbose=False,
    )
    rows = {row["objective"]: row for row in result.aucs.to_pylist() if row["method"] == "ours"}
    return [rows[objective]["auc_probability"] for objective in OBJECTIVES]


def read_clocks() -> np.ndarray:
    """Return the wall time, and the CPU time of this process with its ended children."""
    return np.array([time.perf_counter(), sum(os.times()[:4])])


def main() -> None:
    """Print the time of each round and the medians, and fail if the AUCs differ."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="A folder with JPEG files below it.")
    parser.add_argument("--images", type=int, default=8)
    parser.add_argument("--edits", type=int, default=5)
    parser.add_argument("--ray", action="store_true", help="Use Ray instead of workers=0.")
    options = parser.parse_args()
    files = sorted(path for path in options.data.rglob("*") if path.suffix.lower()[:3] == ".jp")
    files = files[:: len(files) // options.images][: options.images]
    print(describe_machine(torch.device("cpu")))
    network = timm.create_model(MODEL, pretrained=True).eval()
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "photos").mkdir()
        for number, file in enumerate(files):
            shutil.copy(file, Path(folder, "photos", f"{number}.jpg"))
        library = partial(score_with_library, Path(folder), None if options.ray else 0)
        plain = partial(score_plainly, network, files)
        sides = {"plain loop": plain, "after an edit": library, "without an edit": library}
        seconds: dict[str, list[np.ndarray]] = {name: [] for name in sides}
        for edit in range(1 + options.edits):
            aucs = []
            for name, score in sides.items():
                started_at = read_clocks()
                aucs.append(score(partial(ours, power=1 + edit / 4)))
                seconds[name].append(read_clocks() - started_at)
            np.testing.assert_allclose(aucs[1:], [aucs[0]] * 2, atol=1e-3)
    for column, clock in enumerate(("wall time", "CPU time")):
        warm_s = {name: np.array(rounds)[1:, column] for name, rounds in seconds.items()}
        for name, own_s in warm_s.items():
            ratio = np.median(own_s / warm_s["plain loop"])
            print(
                f"{clock}, {name}: median {np.median(own_s):.2f} s of {own_s.round(2)}, "
                f"{ratio:.2f} times the loop"
            )


if __name__ == "__main__":
    main()
