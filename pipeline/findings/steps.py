"""From orders to findings: evidence, trials of groups, the images of what has passed, and cures.

Each step is a run of its own, whose rows stay. What workers need to know lies in files that are
named by their content, so rows of other groups are never taken for these.
"""

import hashlib
import json
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.data import build_dataset
from pipeline.data.selection import format_key_list
from pipeline.findings import verdicts
from pipeline.findings.groups import MIN_GROUP_SIZE, find_candidate_groups, is_misclassified
from pipeline.findings.rows import (
    MANIFEST_PATH,
    ROWS_VERSION,
    STEP_DESCRIPTIONS,
    ImageRecord,
    encode_cells,
)
from pipeline.statistics.bootstrap import hash_unit
from pipeline.storage import RunDir, rewrite

MAX_TEST_IMAGES = 120
"""Of as many classes as there are, which cues are tried on."""
CURED = 8
"""Mistakes of each finding for which a cure is searched."""


def run_steps(
    run: RunDir,
    asked: Mapping[str, Any],
    settings: Mapping[str, Any],
    complete: Callable[[Mapping[str, Any], str], str],
) -> None:
    """All steps, of the run that was `asked` for, by the job's `settings`. `complete` says what
    a step is for, has its rows computed and returns their address."""

    def among(places: Iterable[Sequence[Any]], **step: Any) -> str:
        chosen: dict[str, Any] = dict.fromkeys(("limit", "per_class", "seed", "slice"))
        chosen["keys"] = run.location(_listed(run, places))
        (name,) = step
        return complete(
            {**asked, **step, "dataset": asked["dataset"] | chosen}, STEP_DESCRIPTIONS[name]
        )

    def described(some: Sequence[Mapping[str, Any]]) -> str:
        images = _listed(run, [*others, *(image for one in some for image in one["tried"])])
        some = [{**one, "members": None} for one in some]
        return _kept(run, json.dumps({"groups": some, "others": others, "images": images}), "json")

    noted: dict[str, Any] = {
        "version": ROWS_VERSION,
        "evidence": complete(asked, STEP_DESCRIPTIONS["evidence"]),
    }
    noted["gone"] = _gone(run, asked)
    rows = read_step_rows(run, noted, "evidence").sort_by(
        [("shard", "ascending"), ("key", "ascending")]
    )
    images = _noted(rows)
    others = _select_test_images(images)
    every, most = _groups(rows, images, others, settings["images"]), settings["groups"]
    noted |= {"groups": every[:most], "untried": len(every[most:])}
    noted["classes"] = len(pc.unique(rows["prediction"]))
    if noted["groups"]:
        first = (one["tried"][0] for one in noted["groups"])
        noted["trials"] = among(first, trials=described(noted["groups"]))
    trials = read_step_rows(run, noted, "trials")
    if passed := verdicts.select_significant_cues(
        noted["groups"], trials, noted["classes"], settings["confidence"]
    ):
        predicted = {one.group["predicted"] for one in passed}
        file = described([{**one.group, "cue": one.cue_kind} for one in passed])
        noted["census"] = among((one for one in images if one.prediction in predicted), census=file)
        findings = verdicts.attach_images(
            passed, *(read_step_rows(run, noted, s) for s in ("census", "cures"))
        )
        if wrong := [image for one in findings for image in one.misclassified_images[:CURED]]:
            noted["cures"] = among(((one["shard"], one["key"]) for one in wrong), cures=True)
    run.write(run.path(MANIFEST_PATH), json.dumps(noted).encode())
    _drop_earlier(run, asked, noted)


def read_step_rows(run: RunDir, noted: Mapping[str, Any], step: str) -> pa.Table:
    """Good rows of a step, by the address that is noted; none where it was not taken."""
    if step not in noted:
        return run.kind.schema.empty_table()
    rows = run.read(fingerprint=noted[step], status="ok")
    if gone := noted.get("gone"):
        return rows.filter(pc.invert(pc.is_in(_places(rows), pa.array(gone))))
    return rows


