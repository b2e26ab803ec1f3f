"""Compare the AUC and the cost of screened search, other cheap searches and exact greedy search.

    python -m benchmarks.screened --shards 'data/imagenet-*.tar' --images 24 --out runs/screened \\
        --model model.json --grid 7

--model is a JSON file with the settings of a model component, such as
{"_target_": "pipeline.models.dual_encoder.DualEncoder", "name": ...}. The default is the demo's
ResNet-18. Labelled images that the model misclassifies are skipped.

Each of --methods is one of:
  moxi_screened                      A preset.
  'moxi_screened(search.risk=0.03)'  A preset with changed settings.
  moxi_fast@deletion                 One objective of a fast method.

Each method is scored on the probability curve of its own objective, averaged over the steps. The
seconds are CPU seconds of one process with one image in flight. Results are stored in --out, so a
longer run continues where a shorter run ended.
"""

import argparse
import json
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
import yaml
from torch import Tensor

from pipeline.api.presets import build_preset, load_preset_settings
from pipeline.components import build_component
from pipeline.data.images import decode_image
from pipeline.data.shards import Shards
from pipeline.engine import Engine
from pipeline.game import Game, Objective
from pipeline.game.session import EngineCoroutine, ImageSession
from pipeline.masking import Masking
from pipeline.methods import Method, MethodCoroutine
from pipeline.methods.fast import Fast
from pipeline.models import Model
from pipeline.players import View
from pipeline.players.patch_grid import PatchGrid
from pipeline.statistics import compute_bootstrap_intervals

Results = dict[str, dict[str, dict[str, Any]]]
"""The measurements of each search, by the name of the method and then by the key of the image."""

DEFAULT_METHODS = ("moxi_insertion", "moxi_screened", "moxi_stale_scope", "moxi_phase_window")
COLUMNS = ("auc", "forwards", "tokens", "seconds")


class TargetImage(NamedTuple):
    """An image with the class to explain.

    Attributes:
        key: The shard and the key of the sample, joined by a slash.
        image_CHW: The normalised image.
        target: The predicted class.
    """

    key: str
    image_CHW: Tensor
    target: int


@dataclass(frozen=True)
class _SingleObjective:
    """A fast method that searches for only one of its two objectives."""

    method: Fast
    objective: Objective

    def explain(self, game: Game) -> MethodCoroutine:
        """Run the search that the fast method chooses for this objective."""
        return self.method.build_method(self.objective, game).explain(game)


def build_search_parser(description: str | None, **defaults: Any) -> argparse.ArgumentParser:
    """Build a parser with the options that all benchmarks of searches share.

    Args:
        description: The text at the top of `--help`.
        **defaults: The default values, by the name of the option.

    Returns:
        A parser for the images, the model, the players, the masking and the methods.
    """
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--shards", default="data/demo/demo-*.tar", help="The WebDataset shards.")
    parser.add_argument("--images", type=int, help="The number of images, drawn at random.")
    parser.add_argument(
        "--model", help="A JSON file with the model's settings (default: ResNet-18)."
    )
    parser.add_argument("--grid", type=int, default=7, help="The patches along each side.")
    parser.add_argument("--masking", help="A name from conf/masking.")
    parser.add_argument("--methods", nargs="+", help="The methods, with the exact search first.")
    parser.set_defaults(**defaults)
    return parser


def read_model_component(path: str | None) -> Any:
    """Build the model component that the option `--model` selects.

    Args:
        path: A JSON file with `_target_` and the settings, or None for the demo's ResNet-18.

    Returns:
        A component whose `load` method returns the `Model`.
    """
    if path is None:
        return build_preset("model", "resnet18")
    return build_component(json.loads(Path(path).read_text(encoding="utf-8")))


def parse_method(specification: str) -> Any:
    """Build a method from a value of the option `--methods`.

    Args:
        specification: A preset, optionally followed by settings in parentheses and by
            `@<objective>`, as in `moxi_screened(search.risk=0.03)`.

    Returns:
        An object with the `explain` method of a `Method`.

    Raises:
        SystemExit: If the text does not have this form.
    """
    preset_and_overrides, _, objective = specification.partition("@")
    match = re.fullmatch(r"(\w+)(?:\((.*)\))?", preset_and_overrides)
    if match is None:
        raise SystemExit(f"--methods {specification}: Write it as preset or preset(setting=value).")
    name, overrides = match.groups(default="")
    settings = load_preset_settings("methods", name)[name]
    for override in filter(None, overrides.split(",")):
        dotted_key, value = override.strip().split("=")
        *parent_keys, last_key = dotted_key.split(".")
        node = settings
        for key in parent_keys:
            node = node[key]
        node[last_key] = yaml.safe_load(value)
    method = build_component(settings)
    return _SingleObjective(method, objective) if objective else method  # type: ignore[arg-type]


