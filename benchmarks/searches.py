"""Every search side by side: areas under the curves and what they cost, on the same photographs.

SLICO superpixels, ResNet-18, hidden pixels black; MoXI's score or SMDL's. Prints a table
(means, bootstrap intervals of paired differences from greedy search) and writes it beside the rows.
What a search has asked of a photograph costs the next ones nothing. What is in `out` already is not
computed again, so that a longer run goes on where a shorter one ended; the table has the
photographs that all searches have done.

    python -m benchmarks.searches --shards 'data/imagenet-*.tar' --images 100 --score sides
    python -m benchmarks.searches   # the demo's eight photographs
    python -m benchmarks.searches --model vit.json --grid 7 --masking token_drop --score sides

`--model`: a JSON file as `benchmarks.screened` takes it. `--grid`: patches a side, in place of
superpixels. `--methods`: some of SEARCHES, "greedy" among them.
"""

import json
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import torch

from benchmarks.screened import asked, network
from pipeline.api.presets import build_preset
from pipeline.data.images import decode_image
from pipeline.data.shards import Shards
from pipeline.engine import Engine
from pipeline.game import OBJECTIVES, Game, GameCoroutine
from pipeline.game.cache import cache_coalitions
from pipeline.game.session import EngineCoroutine, ImageSession
from pipeline.masking import Masking
from pipeline.methods import Method
from pipeline.methods.subset import Subset
from pipeline.metrics.regions import Regions
from pipeline.models import Model
from pipeline.players import View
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
    "smdl_superpixels": build_preset("methods", "smdl").score,  # the weights of that preset
    "sides": build_preset("methods", "smdl_vps").score,  # v(S) + 1 - v(N - S)
}
COLUMNS = ("insertion", "deletion", "forwards")


def main() -> None:
    parser = asked(__doc__, images=50, masking="black", grid=None, methods=list(SEARCHES))
    parser.add_argument("--skip", type=int, default=0, help="photographs of the random order")
    parser.add_argument("--score", choices=list(SCORES), default="smdl")
    parser.add_argument("--out", default="runs/searches")
    parser.add_argument("--size", type=int, help="of the model's input, pixels")
    parser.add_argument("--region", type=int, default=30, help="superpixels' side, pixels")
    parser.add_argument("--threads", type=int, default=2)
    parser.add_argument("--in-flight", type=int, default=2)
    options = parser.parse_args()
    torch.set_num_threads(options.threads)
    out = Path(options.out)
    out.mkdir(parents=True, exist_ok=True)
    model = loaded(options.model, options.size)
    cut = PatchGrid(grid=options.grid) if options.grid else Slico(region_size=options.region)
    parts = [options.score, model.input_hw[0], options.grid or options.region]
    title = "-".join(map(str, [*parts, *([Path(options.model).stem] if options.model else [])]))
    kept = out / f"{title}.json"
    rows = json.loads(kept.read_text()) if kept.exists() else {}
    data = Shards(name="images", shards=options.shards)
    every = list(data.index())
    drawn = np.random.default_rng(0).permutation(len(every))[options.skip :][: options.images]
    masking = build_preset("masking", options.masking)
    score = SCORES[options.score]

    def tasks():
        for place in drawn:
            ref = every[place]
            key = f"{ref.shard}/{ref.key}"
            left = [name for name in options.methods if key not in rows.get(name, {})]
            if left:
                methods = {name: Subset(score=score, search=SEARCHES[name]) for name in left}
                image_CHW = model.transform(decode_image(data.read(ref).encoded))
                yield explained(model, image_CHW, key, cut, masking, methods)

    engine = Engine(model)
    for key, found in engine.run(tasks(), in_flight=options.in_flight):
        for name, row in found.items():
            rows.setdefault(name, {})[key] = row
        whole = kept.with_suffix(".part")
        whole.write_text(json.dumps(rows))
        whole.replace(kept)
        print(key, *(f"{name} {row['forwards']}" for name, row in found.items()), flush=True)
    table({name: rows[name] for name in options.methods}, out, title)


def loaded(path: str | None, size: int | None) -> Model:
    """The network, its input of another size where one is given."""
    node = network(path)
    if size is not None:
        changed = {"input_size": [3, size, size]}
        node = replace(node, preprocessing=dict(node.preprocessing) | changed)
    return node.load()


def explained(
    model: Model,
    image_CHW: Any,
    key: str,
    cut: Any,
    masking: Masking,
    methods: Mapping[str, Method],
) -> EngineCoroutine[tuple[str, dict[str, Any]]]:
    """An image's place, and the numbers of COLUMNS of each method."""
    view = View(image_CHW, model.preprocessing)
    session = ImageSession(model, view, cut(view), key)
    yield from session.evaluate_full_image(masking, None)
    game = yield from session.open_game(masking)
    asking = cache_coalitions(rows_of(methods, game), game.n_players, game.ends)
    found, _ = yield from session.play(asking, masking)
    return key, found


def rows_of(methods: Mapping[str, Method], game: Game) -> GameCoroutine:
    """Coroutine: a row a method, judged on both sides even where its score sees one."""
    rows = {}
    for name, method in methods.items():
        found = yield from method.explain(game)
        first = next(iter(found.values()))
        row = {"forwards": first.evaluations, "players": game.n_players}
        for objective in OBJECTIVES:
            along = found.get(objective) or replace(first, path=None)
            judged = yield from Regions().judge(along, objective, game)
            row[objective] = judged["auc_probability"]
        rows[name] = row
    return rows


def table(rows: dict, out: Path, title: str) -> None:
    keys = sorted(set.intersection(*(set(found) for found in rows.values())))
    values = {
        name: np.array([[found[key][c] for c in COLUMNS] for key in keys])
        for name, found in rows.items()
    }
    lines = [
        f"{title}, {len(keys)} images; differences from greedy search with 95 % intervals",
        f"{'search':24}{'insertion':>10}{'':24}{'deletion':>10}{'':24}{'forwards':>9}",
    ]
    for name, found_nC in values.items():
        mean_C = found_nC.mean(0)
        line = f"{name:24}"
        for column in (0, 1):
            difference_n1 = found_nC[:, column : column + 1] - values["greedy"][:, column, None]
            (low,), (high,) = compute_bootstrap_intervals(
                difference_n1, resamples=2000, seed=0, confidence=0.95
            )
            said = f"{difference_n1.mean():+.4f} [{low:+.4f}, {high:+.4f}]"
            line += f"{mean_C[column]:>10.4f} {said if name != 'greedy' else '':23}"
        lines.append(f"{line}{mean_C[2]:>9,.0f}{_front(name, values)}")
    text = "\n".join(lines) + "\n* nothing is better for less (insertion)"
    print(text)
    (out / f"{title}.txt").write_text(text + "\n")


def _front(name: str, values: dict) -> str:
    """A star where no other search is at least as good for less."""
    area, price = values[name].mean(0)[[0, 2]]
    others = [found.mean(0)[[0, 2]] for other, found in values.items() if other != name]
    return "" if any(a >= area and p <= price for a, p in others) else " *"


if __name__ == "__main__":
    main()
