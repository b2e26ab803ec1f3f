"""Compare our batched LIME, KernelSHAP and RISE with captum, which explains one image at a time.

    python -m benchmarks.perturbations                           # 8 images, 1,000 samples.
    python -m benchmarks.perturbations --images 2 --samples 100  # A quick first look.
    python -m benchmarks.perturbations --model vit_tiny_patch16_224 --masking token_drop

Both sides use the same weights, images, players, samples and threads, and explain the probability
of the predicted class. captum runs the plain module in a separate process. By default it evaluates
one sample in each forward pass; --per-eval changes that. captum has no RISE, so our own loop over
the definition of RISE takes its place.

captum runs between two of our runs, which have different seeds. Our time is the mean of these two
runs. The Spearman correlation between their scores shows the agreement that sampling noise allows.
Models that are not in conf/model get random weights. CPU seconds include all threads.
"""

import argparse
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from importlib.metadata import version
from math import isqrt
from multiprocessing import get_context
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from captum._utils.models.linear_model import SkLearnRidge
from captum.attr import KernelShap as CaptumKernelShap
from captum.attr import Lime as CaptumLime
from scipy.stats import spearmanr
from torch import Tensor, nn

from benchmarks.turns import Timing, restart_in_worker_environment, time_call
from pipeline.api.presets import build_preset, resolve_component
from pipeline.data.images import decode_image
from pipeline.data.packers.demo import Demo
from pipeline.engine import Engine
from pipeline.game.session import EngineCoroutine, ImageSession
from pipeline.masking import Masking
from pipeline.methods import Method
from pipeline.methods.kernel_shap import KernelShap
from pipeline.methods.lime import Lime
from pipeline.methods.rise_players import RisePlayers
from pipeline.models import Model
from pipeline.models.timm import TimmModel, create_network
from pipeline.players import View
from pipeline.players.patch_grid import PatchGrid

METHODS = ("lime", "kernel_shap", "rise")
CPU = torch.device("cpu")

_captum_module: nn.Module
"""The plain module. It exists only in the process that runs captum."""


class ImageScores(NamedTuple):
    """Our explanation of one image.

    Attributes:
        scores_N: The importance of each player.
        target: The predicted class, which was explained.
    """

    scores_N: np.ndarray
    target: int


@dataclass(frozen=True, kw_only=True)
class CaptumRequest:
    """The explanation of one image that captum's process should compute.

    Attributes:
        method: One of `METHODS`.
        image_CHW: The normalised image.
        regions_HW: The player of each pixel.
        target: The class to explain.
        n_samples: The number of random coalitions.
        batch_size: The number of coalitions in each forward pass.
        seed: The seed of PyTorch's global generator.
    """

    method: str
    image_CHW: np.ndarray
    regions_HW: np.ndarray
    target: int
    n_samples: int
    batch_size: int
    seed: int


def build_method(name: str, n_samples: int, seed: int) -> Method:
    """Build our version of a method, with the settings that match captum's defaults.

    Args:
        name: One of `METHODS`.
        n_samples: The number of random coalitions.
        seed: The seed for drawing them.

    Returns:
        The method.
    """
    if name == "lime":
        # captum weights samples by the cosine distance of the pixels, with a kernel width of 1. If
        # hidden pixels are 0, this is close to the cosine distance of the coalitions.
        return Lime(forwards=n_samples, width=1.0, seed=seed)
    method_class = KernelShap if name == "kernel_shap" else RisePlayers
    return method_class(forwards=n_samples, seed=seed)


def select_model(name: str, input_side: int | None) -> TimmModel:
    """Choose the model component from which both sides load their weights.

    Args:
        name: A preset of conf/model, or a timm name for random weights.
        input_side: The height and width of the input, or None for the model's own size.

    Returns:
        The component, which is not loaded yet.
    """
    component = build_preset("model", name) or TimmModel(name=name, weights="random")
    if input_side is None:
        return component
    if name.startswith("vit"):  # A ViT's position embeddings depend on the input size.
        component = replace(component, kwargs=dict(component.kwargs) | {"img_size": input_side})
    overrides = {"input_size": [3, input_side, input_side], "crop_pct": 1.0}
    return replace(component, preprocessing=dict(component.preprocessing) | overrides)