def _places(rows: pa.Table) -> pa.ChunkedArray:
    return pc.binary_join_element_wise(rows["shard"], rows["key"], "\t")


def _gone(run: RunDir, asked: Mapping[str, Any]) -> list[str]:
    """Images that have rows and are asked for no longer."""
    chosen = {f"{ref.shard}\t{ref.key}" for ref in build_dataset(asked).index()}
    return sorted(set(_places(run.read(["shard", "key"])).to_pylist()) - chosen)


def _drop_earlier(run: RunDir, asked: Mapping[str, Any], noted: Mapping[str, Any]) -> None:
    """Rows about groups that these have replaced."""
    earlier = {
        address
        for made in run.read_all_metadata()
        if {"trials", "census"} & made["config"].keys()
        and all(made["config"][name] == asked[name] for name in ("model", "methods"))
        for address in made["fingerprints"].values()
    } - {noted.get(step) for step in STEP_DESCRIPTIONS}
    if earlier:
        rewrite.discard_rows(run, lambda rows: np.isin(rows["fingerprint"].to_pylist(), [*earlier]))


def _noted(rows: pa.Table) -> list[ImageRecord]:
    columns = (rows[name].to_pylist() for name in ImageRecord._fields[:-1])
    cells = map(encode_cells, rows["cells"].to_numpy())
    return [ImageRecord(*one) for one in zip(*columns, cells, strict=True)]


def _groups(
    rows: pa.Table, images: Sequence[ImageRecord], others: Sequence[ImageRecord], tried: int
) -> list[dict[str, Any]]:
    """What workers and the report need to know of groups, the largest first; so many images of each
    are `tried`, the first of which no other group has as its first."""
    predicted_n = np.asarray(rows["prediction"])
    of_images, of_mistakes = Counter(predicted_n), Counter(predicted_n[is_misclassified(rows)])
    noted, taken, names = list[dict[str, Any]](), set[ImageRecord](), Counter[str]()
    for members in sorted(
        find_candidate_groups(rows), key=len
    ):  # the smallest have least to choose from
        mine = sorted((images[i] for i in members), key=lambda one: hash_unit(one.shard, one.key))
        first = next(one for one in mine if one not in taken)
        if sum(one.prediction != first.prediction for one in others) < MIN_GROUP_SIZE:
            continue
        taken.add(first)
        name = f"{first.prediction}/{first.key}"
        names[name] += 1  # shards may have the same keys
        group = {
            "name": name if names[name] == 1 else f"{name} ({names[name]})",
            "predicted": first.prediction,
            "of_images": of_images[first.prediction],
            "of_mistakes": of_mistakes[first.prediction],
            "members": members,
            "tried": [first, *(one for one in mine if one != first)][:tried],
        }
        noted.append(group)
    return noted[::-1]


def _select_test_images(images: Sequence[ImageRecord]) -> list[ImageRecord]:
    """Photographs of each class in turn, until there are enough."""
    turns, ranked = Counter[int](), list[tuple[int, ImageRecord]]()
    for one in sorted(images, key=lambda one: hash_unit(one.shard, one.key, one.prediction)):
        turns[one.prediction] += 1
        ranked.append((turns[one.prediction], one))
    return [one for _, one in sorted(ranked, key=lambda pair: pair[0])[:MAX_TEST_IMAGES]]


def _listed(run: RunDir, images: Iterable[Sequence[Any]]) -> str:
    return _kept(run, format_key_list(sorted({(shard, key) for shard, key, *_ in images})), "txt")


def _kept(run: RunDir, text: str, extension: str) -> str:
    """The name of a file of the run directory that holds it."""
    name = f"findings/{hashlib.sha256(text.encode()).hexdigest()[:16]}.{extension}"
    if not run.fs.exists(run.path(name)):
        run.write(run.path(name), text.encode())
    return name
