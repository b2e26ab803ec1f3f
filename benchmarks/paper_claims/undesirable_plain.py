"""Compare our F-TC and F-NTC with a plain program, and split their gains by the logits that move.

    python -m benchmarks.undesirable_plain /data/imagenet-val --images 20

The plain program follows eqs. 3 to 8 of arXiv:1909.12446, and shares no code with the library. Both
sides get the same images, torchvision's ResNet-18 and a constant learning rate. They run with the
paper's total variation (`root`), and with that of the public code on which it builds (`plain`).

F-NTC pays 0.3 for each unit of the target's logit, which raises a probability by at most 0.25. The
table therefore also gives the phi that remains if only the target's logit, or only the other
logits, take their new values. These two columns come from the plain program.

Twenty images take more than an hour on one core. The same command resumes the measurement.
"""

import argparse
from itertools import islice, product
from pathlib import Path
from zlib import crc32

import numpy as np
import timm
import torch
import webdataset
from torch import Tensor, nn
from torch.nn.functional import conv2d, interpolate, one_hot, pad

from benchmarks.support.commands import Results
from pixel_quorum.analysis.report.tables import Table
from pixel_quorum.analysis.statistics.intervals import estimate_mean
from pixel_quorum.attribution.methods.undesirable import Undesirable, optimise_masks
from pixel_quorum.models import Model
from pixel_quorum.models.timm import TimmModel

MODEL = "resnet18.tv_in1k"
ANCHORS = {"F-TC": "others", "F-NTC": "target"}
TV_WEIGHT, AREA_WEIGHT, LOGIT_WEIGHT = 1.7, 3.0, 0.3
LEARNING_RATE, N_CELLS = 0.1, 28
BLUR_RADIUS, BLUR_SIGMA = 5, 5.0
BATCH_SIZE = 4


def read_images(data: Path, n_images: int, network: nn.Module) -> Tensor:
    """Return random normalised images (N, C, H, W) of some tars."""
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(network))
    tars = sorted(map(str, data.glob("*.tar")))
    samples = webdataset.WebDataset(tars, shardshuffle=False).shuffle(1000, initial=1000, seed=0)
    decoded = islice(samples.decode("pil"), n_images)
    return torch.stack([transform(sample["jpg"]) for sample in decoded])


def blur(x_BCHW: Tensor) -> Tensor:
    """Return h(X), the images after a Gaussian blur."""
    tap_T = (-(torch.arange(-BLUR_RADIUS, BLUR_RADIUS + 1) ** 2) / (2 * BLUR_SIGMA**2)).exp()
    kernel_TT = tap_T.outer(tap_T) / tap_T.sum() ** 2
    padded_BCHW = pad(x_BCHW, [BLUR_RADIUS] * 4, "reflect")
    return conv2d(padded_BCHW, kernel_TT.expand(3, 1, -1, -1), groups=3)


def compute_mask_penalty(mask_B1cc: Tensor, tv: str) -> Tensor:
    """Return R_M (B,), as a mean over the cells."""
    squares_B1cc = pad(mask_B1cc.diff(dim=3), (0, 1)) ** 2
    squares_B1cc = squares_B1cc + pad(mask_B1cc.diff(dim=2), (0, 0, 0, 1)) ** 2
    variation_B1cc = (squares_B1cc + 1e-8).sqrt() if tv == "root" else squares_B1cc
    return (TV_WEIGHT * variation_B1cc + AREA_WEIGHT * (1 - mask_B1cc).abs()).mean((1, 2, 3))


