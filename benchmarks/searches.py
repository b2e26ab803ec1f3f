"""Compare the AUCs and the cost of all searches on the same images.

By default, the benchmark uses SLICO superpixels, ResNet-18, black masking and SMDL's score. It
prints a table of means, with bootstrap intervals for the paired differences from greedy search, and
writes the table next to the rows. The searches share a cache for each image, so a coalition is
evaluated only once. Results are stored in --out, so a longer run continues where a shorter run
ended. The table covers the images that all searches have finished.

    python -m benchmarks.searches --shards 'data/imagenet-*.tar' --images 100 --score sides
    python -m benchmarks.searches   # The eight demo images.
    python -m benchmarks.searches --model vit.json --grid 7 --masking token_drop --score sides

--model is a JSON file as in `benchmarks.screened`. --grid selects patches instead of superpixels.
--methods takes keys of SEARCHES in this file, and must include "greedy".
"""

import argparse
import json
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from benchmarks.screened import Results, build_search_parser, read_model_component
from pipeline.api.presets import build_preset
from pipeline.data.images import decode_image
from pipeline.data.shards import Shards
from pipeline.engine import Engine, Task
from pipeline.game import OBJECTIVES, Game, GameCoroutine
from pipeline.game.cache import cache_coalitions
from pipeline.game.session import EngineCoroutine, ImageSession
from pipeline.masking import Masking
from pipeline.methods import Method
from pipeline.methods.subset import Subset
from pipeline.metrics.regions import Regions
from pipeline.models import Model
from pipeline.players import Players, View
from pipeline.players.patch_grid import PatchGrid
from pipeline.players.slico import Slico
from pipeline.scores.submodular import Submodular
from pipeline.scores.target import Target
from pipeline.searches.backward import Backward
from pipeline.searches.beam import Beam
from pipeline.searches.bidirectional import Bidirectional
from pipeline.searches.core import Core
from pipeline.searches.greedy import Greedy
from pipeline.searches.joint import Joint
from pipeline.searches.phase_window import PhaseWindow
from pipeline.searches.probes.stale import Stale
from pipeline.searches.screened import Screened
from pipeline.searches.stale_scope import StaleScope
from pipeline.searches.windowed import Windowed
from pipeline.statistics import compute_bootstrap_intervals

SEARCHES = {
    "greedy": Greedy(),
    "core": Core(),
    "bidirectional": Bidirectional(),
    "stale_scope": StaleScope(),
    "eagle": build_preset("methods", "smdl_eagle").search,
    "phase_window": PhaseWindow(),
    "phasewin": build_preset("methods", "smdl_phasewin").search,
    "windowed 14": Windowed(window=14),
    "joint r=2, a quarter": Joint(share=0.25),
    "joint r=2": Joint(),
    "beam 2": Beam(width=2),
    "beam 4": Beam(width=4),
    "backward": Backward(),
    "screened": Screened(probe=Stale(first=2), verify=1),
    "screened 1": Screened(probe=Stale(), verify=1, most=4),
}
SCORES = {
    "moxi": Target(),
    "smdl": Submodular(),
    # This score has the term weights of the preset `smdl` instead of the class's defaults.
    "smdl_superpixels": build_preset("methods", "smdl").score,
    # This score rewards both insertion and deletion: it is the value with only the picked players
    # visible, plus 1 minus the value with only them hidden.
    "sides": build_preset("methods", "smdl_vps").score,
}
COLUMNS = ("insertion", "deletion", "forwards")


def load_model(path: str | None, input_side: int | None) -> Model:
    """Load the model that the options select.

    Args:
        path: The value of `--model`.
        input_side: The height and width of the input, or None for the model's own size.

    Returns:
        The model on the CPU.
    """
    component = read_model_component(path)
    if input_side is not None:
        overrides = {"input_size": [3, input_side, input_side]}
        component = replace(component, preprocessing=dict(component.preprocessing) | overrides)
    return component.load()


def search_image(
    model: Model,
    image_CHW: Tensor,
    key: str,
    players: Players,
    masking: Masking,
    methods: Mapping[str, Method],
) -> EngineCoroutine[tuple[str, dict[str, Any]]]:
    """Run several methods on one image, with one cache of coalitions for all of them.

    Args:
        model: The model, whose prediction is explained.
        image_CHW: The normalised image.
        key: The identifier of the image.
        players: The way to divide the image.
        masking: The masking of the hidden players.
        methods: The methods, by name.

    Yields:
        Engine requests.

    Returns:
        The key, and for each method a dictionary with the values of `COLUMNS`.
    """
    view = View(image_CHW, model.preprocessing)
    session = ImageSession(model, view, players(view), key)
    yield from session.evaluate_full_image(masking, None)
    game = yield from session.open_game(masking)
    coroutine = cache_coalitions(_run_and_score_methods(methods, game), game.n_players, game.ends)
    rows, _ = yield from session.play(coroutine, masking)
    return key, rows