def explain_with_engine(
    model: Model, images: list[Tensor], regions_HW: Tensor, method: Method, masking: Masking
) -> list[ImageScores]:
    """Explain all images at the same time with our engine.

    Args:
        model: The model.
        images: The normalised images.
        regions_HW: The player of each pixel.
        method: The method.
        masking: The masking of the hidden players.

    Returns:
        The explanation of each image, in the order of `images`.
    """

    def explain_image(index: int) -> EngineCoroutine[tuple[int, ImageScores]]:
        """Explain the prediction for one image, and return the result with the image's index."""
        session = ImageSession(
            model, View(images[index], model.preprocessing), regions_HW, str(index)
        )
        target, _ = yield from session.evaluate_full_image(masking, None)
        game = yield from session.open_game(masking)
        explanation, _ = yield from session.play(method.explain(game), masking)
        scores_N = explanation["insertion"].scores_N
        assert scores_N is not None
        return index, ImageScores(scores_N.numpy(), target)

    indices = range(len(images))
    results = dict(Engine(model).run(map(explain_image, indices), in_flight=len(images)))
    return [results[index] for index in indices]


def initialise_captum_process(component: TimmModel, threads: int) -> None:
    """Load the plain module into captum's process, and run it once as a warm-up.

    Args:
        component: The description of the model.
        threads: The number of threads for PyTorch.
    """
    global _captum_module
    torch.set_num_threads(threads)
    module: Any = create_network(
        component.name, component.weights, match=component.match, kwargs=component.kwargs
    )
    input_size = (
        dict(component.preprocessing).get("input_size") or module.pretrained_cfg["input_size"]
    )
    _captum_module = module.eval()
    with torch.no_grad():
        _captum_module(torch.zeros(1, *input_size))


def time_captum(request: CaptumRequest) -> Timing:
    """Explain one image with captum. This runs in captum's process.

    Args:
        request: The image and the settings.

    Returns:
        The timing, whose result is the score of each player as an array.
    """
    torch.manual_seed(request.seed)
    explain = _run_rise_loop if request.method == "rise" else _run_captum
    return time_call(lambda: explain(request).flatten().double().numpy(), CPU)


def compare_method(
    name: str,
    captum_pool: ProcessPoolExecutor,
    model: Model,
    images: list[Tensor],
    options: argparse.Namespace,
) -> str:
    """Time one method with our engine, then with captum, then with our engine again.

    Args:
        name: One of `METHODS`.
        captum_pool: The process that runs captum.
        model: The model for our engine.
        images: The normalised images.
        options: The command line.

    Returns:
        The method's line of the table.
    """
    regions_HW = PatchGrid(grid=isqrt(options.players)).cut(*model.input_hw)
    masking = resolve_component("masking", options.masking)

    def time_engine(seed: int) -> Timing:
        """Explain all images with our engine and one seed."""
        method = build_method(name, options.samples, seed)
        return time_call(
            lambda: explain_with_engine(model, images, regions_HW, method, masking), CPU
        )

    first_run = time_engine(seed=0)
    captum_runs = []
    for index in range(len(images))[: options.captum_images or None]:
        request = CaptumRequest(
            method=name,
            image_CHW=images[index].numpy(),
            regions_HW=regions_HW.numpy(),
            target=first_run.result[index].target,
            n_samples=options.samples,
            batch_size=options.per_eval,
            seed=2,
        )
        captum_runs.append(captum_pool.submit(time_captum, request).result())
    second_run = time_engine(seed=1)

    our_wall = np.mean([first_run.wall, second_run.wall]) / len(images)
    our_cpu = np.mean([first_run.cpu, second_run.cpu]) / len(images)
    captum_wall = np.mean([run.wall for run in captum_runs])
    captum_cpu = np.mean([run.cpu for run in captum_runs])
    first_scores = [result.scores_N for result in first_run.result]
    second_scores = [result.scores_N for result in second_run.result]
    captum_agreement = _compute_mean_spearman(first_scores, [run.result for run in captum_runs])
    seed_agreement = _compute_mean_spearman(first_scores, second_scores)
    return (
        f"{name:12}{our_wall:9.2f}{our_cpu:9.2f}{captum_wall:9.2f}{captum_cpu:9.2f}"
        f"{captum_wall / our_wall:8.2f}{captum_cpu / our_cpu:8.2f}"
        f"{captum_agreement:10.3f}{seed_agreement:12.3f}"
    )