def optimise_plainly(
    network: nn.Module, x_BCHW: Tensor, method: str, tv: str, n_steps: int
) -> Tensor:
    """Return the logits (B, K) under the masks after the last step."""
    blurred_BCHW, before_BK = blur(x_BCHW), network(x_BCHW)
    is_target_BK = one_hot(before_BK.argmax(1), before_BK.shape[1]).bool()
    held_BK = is_target_BK if method == "F-NTC" else ~is_target_BK
    mask_B1cc = torch.ones(len(x_BCHW), 1, N_CELLS, N_CELLS, requires_grad=True)

    def classify() -> Tensor:
        kept_B1HW = interpolate(mask_B1cc, x_BCHW.shape[2:], mode="bilinear", align_corners=True)
        return network(x_BCHW * kept_B1HW + blurred_BCHW * (1 - kept_B1HW))

    adam = torch.optim.Adam([mask_B1cc], lr=LEARNING_RATE)
    for _ in range(n_steps):
        logits_BK = classify()
        change_B = ((logits_BK - before_BK) * held_BK).sum(1) / held_BK.sum(1)
        loss_B = compute_mask_penalty(mask_B1cc, tv) + LOGIT_WEIGHT * change_B.abs()
        adam.zero_grad()
        (loss_B - logits_BK.softmax(1)[is_target_BK]).sum().backward()
        adam.step()
        mask_B1cc.data.clamp_(0, 1)
    return classify().detach()


def compute_phi(before_NK: Tensor, after_NK: Tensor) -> np.ndarray:
    """Return the percentage (N,) of the top class's missing probability that is recovered."""
    target_N1 = before_NK.argmax(1, keepdim=True)
    old_N, new_N = (x.double().softmax(1).gather(1, target_N1)[:, 0] for x in (before_NK, after_NK))
    return (100 * (new_N - old_N) / (1 - old_N)).numpy()


def measure_batch(
    model: Model, network: nn.Module, x_BCHW: Tensor, method: str, tv: str, n_steps: int
) -> list[list[float]]:
    """Return each image's phi for our mask, the plain mask, and that mask's two parts."""
    before_BK = network(x_BCHW)
    target_B, n_rows = before_BK.argmax(1), len(x_BCHW)
    is_target_BK = one_hot(target_B, before_BK.shape[1]).bool()
    variant = Undesirable(anchor=ANCHORS[method], tv=tv, decay="none", steps=n_steps)
    ours = optimise_masks(model, x_BCHW, target_B.tolist(), [variant] * n_rows, [0] * n_rows)
    plain_BK = optimise_plainly(network, x_BCHW, method, tv, n_steps)
    parts = (plain_BK.where(is_target_BK, before_BK), plain_BK.where(~is_target_BK, before_BK))
    phis = [compute_phi(before_BK, after_BK) for after_BK in (ours.logits_BK, plain_BK, *parts)]
    return np.transpose(phis).tolist()


def format_mean(values_N: np.ndarray) -> str:
    """Format a mean with its 95% interval."""
    estimate = estimate_mean(values_N)
    return f"{estimate.mean:z.1f} [{estimate.low:z.1f}, {estimate.high:z.1f}]"


def main() -> None:
    """Optimise the masks with both programs, and print their phi."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="A directory of tars.")
    parser.add_argument("--images", type=int, default=20, help="The number of images.")
    parser.add_argument("--steps", type=int, default=200, help="The number of Adam's steps.")
    parser.add_argument("--out", type=Path, default=Path("runs/undesirable-plain"))
    options = parser.parse_args()
    network = timm.create_model(MODEL, pretrained=True).eval().requires_grad_(False)
    network = network.to(memory_format=torch.channels_last)  # type: ignore[call-overload]
    model = TimmModel(name=MODEL).load("cpu")
    x_NCHW = read_images(options.data, options.images, network)
    options.out.mkdir(parents=True, exist_ok=True)
    results = Results(options.out / "benchmark.json")
    lines = []
    for tv, method in product(("root", "plain"), ANCHORS):
        phis = []
        for x_BCHW in x_NCHW.split(BATCH_SIZE):
            name = f"{tv} {method} {options.steps} {crc32(x_BCHW.numpy().tobytes())}"
            arguments = (model, network, x_BCHW, method, tv, options.steps)
            phis += results.compute_once(name, measure_batch, *arguments)
        ours_N, plain_N, by_target_N, by_others_N = np.transpose(phis)
        columns = (ours_N, plain_N, ours_N - plain_N, by_target_N, by_others_N)
        lines.append([tv, method, *map(format_mean, columns)])
    heads = ["tv", "method", "ours", "plain program", "difference", "by target", "by others"]
    print(Table(heads, lines, f"Phi in percent, on {len(x_NCHW)} images").to_markdown())


if __name__ == "__main__":
    main()