def format_table(results: Results, title: str) -> str:
    """Format the mean AUCs and forward passes of each search.

    Args:
        results: The stored rows of the searches to show, including `greedy`.
        title: The name of the run.

    Returns:
        A text table over the images that all these searches have finished.
    """
    keys = sorted(set.intersection(*(set(rows) for rows in results.values())))
    values = {
        name: {column: np.array([rows[key][column] for key in keys]) for column in COLUMNS}
        for name, rows in results.items()
    }
    lines = [
        f"{title}, {len(keys)} images. Differences from greedy search have 95% intervals.",
        f"{'search':24}{'insertion':>10}{'':24}{'deletion':>10}{'':24}{'forwards':>9}",
    ]
    for name, columns in values.items():
        line = f"{name:24}"
        for objective in OBJECTIVES:
            difference_n = columns[objective] - values["greedy"][objective]
            difference_text = "" if name == "greedy" else _format_mean_with_interval(difference_n)
            line += f"{columns[objective].mean():>10.4f} {difference_text:23}"
        marker = " *" if _is_pareto_optimal(name, values) else ""
        lines.append(f"{line}{columns['forwards'].mean():>9,.0f}{marker}")
    lines.append("* No other search reaches this insertion AUC with as few forward passes.")
    return "\n".join(lines)


def _run_and_score_methods(methods: Mapping[str, Method], game: Game) -> GameCoroutine:
    """Return a row for each method with both AUCs, even if the method optimises only one."""
    rows = {}
    for name, method in methods.items():
        explanation = yield from method.explain(game)
        first = next(iter(explanation.values()))
        row: dict[str, float] = {"forwards": first.evaluations, "players": game.n_players}
        for objective in OBJECTIVES:
            # The outputs along a search belong to its own objective, so the other cannot use them.
            attribution = explanation.get(objective) or replace(first, path=None)
            columns = yield from Regions().judge(attribution, objective, game)
            row[objective] = columns["auc_probability"]
        rows[name] = row
    return rows


def _format_mean_with_interval(difference_n: np.ndarray) -> str:
    """Format the mean of paired differences with its 95% bootstrap interval."""
    (low,), (high,) = compute_bootstrap_intervals(
        difference_n[:, None], resamples=2000, seed=0, confidence=0.95
    )
    return f"{difference_n.mean():+.4f} [{low:+.4f}, {high:+.4f}]"


def _is_pareto_optimal(name: str, values: Mapping[str, Mapping[str, np.ndarray]]) -> bool:
    """Return whether no other search is at least as good at insertion and at least as cheap."""
    auc = values[name]["insertion"].mean()
    forwards = values[name]["forwards"].mean()
    return not any(
        columns["insertion"].mean() >= auc and columns["forwards"].mean() <= forwards
        for other_name, columns in values.items()
        if other_name != name
    )


def _create_missing_tasks(
    model: Model, results: Results, options: argparse.Namespace
) -> Iterator[Task]:
    """Yield a task for each selected image that lacks the result of a selected search."""
    players = PatchGrid(grid=options.grid) if options.grid else Slico(region_size=options.region)
    masking = build_preset("masking", options.masking)
    score = SCORES[options.score]
    data = Shards(name="images", shards=options.shards)
    refs = list(data.index())
    random_order = np.random.default_rng(0).permutation(len(refs))
    for index in random_order[options.skip :][: options.images]:
        ref = refs[index]
        key = f"{ref.shard}/{ref.key}"
        missing = [name for name in options.methods if key not in results.get(name, {})]
        if missing:
            methods = {name: Subset(score=score, search=SEARCHES[name]) for name in missing}
            image_CHW = model.transform(decode_image(data.read(ref).encoded))
            yield search_image(model, image_CHW, key, players, masking, methods)


def _parse_options() -> argparse.Namespace:
    """Parse the command line."""
    parser = build_search_parser(
        __doc__, images=50, masking="black", grid=None, methods=list(SEARCHES)
    )
    parser.add_argument("--skip", type=int, default=0, help="Skip the first images of the draw.")
    parser.add_argument(
        "--score", choices=list(SCORES), default="smdl", help="The score to maximise."
    )
    parser.add_argument("--out", default="runs/searches", help="The directory for the results.")
    parser.add_argument("--size", type=int, help="The height and width of the input in pixels.")
    parser.add_argument(
        "--region", type=int, default=30, help="The side of a superpixel in pixels."
    )
    parser.add_argument("--threads", type=int, default=2, help="The threads for PyTorch.")
    parser.add_argument("--in-flight", type=int, default=2, help="The images searched at once.")
    return parser.parse_args()


def main() -> None:
    """Run the missing searches, and print and save the table."""
    options = _parse_options()
    torch.set_num_threads(options.threads)
    out = Path(options.out)
    out.mkdir(parents=True, exist_ok=True)
    model = load_model(options.model, options.size)
    title = f"{options.score}-{model.input_hw[0]}-{options.grid or options.region}"
    if options.model:
        title += f"-{Path(options.model).stem}"
    path = out / f"{title}.json"
    results: Results = json.loads(path.read_text()) if path.exists() else {}
    tasks = _create_missing_tasks(model, results, options)
    for key, rows in Engine(model).run(tasks, in_flight=options.in_flight):
        for name, row in rows.items():
            results.setdefault(name, {})[key] = row
        # The file is replaced atomically, so that an interruption cannot destroy earlier results.
        temporary_path = path.with_suffix(".part")
        temporary_path.write_text(json.dumps(results))
        temporary_path.replace(path)
        print(key, *(f"{name} {row['forwards']}" for name, row in rows.items()), flush=True)
    table = format_table({name: results[name] for name in options.methods}, title)
    print(table)
    (out / f"{title}.txt").write_text(table + "\n")


if __name__ == "__main__":
    main()