def draw_correct_images(model: Model, shards: str, n_images: int) -> Iterator[TargetImage]:
    """Draw random images that the model classifies correctly or that have no label.

    Args:
        model: The model.
        shards: The pattern of the WebDataset shards.
        n_images: The largest number of images to yield.

    Yields:
        The images, in the same order on every call.

    Raises:
        SystemExit: If there is no such image.
    """
    data = Shards(name="images", shards=shards)
    refs = list(data.index())
    n_yielded = 0
    for index in np.random.default_rng(0).permutation(len(refs)):
        if n_yielded == n_images:
            return
        ref = refs[index]
        sample = data.read(ref)
        image_CHW = model.transform(decode_image(sample.encoded))
        with torch.inference_mode():
            prediction = int(model.logits(image_CHW[None]).argmax())
        if sample.label in (None, prediction):
            n_yielded += 1
            yield TargetImage(f"{ref.shard}/{ref.key}", image_CHW, prediction)
    if n_yielded == 0:
        raise SystemExit(
            f"--shards {shards}: The model classifies none of these images correctly. Check that "
            "the labels are the class indices of the model."
        )


def measure_searches(
    model: Model,
    images: list[TargetImage],
    methods: dict[str, Method],
    masking: Masking,
    grid: int,
    out: Path,
) -> Results:
    """Run every method on every image, except for the pairs that `out` already holds.

    All methods run on one image before the next image starts, so a busy period of the machine
    affects them equally. Each result is saved as soon as it is known.

    Args:
        model: The model.
        images: The images.
        methods: The methods, by name.
        masking: The masking of the hidden players.
        grid: The number of patches along each side.
        out: The directory of rows.json.

    Returns:
        The measurements for exactly these methods and images.
    """
    out.mkdir(parents=True, exist_ok=True)
    path = out / "rows.json"
    results: Results = json.loads(path.read_text()) if path.exists() else {}
    regions_HW = PatchGrid(grid=grid).cut(*model.input_hw)
    for key, image_CHW, target in images:
        for name, method in methods.items():
            if key in results.setdefault(name, {}):
                continue
            engine = Engine(model)
            start = time.process_time()
            session = ImageSession(model, View(image_CHW, model.preprocessing), regions_HW, key)
            (row,) = engine.run([_run_search(session, target, method, masking)], in_flight=1)
            row["seconds"] = time.process_time() - start
            results[name][key] = row
            path.write_text(json.dumps(results))
            print(name, key, *(f"{column} {row[column]:.4g}" for column in COLUMNS), flush=True)
    return {name: {image.key: results[name][image.key] for image in images} for name in methods}


def format_loss_table(results: Results) -> str:
    """Format each method's mean AUC and cost, and the AUC that it loses against exact search.

    Args:
        results: The result of `measure_searches`.

    Returns:
        A text table. Its losses are paired differences with 95% bootstrap intervals.
    """
    n_images = len(next(iter(results.values())))
    lines = [
        f"{n_images} images. The AUC lost against exact search has a 95% interval.",
        f"{'':46}{'auc':>7}{'lost':>8}{'':18}{'forwards':>9}{'tokens':>11}{'seconds':>9}",
    ]
    for name, rows in results.items():
        loss_n = _compute_auc_losses(results, name)
        (low,), (high,) = compute_bootstrap_intervals(
            loss_n[:, None], resamples=2000, seed=0, confidence=0.95
        )
        loss_text = f"{loss_n.mean():+.4f} [{low:+.4f}, {high:+.4f}]" if loss_n.any() else ""
        auc, forwards, tokens, seconds = (
            np.mean([row[column] for row in rows.values()]) for column in COLUMNS
        )
        lines.append(
            f"{name:46}{auc:7.4f}  {loss_text:26}{forwards:9,.0f}{tokens:11,.0f}{seconds:9.1f}"
        )
    return "\n".join(lines)


