"""Measure the orders of several methods on the same images, for the benchmarks that compare them.

Unlike `pixel-quorum run`, this lets all methods of an image share one cache of coalitions, and
can evaluate a curve at only some of its points. Both save most of the time of a comparison.

Each result is appended to a file at once, under a fingerprint of the model, the image and all
settings. A later command computes only what is missing. It does not retry a stored failure.
"""

import argparse
import json
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from benchmarks.reproduction.images import shuffle_samples
from pixel_quorum.analysis.statistics.intervals import estimate_mean
from pixel_quorum.api.presets import build_model_component, resolve_component
from pixel_quorum.attribution.methods import Method
from pixel_quorum.attribution.metrics.curves import compute_auc
from pixel_quorum.core.components import build_component, compute_fingerprint, describe_component
from pixel_quorum.data import Sample
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.acceleration import pack_weights
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.game import (
    Coalitions,
    Game,
    GameCoroutine,
    Objective,
    Outputs,
    create_sample_rng,
)
from pixel_quorum.inference.game.cache import CoalitionCache
from pixel_quorum.inference.game.queries import VariantGameQuery
from pixel_quorum.inference.game.session import EngineCoroutine, ImageSession
from pixel_quorum.inference.masking import Masking
from pixel_quorum.inference.players import Players, View, build_prefix_coalitions
from pixel_quorum.inference.players.view import Donor
from pixel_quorum.models import Model
from pixel_quorum.studies.base.work.loading import read_image

Row = dict[str, Any]
"""The result of `OrderMeasurement.measure`, or the `error` of a method that has failed."""
Results = dict[str, dict[str, Row]]
"""The successful rows, by the name of the method and then by the content hash of the image."""
N_CURVE_INTERVALS = 10
GPU_IMAGES_IN_FLIGHT = 100


class TargetImage(NamedTuple):
    """An image with the class to explain.

    Attributes:
        key: The key of the sample, which seeds the methods that sample.
        content: The hash of the sample's bytes.
        target: The predicted class.
    """

    key: str
    content: str
    image_CHW: Tensor
    target: int
    sample: Sample | None = None


@dataclass(frozen=True, kw_only=True)
class OrderMeasurement:
    """Runs a method on one image, and measures the AUCs of the target's probability.

    Attributes:
        steps: The numbers of picked players at which a curve is evaluated between its two ends.
            None evaluates every step.
        other_maskings: Further maskings under which the orders are scored.
    """

    method: Method
    steps: tuple[int, ...] | None = None
    other_maskings: tuple[Masking, ...] = ()

    def measure(self, game: Game) -> GameCoroutine:
        """Run the method, and score its orders.

        Returns:
            A row. `orders`, `forwards`, `auc` and each item of `other_aucs` have a value for every
            objective of the method. `total_forwards` counts passes that serve both objectives
            once.
        """
        explanation = yield from self.method.explain(game)
        orders: dict[Objective, list[int]] = {
            objective: result.order for objective, result in explanation.items()
        }
        forwards = {objective: result.evaluations for objective, result in explanation.items()}
        combine_costs = sum if getattr(self.method, "has_separate_orders", False) else max
        row: Row = {
            "orders": orders,
            "forwards": forwards,
            "total_forwards": combine_costs(forwards.values()),
        }
        score = partial(self._score_orders, orders)
        row["auc"] = yield from score(game)
        row["other_aucs"] = []
        for masking in self.other_maskings:
            row["other_aucs"].append((yield VariantGameQuery(score, masking=masking)))
        return row

    def _score_orders(self, orders: Mapping[Objective, list[int]], game: Game) -> GameCoroutine:
        """Return the AUC of each objective's curve, by the trapezoid rule over the pixels."""
        aucs = {}
        for objective, order in orders.items():
            last_step = min(len(order), game.n_players - 1)
            rows = [step - 1 for step in self.steps or range(1, last_step + 1) if step <= last_step]
            picked_CN = build_prefix_coalitions(order, game.n_players)[rows]
            is_insertion = objective == "insertion"
            inner: Outputs = yield Coalitions(picked_CN if is_insertion else ~picked_CN)
            empty, full = game.ends.probability_C.tolist()
            first, last = (empty, full) if is_insertion else (full, empty)
            fraction_C = picked_CN.double() @ game.share_N.double()
            aucs[objective] = compute_auc(
                np.array([0, *fraction_C.tolist(), 1]),
                np.array([first, *inner.probability_C.tolist(), last]),
            )
        return aucs


