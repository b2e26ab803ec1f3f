"""Compute the rows of one synthetic image in this process, without Ray and without files."""

from dataclasses import replace
from types import SimpleNamespace

import numpy as np
from PIL import Image

from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.curves.dry_run import run_dry_run
from pixel_quorum.curves.scoring import ScoredMethod, Scoring
from pixel_quorum.curves.work import CurvesWork
from pixel_quorum.data import Sample
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from tests.support.files import encode
from tests.support.games import build_moxi

SEARCHES = {"moxi_insertion": build_moxi("insertion"), "moxi_deletion": build_moxi("deletion")}
CONTROL = {"random": Random()}


def make_image_sample(label: int | None = 3, key: str = "k") -> Sample:
    """Return a sample with a smooth random image, which is the same in every call."""
    pixels_HWC = np.random.default_rng(0).integers(0, 256, (10, 10, 3), dtype=np.uint8)
    image = Image.fromarray(pixels_HWC).resize((160, 160), Image.Resampling.BICUBIC)
    return Sample(shard="s", key=key, encoded=encode(image, "PNG"), label=label)


def assemble_work(*, metric, curve_masking, methods, **fields) -> CurvesWork:
    """Build a `CurvesWork` that has one result for each method."""
    shared = {name: fields[name] for name in ("model", "players", "masking")}
    scoring = Scoring(**shared, metric=metric, curve_masking=curve_masking, methods=methods)
    scoring = replace(scoring, draws=fields.get("draws", {}))
    results = {name: ScoredMethod(name, scoring) for name in methods}
    fields.setdefault("fingerprints", {name: name for name in methods})
    fields.setdefault("order_fingerprints", fields["fingerprints"])
    return CurvesWork(methods=methods, results=results, **fields)


def build_curves_work(model, **changes) -> CurvesWork:
    """Build a `CurvesWork` with any fields changed. Its dataset takes samples as references."""
    settings = {
        "players": PatchGrid(grid=2),
        "masking": Zero(),
        "curve_masking": Zero(),
        "metric": Regions(),
        "methods": SEARCHES | CONTROL,
    } | changes
    data = SimpleNamespace(name="toy", exif=False, read=lambda sample, *_: sample)
    data.class_outputs, data.counts_labels_from_one = None, False
    return assemble_work(data=data, model=model, **settings)


def compute_image_rows(work: CurvesWork, sample: Sample, known=None) -> tuple[dict, int]:
    """Return one image's rows by (method, objective), and the number of forward passes used."""
    known = known or {}
    engine = Engine(work.model)
    image = work.prepare_image(sample, work.expected_rows, known)  # type: ignore[arg-type]
    (rows,) = engine.run([work.compute_rows(image, work.expected_rows, known)], in_flight=1)
    return {(row["method"], row["objective"]): row for row in rows}, engine.counters.forwards


def try_components(model, regions_HW, *, masking, methods, metric, target) -> None:
    """Run the dry run with which a command begins, for one metric."""
    shared = {"model": model, "players": None, "masking": masking, "curve_masking": masking}
    scorings = [Scoring(**shared, metric=metric, methods=methods)]
    run_dry_run(
        model, regions_HW, masking=masking, methods=methods, scorings=scorings, target=target
    )