def _compute_probabilities(x_BCHW: Tensor) -> Tensor:
    """Return the softmax of the plain module."""
    return _captum_module(x_BCHW).softmax(1)


def _run_captum(request: CaptumRequest) -> Tensor:
    """Return the score of each player from captum's LIME or KernelSHAP."""
    if request.method == "lime":
        explainer = CaptumLime(_compute_probabilities, interpretable_model=SkLearnRidge(alpha=1.0))
    else:
        explainer = CaptumKernelShap(_compute_probabilities)
    return explainer.attribute(
        torch.from_numpy(request.image_CHW)[None],
        target=request.target,
        feature_mask=torch.from_numpy(request.regions_HW)[None, None],
        n_samples=request.n_samples,
        perturbations_per_eval=request.batch_size,
        return_input_shape=False,
    )


@torch.no_grad()
def _run_rise_loop(request: CaptumRequest) -> Tensor:
    """Return RISE's score of each player: the mean output over the masks that show the player."""
    x_BCHW = torch.from_numpy(request.image_CHW)[None]
    regions_HW = torch.from_numpy(request.regions_HW)
    n_players = int(regions_HW.max()) + 1
    total_N = torch.zeros(n_players)
    count_N = torch.zeros(n_players)
    for start in range(0, request.n_samples, request.batch_size):
        n_rows = min(request.batch_size, request.n_samples - start)
        visible_CN = torch.rand(n_rows, n_players) < 0.5
        masked_BCHW = x_BCHW * visible_CN[:, regions_HW][:, None]
        value_C = _compute_probabilities(masked_BCHW)[:, request.target]
        total_N += value_C @ visible_CN.float()
        count_N += visible_CN.sum(0)
    return total_N / count_N


def _compute_mean_spearman(first: list[np.ndarray], second: list[np.ndarray]) -> float:
    """Return the mean rank correlation of two lists of scores, over the images that both have."""
    return float(np.mean([spearmanr(a, b).statistic for a, b in zip(first, second, strict=False)]))


def _parse_options() -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--images", type=int, default=8, help="The number of demo images.")
    parser.add_argument("--captum-images", type=int, help="The images for captum (default: all).")
    parser.add_argument("--samples", type=int, default=1000, help="The coalitions for each image.")
    parser.add_argument("--size", type=int, help="The height and width of the input in pixels.")
    parser.add_argument("--players", type=int, default=49, help="The patches, a square number.")
    parser.add_argument(
        "--methods", nargs="*", default=list(METHODS), choices=METHODS, help="The methods."
    )
    parser.add_argument("--threads", type=int, default=2, help="The threads for each side.")
    parser.add_argument("--per-eval", type=int, default=1, help="The batch size of captum.")
    parser.add_argument("--model", default="resnet18", help="A name from conf/model or timm.")
    parser.add_argument("--masking", default="zero", help="Our masking. captum sets pixels to 0.")
    return parser.parse_args()


def main() -> None:
    """Print a table with the times and the agreement for each method."""
    options = _parse_options()
    torch.set_num_threads(options.threads)
    component = select_model(options.model, options.size)
    model = component.load()
    paths = [Path(str(entry.image)) for entry in Demo().entries()][: options.images]
    images = [model.transform(decode_image(path.read_bytes())) for path in paths]
    print(
        f"{options.model}, {model.input_hw[0]} px, {options.players} players, {options.masking}, "
        f"{options.samples} samples, {options.threads} threads. We explain {len(images)} images. "
        f"captum {version('captum')} explains {options.captum_images or len(images)}, in batches "
        f"of {options.per_eval}. Times are seconds per image."
    )
    print(
        f"{'method':12}{'ours':>9}{'CPU':>9}{'captum':>9}{'CPU':>9}{'wall x':>8}{'CPU x':>8}"
        f"{'Spearman':>10}{'two seeds':>12}",
        flush=True,
    )
    with ProcessPoolExecutor(
        max_workers=1,
        mp_context=get_context("spawn"),
        initializer=initialise_captum_process,
        initargs=(component, options.threads),
    ) as captum_pool:
        for name in options.methods:
            print(compare_method(name, captum_pool, model, images, options), flush=True)


if __name__ == "__main__":
    restart_in_worker_environment()
    main()
