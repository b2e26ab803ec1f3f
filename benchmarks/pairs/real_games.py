"""Check the values, the pairs and the orders of `banzhaf_pairs` on the games of a real model."""

import argparse
import json
from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

import numpy as np
import torch
from scipy.spatial.distance import squareform
from scipy.special import ndtri

from benchmarks.attribution.orders import (
    Bench,
    OrderMeasurement,
    choose_curve_steps,
    draw_correct_images,
    format_mean,
    read_model_component,
)
from benchmarks.pairs.recording import OTHER_MASKING, record_games
from pixel_quorum.analysis.report.tables import Table
from pixel_quorum.api import to_shapiq, value_function
from pixel_quorum.api.presets import resolve_component
from pixel_quorum.attribution.methods import Attribution, Method, play
from pixel_quorum.attribution.methods.banzhaf_pairs import BanzhafPairs
from pixel_quorum.attribution.methods.base import MethodCoroutine
from pixel_quorum.attribution.methods.lime import Lime
from pixel_quorum.attribution.methods.pairs.details import PairDetails
from pixel_quorum.inference.game import OBJECTIVES, Game

BUDGETS = (512, 1024, 2048)
HOLDING_LEVEL = 0.01
"""A pair holds if fresh coalitions give it the same sign at this one-sided level."""
Recording = Mapping[str, np.ndarray]


def replay(method: Method, game: Recording) -> Mapping[str, Attribution]:
    """Run a method on recorded values. A coalition that was not recorded raises KeyError."""
    n_players = game["coalitions"].shape[1]
    coalitions = [np.zeros(n_players, bool), np.ones(n_players, bool), *game["coalitions"]]
    values = dict(zip(map(bytes, coalitions), [*game["ends"], *game["values"]], strict=True))

    def look_up(visible_CN: torch.Tensor) -> np.ndarray:
        return np.array([values[bytes(visible_N)] for visible_N in visible_CN.numpy()])

    return play(method, look_up, n_players, key=str(game["key"]))


@dataclass(frozen=True)
class Replayed:
    """A method that reads the recordings instead of running the model. `paths` is by key."""

    method: Method
    paths: Mapping[str, str]

    def explain(self, game: Game) -> MethodCoroutine:
        """Return the method's orders without a query."""
        yield from ()
        return replay(self.method, np.load(self.paths[game.key]))


def compare_exact_values(bench: Bench, options: argparse.Namespace) -> Table:
    """Compare the results for all coalitions of 3 x 4 patches with shapiq's exact values."""
    from shapiq import ExactComputer

    height, width = bench.model.input_hw
    regions_HW = torch.arange(height)[:, None] * 3 // height * 4 + torch.arange(width) * 4 // width
    bit_N = 2 ** np.arange(12)
    model, rows = read_model_component(options.model).load(precision=options.precision), []
    for image in islice(draw_correct_images(bench.model, options.data), options.images):
        value = value_function(model, image.image_CHW, players=lambda _: regions_HW)
        value_C = value(np.arange(2**12)[:, None] & bit_N)

        def look_up(visible_CN: np.ndarray, value_C: np.ndarray = value_C) -> np.ndarray:
            return value_C[np.asarray(visible_CN) @ bit_N]

        result = play(BanzhafPairs(forwards=2**12), look_up, 12)["insertion"]
        computer = ExactComputer(n_players=12, game=look_up)
        for index in ("BII", "FBII"):
            ours, theirs = to_shapiq(result, index=index).dict_values, computer(index, order=2)
            difference = max(abs(ours[group] - theirs[group]) for group in ours if group)
            rows.append([image.key, index, f"{difference:.1e}"])
    return Table(["image", "index", "largest difference"], rows)