def format_conformal_table(results: Results, miss_rate: float, n_splits: int = 1000) -> str:
    """Calibrate a bound on the loss with half of the images, and test it on the other half.

    Args:
        results: The result of `measure_searches`.
        miss_rate: The fraction of the images that may lose more than the bound.
        n_splits: The number of random splits into halves.

    Returns:
        For each inexact method, a line with the median bound and the fraction of images above it.
    """
    lines = [
        f"Bounds on the loss that at most {miss_rate:.0%} of the images should exceed, each "
        "calibrated on half of the images:"
    ]
    rng = np.random.default_rng(0)
    for name in results:
        loss_n = _compute_auc_losses(results, name)
        if not loss_n.any():
            continue
        bounds = []
        miss_rates = []
        for _ in range(n_splits):
            calibration, test = np.split(rng.permutation(loss_n), [len(loss_n) // 2])
            bounds.append(_compute_conformal_bound(calibration, miss_rate))
            miss_rates.append((test > bounds[-1]).mean())
        lines.append(f"{name:46} bound {np.median(bounds):.4f}  exceeded {np.mean(miss_rates):.3f}")
    return "\n".join(lines)


def _run_search(
    session: ImageSession, target: int, method: Method, masking: Masking
) -> EngineCoroutine[dict[str, Any]]:
    """Run one search, and return its curve, its AUC and its cost without the two end points.

    If the search stops early, the rest of its curve gets the best possible value. The losses of
    other methods against it are then larger than they would be against the complete search.
    """
    yield from session.evaluate_full_image(masking, target)
    game = yield from session.open_game(masking)
    explanation, cost = yield from session.play(method.explain(game), masking)
    ((objective, attribution),) = explanation.items()
    assert attribution.path is not None
    is_insertion = objective == "insertion"
    empty, full = game.ends.probability_C.tolist()
    first, last = (empty, full) if is_insertion else (full, empty)
    n_inner_points = game.n_players - 1
    searched = attribution.path.probability_C.numpy()[:n_inner_points]
    unsearched = np.full(n_inner_points - len(searched), float(is_insertion))
    curve = np.concatenate([[first], searched, unsearched, [last]])
    return {
        "auc": float(np.trapezoid(curve, np.linspace(0, 1, len(curve)))),
        "gain": 1 if is_insertion else -1,  # The sign with which a higher AUC is better.
        "forwards": attribution.evaluations,
        "tokens": cost.tokens,
        "curve": curve.tolist(),
    }


def _compute_auc_losses(results: Results, name: str) -> np.ndarray:
    """Return a method's loss of AUC on each image, against the first method with its objective."""
    sign = _get_objective_sign(results[name])
    exact_rows = next(rows for rows in results.values() if _get_objective_sign(rows) == sign)
    pairs = zip(exact_rows.values(), results[name].values(), strict=True)
    return np.array([sign * (exact_row["auc"] - row["auc"]) for exact_row, row in pairs])


def _get_objective_sign(rows: dict[str, dict[str, Any]]) -> int:
    """Return 1 if a method's rows are for insertion, and -1 if they are for deletion."""
    return next(iter(rows.values()))["gain"]


def _compute_conformal_bound(loss_n: np.ndarray, miss_rate: float) -> float:
    """Return the loss that a new image exceeds with a probability of at most `miss_rate`.

    This is split conformal prediction, which assumes that the images are exchangeable. The bound is
    infinite if there are too few images.
    """
    rank = int(np.ceil((len(loss_n) + 1) * (1 - miss_rate)))
    return float(np.sort(loss_n)[rank - 1]) if rank <= len(loss_n) else np.inf


def main() -> None:
    """Run the searches, print both tables, and write them to table.txt."""
    parser = build_search_parser(__doc__, images=24, masking="token_drop", methods=DEFAULT_METHODS)
    parser.add_argument(
        "--share", type=float, default=0.2, help="The fraction of images that may exceed the bound."
    )
    parser.add_argument("--out", default="runs/screened", help="The directory for the results.")
    parser.add_argument("--threads", type=int, default=1, help="The threads for PyTorch.")
    options = parser.parse_args()
    torch.set_num_threads(options.threads)
    model = read_model_component(options.model).load()
    images = list(draw_correct_images(model, options.shards, options.images))
    methods = {name: parse_method(name) for name in options.methods}
    masking = build_preset("masking", options.masking)
    out = Path(options.out)
    results = measure_searches(model, images, methods, masking, options.grid, out)
    text = f"{format_loss_table(results)}\n\n{format_conformal_table(results, options.share)}"
    print(text)
    (out / "table.txt").write_text(text + "\n")


if __name__ == "__main__":
    main()