class RowFile:
    """A file with one line of JSON for each measured row, to which several commands may append."""

    def __init__(self, path: Path):
        self._path = path
        self.rows: dict[str, Row] = {}
        for line in path.read_text(encoding="utf-8").splitlines() if path.exists() else []:
            try:
                self.rows |= json.loads(line)
            except json.JSONDecodeError:
                continue  # An interrupted command has left half a line, so that row is missing.

    def append(self, fingerprint: str, row: Row) -> None:
        """Store a row under the hash of everything that it depends on."""
        self.rows[fingerprint] = row
        self._path.parent.mkdir(parents=True, exist_ok=True)
        with self._path.open("a", encoding="utf-8") as file:
            # The line break comes first, so that half a line cannot spoil the next row.
            file.write("\n" + json.dumps({fingerprint: row}))


@dataclass(frozen=True)
class ListedDonors:
    """The donors of the image with a key, which it draws from a list."""

    donors: Sequence[Donor]
    key: str

    def draw_donors(self, seed: int, count: int, avoided_label: int | None) -> list[Donor]:
        """Return up to `count` random images with another label."""
        order = create_sample_rng(seed, self.key).permutation(len(self.donors))
        return [self.donors[i] for i in order if self.donors[i].label != avoided_label][:count]


@dataclass(frozen=True, kw_only=True)
class Bench:
    """A model with the players and the masking under which the methods run.

    Attributes:
        donors: The images from which the masking `donors` fills.
    """

    model: Model
    players: Players
    masking: Masking
    donors: Sequence[Donor] = ()

    def measure(
        self,
        measurements: Mapping[str, OrderMeasurement],
        options: argparse.Namespace,
        images: Iterable[TargetImage] | None = None,
    ) -> Results:
        """Compute the missing rows, with the progress on stderr.

        By default, the images are those of `options.data` that the model classifies correctly. The
        result lacks an image for a method that has failed on it.
        """
        file = RowFile(options.out / "rows.jsonl")
        if images is None:
            images = draw_correct_images(self.model, options.data)
        planned, tasks = [], []
        for image in islice(images, options.images):
            fingerprints = {
                name: self._compute_fingerprint(image, measurement)
                for name, measurement in measurements.items()
            }
            missing = {
                fingerprint: measurements[name]
                for name, fingerprint in fingerprints.items()
                if fingerprint not in file.rows
            }
            planned.append((image, fingerprints))
            if missing and not options.no_run:
                tasks.append(self._measure_image(image, missing, file))
        in_flight = GPU_IMAGES_IN_FLIGHT if self.model.uses_gpu_batching else 1
        for number, _ in enumerate(Engine(self.model).run(tasks, in_flight=in_flight), start=1):
            print(f"Image {number} of {len(tasks)} is done.", file=sys.stderr)

        results: Results = {name: {} for name in measurements}
        for image, fingerprints in planned:
            for name, fingerprint in fingerprints.items():
                row = file.rows.get(fingerprint, {})
                if "error" in row:
                    print(f"{name} has failed on {image.key}: {row['error']}", file=sys.stderr)
                elif row:
                    results[name][image.content] = row
        return results

    def _compute_fingerprint(self, image: TargetImage, measurement: OrderMeasurement) -> str:
        """Hash everything that a row depends on."""
        model = self.model
        components = describe_component([self.players, self.masking, measurement], model)
        return compute_fingerprint(
            [model.weights_hash, model.preprocessing, image.key, image.content, components]
        )

    def _measure_image(
        self, image: TargetImage, missing: Mapping[str, OrderMeasurement], file: RowFile
    ) -> EngineCoroutine[None]:
        """Run measurements, given by their fingerprints, on one image with one shared cache."""

        def measure_all(game: Game) -> GameCoroutine:
            """Store the row of each measurement."""
            for fingerprint, measurement in missing.items():
                try:
                    row = yield from measurement.measure(game)
                except UsageError:
                    raise
                except ValueError as error:  # For example, a heatmap is not finite on this image.
                    row = {"error": str(error)}
                file.append(fingerprint, row)

        draws = ListedDonors(self.donors, image.key)
        view = View(image.image_CHW, self.model.preprocessing, image.sample, draws=draws)
        session = ImageSession(self.model, view, self.players(view), image.key)
        yield from session.evaluate_full_image(self.masking, image.target)
        game = yield from session.open_game(self.masking)
        cached = CoalitionCache.from_ends(game.n_players, game.ends).serve(measure_all(game))
        yield from session.play(cached, self.masking)