def compare_fits(bench: Bench, options: argparse.Namespace) -> Table:
    """Tabulate each estimator's R² on fresh coalitions, and count the pairs that hold there."""
    fits: dict[tuple[str, int], dict[Path, float]] = defaultdict(dict)
    counts = Counter[str]()
    for path in record_games(bench, options):
        game = dict(np.load(path))
        for budget in BUDGETS:
            result = replay(BanzhafPairs(forwards=budget), game)["insertion"]
            fits["banzhaf_pairs", budget][path] = _measure_fit(result, game)
        details = PairDetails.parse(result.details)
        fits["its stored share of singles", budget][path] = details.singles_share
        fits["its stored shares together", budget][path] = 1 - details.shares["unexplained_share"]
        counts.update(_count_holding_pairs(details, game))
        if (rivals_path := path.with_suffix(".json")).exists():
            for name, fit_by_budget in json.loads(rivals_path.read_bytes()).items():
                for rival_budget, fit in fit_by_budget.items():
                    fits[name, int(rival_budget)][path] = fit
    rows = []
    for (name, budget), fit_by_game in fits.items():
        row = [name, str(budget), str(len(fit_by_game)), f"{np.mean([*fit_by_game.values()]):.3f}"]
        for our_budget in (budget, budget // 2):
            ours = fits.get(("banzhaf_pairs", our_budget), {})
            leads = [ours[path] - fit for path, fit in fit_by_game.items() if path in ours]
            row.append(format_mean(leads, signed=True) if leads else "")
        rows.append(row)
    heads = ["estimator", "passes", "images", "R²", "our lead", "with half of the passes"]
    return Table(heads, rows, ", ".join(f"{name}: {count}" for name, count in counts.items()))


def _measure_fit(result: Attribution, game: Recording) -> float:
    """Return the R² on fresh coalitions, without the constant as in rivals.py."""
    centred_CN = game["fresh_coalitions"] - 0.5
    pairs_C = (centred_CN @ squareform(result.pairs.numpy()) * centred_CN).sum(1) / 2
    residual_C = game["fresh_values"] - centred_CN @ result.scores_N.numpy() - pairs_C
    return 1 - residual_C.var() / game["fresh_values"].var()


def _count_holding_pairs(details: PairDetails, game: Recording) -> dict[str, int]:
    """Test the confirmed pairs by ordinary least squares, which shares no code with the method."""
    pairs = details.confirmed_pairs
    sign_CN = 2.0 * game["fresh_coalitions"] - 1
    products = [
        np.sign(pair.interaction) * sign_CN[:, pair.first] * sign_CN[:, pair.second]
        for pair in pairs
    ]
    design_CK = np.column_stack([*products, sign_CN, np.ones(len(sign_CN))])
    inverse_K = np.linalg.inv(design_CK.T @ design_CK).diagonal()
    counts = {"images with a pair": int(bool(pairs)), "confirmed pairs": len(pairs)}
    for masking, column in {"own": "fresh_values", OTHER_MASKING: "other_values"}.items():
        coefficient_K, (squares,), rank, _ = np.linalg.lstsq(design_CK, game[column])
        t_P = (coefficient_K / np.sqrt(inverse_K * squares / (len(sign_CN) - rank)))[: len(pairs)]
        counts[f"hold ({masking})"] = int((t_P > ndtri(1 - HOLDING_LEVEL)).sum())
        counts[f"same sign ({masking})"] = int((t_P > 0).sum())
    return counts


def compare_orders(bench: Bench, options: argparse.Namespace) -> Table:
    """Tabulate the AUCs. `lime` and `banzhaf_pairs` read the same recorded coalitions."""
    paths = {str(np.load(path)["key"]): str(path) for path in record_games(bench, options)}
    methods = {
        "banzhaf_pairs": Replayed(BanzhafPairs(), paths),
        "lime": Replayed(Lime(forwards=BanzhafPairs().forwards), paths),
        "moxi_fast": resolve_component("methods", "moxi_fast"),
    }
    steps = choose_curve_steps(options.grid**2)
    measurements = {name: OrderMeasurement(method=methods[name], steps=steps) for name in methods}
    lines = [
        [
            name,
            str(len(rows)),
            f"{np.mean([row['forwards']['insertion'] for row in rows.values()]):,.0f}",
            *(format_mean([row["auc"][goal] for row in rows.values()]) for goal in OBJECTIVES),
        ]
        for name, rows in bench.measure(measurements, options).items()
    ]
    return Table(["method", "images", "passes for insertion", *OBJECTIVES], lines)