def build_parser(
    description: str | None, *, stores_rows: bool = True, **defaults: Any
) -> argparse.ArgumentParser:
    """Build a parser with the options that the comparisons of methods share.

    `stores_rows` adds the options `--out` and `--no-run`, which `Bench.measure` needs.
    """
    parser = argparse.ArgumentParser(
        description=description, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--data",
        "--shards",
        default="data/demo",
        help="WebDataset tars, or their directory. Images whose label the model does not predict "
        "are skipped. The default is the eight images that `pixel-quorum demo` writes.",
    )
    parser.add_argument("--images", type=int, help="The number of images, drawn at random.")
    parser.add_argument(
        "--model",
        default="resnet18",
        help="A name as for model=, or a JSON file with `_target_` and the model's settings.",
    )
    parser.add_argument("--grid", type=int, default=7, help="The patches along each side.")
    parser.add_argument("--masking", help="A name from conf/masking.")
    parser.add_argument("--methods", nargs="+", help="Measure only these methods.")
    if stores_rows:
        parser.add_argument(
            "--out", type=Path, default=Path("runs/orders"), help="The directory for the results."
        )
        parser.add_argument("--no-run", action="store_true", help="Print only what is stored.")
    parser.set_defaults(**defaults)
    return parser


def read_model_component(name: str) -> Any:
    """Build the model component that the option `--model` selects."""
    if name.endswith(".json"):
        return build_component(json.loads(Path(name).read_text(encoding="utf-8")))
    return build_model_component(name)


def load_bench(options: argparse.Namespace, players: Players, device: str = "cpu") -> Bench:
    """Load the model as a worker does, and choose its masking.

    Without `--masking`, a Vision Transformer gets `token_drop`, and any other model `zero`.
    """
    model = pack_weights(read_model_component(options.model).load(device))
    name = options.masking or ("zero" if model.transformer is None else "token_drop")
    return Bench(model=model, players=players, masking=resolve_component("masking", name))


def draw_correct_images(model: Model, shards: str) -> Iterator[TargetImage]:
    """Yield the images that the model classifies correctly or that have no label.

    Their random order is the same on every call. The program exits if there is no such image.
    """
    data = Shards(name="images", shards=shards)
    has_yielded = False
    for ref in shuffle_samples(data.index()):
        sample, image_CHW = read_image(model, data, ref)
        with torch.inference_mode():
            prediction = int(model.logits(image_CHW[None].to(model.device)).argmax())
        if sample.label in (None, prediction):
            has_yielded = True
            yield TargetImage(ref.key, sample.content, image_CHW, prediction, sample)
    if not has_yielded:
        raise SystemExit(
            f"--data {shards}: The model classifies none of these images correctly. Check that "
            "the labels are the class indices of the model."
        )


def choose_curve_steps(n_players: int) -> tuple[int, ...]:
    """Choose the inner points of a curve, most of them at its start, where it changes fastest.

    The points are numbers of players, which grow like squares.
    """
    fractions = (np.arange(1, N_CURVE_INTERVALS) / N_CURVE_INTERVALS) ** 2
    return tuple(sorted({max(1, round(fraction * n_players)) for fraction in fractions.tolist()}))


def pair_rows(results: Results, name: str, reference: str) -> list[tuple[Row, Row]]:
    """Return the rows of a method and of its reference, on the images that both have."""
    references = results[reference]
    return [(row, references[image]) for image, row in results[name].items() if image in references]


def format_mean(values: Sequence[float], *, signed: bool = False) -> str:
    """Format the mean of AUCs, or of their differences, with its 95% interval.

    `signed` marks differences. A single value has no interval.
    """
    estimate = estimate_mean(np.array(values), within=(-1, 1) if signed else (0, 1))
    style = "+z.3f" if signed else ".3f"
    if len(values) == 1:
        return f"{estimate.mean:{style}}"
    return f"{estimate.mean:{style}} [{estimate.low:{style}}, {estimate.high:{style}}]"
