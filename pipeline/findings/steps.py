"""Run the four steps in turn: evidence, trials, census and cures.

Each step is a run of its own, whose rows are kept. The input of a step is written to files that are
named by a hash of their content. That name enters the step's fingerprint, so rows about other
groups are never mistaken for rows about the current groups.
"""

import hashlib
import json
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ..data import build_dataset
from ..data.key_lists import format_key_list
from ..statistics.bootstrap import hash_unit
from ..storage import RunDir, rewrite
from . import verdicts
from .groups import MIN_GROUP_SIZE, find_candidate_groups, is_misclassified
from .rows import (
    MANIFEST_PATH,
    ROWS_VERSION,
    STEP_DESCRIPTIONS,
    Group,
    ImageRecord,
    encode_cells,
)

MAX_TEST_IMAGES = 120
"""The size of the pool of test images, which is drawn from as many classes as possible."""
MAX_CURES_PER_FINDING = 8
"""The number of a finding's misclassified images for which a cure is searched."""

ComputeRows = Callable[[Mapping[str, Any], str], str]
"""A function that takes a step's settings and description, computes all of its rows, and returns
their fingerprint."""


def run_steps(
    run: RunDir,
    evaluation: Mapping[str, Any],
    compute_rows: ComputeRows,
    *,
    images_per_group: int,
    max_groups: int,
    confidence: float,
) -> None:
    """Compute the missing rows of all steps, and write the manifest that `load_findings` reads.

    A step is skipped if the step before it leaves nothing to do. Finally, the rows of trials that
    the new trials replace are deleted.

    Args:
        run: The run directory, opened for rows of the kind `EVIDENCE`.
        evaluation: The settings of the evaluation whose orders are used, with one method and with
            `boxes`. The workers build their components from them.
        compute_rows: The function that has the workers compute the rows of one step.
        images_per_group: The largest number of a group's images that cues are fitted to.
        max_groups: The largest number of groups to try. Large groups are tried first.
        confidence: The confidence level of the findings' intervals.
    """
    runner = _StepRunner(run, evaluation, compute_rows)
    manifest: dict[str, Any] = {"version": ROWS_VERSION}
    manifest["evidence"] = compute_rows(evaluation, STEP_DESCRIPTIONS["evidence"])
    manifest["gone"] = _list_removed_images(run, evaluation)
    evidence = read_step_rows(run, manifest, "evidence")
    evidence = evidence.sort_by([("shard", "ascending"), ("key", "ascending")])
    images = _build_image_records(evidence)
    test_pool = _select_test_images(images)

    all_groups = _build_groups(evidence, images, test_pool, images_per_group)
    groups = all_groups[:max_groups]
    n_classes = len(pc.unique(evidence["prediction"]))
    manifest |= {"groups": groups, "untried": len(all_groups) - len(groups), "classes": n_classes}
    if groups:
        first_images = [group["tried"][0] for group in groups]
        step_file = _write_step_file(run, groups, test_pool)
        manifest["trials"] = runner.run_step("trials", step_file, first_images)

    trials = read_step_rows(run, manifest, "trials")
    findings = verdicts.select_significant_cues(groups, trials, n_classes, confidence)
    if findings:
        classes = {finding.group["predicted"] for finding in findings}
        candidates = [image for image in images if image.prediction in classes]
        cue_groups = [{**finding.group, "cue": finding.cue_kind} for finding in findings]
        step_file = _write_step_file(run, cue_groups, test_pool)
        manifest["census"] = runner.run_step("census", step_file, candidates)
        mistakes = _select_images_to_cure(findings, read_step_rows(run, manifest, "census"))
        if mistakes:
            manifest["cures"] = runner.run_step("cures", True, mistakes)

    run.write(run.path(MANIFEST_PATH), json.dumps(manifest).encode())
    _discard_replaced_rows(run, evaluation, manifest)


def read_step_rows(run: RunDir, manifest: Mapping[str, Any], step: str) -> pa.Table:
    """Read the successful rows of one step, without the images that have left the dataset.

    Args:
        run: The run directory, opened for rows of the kind `EVIDENCE`.
        manifest: The content of the file `MANIFEST_PATH`.
        step: A key of `STEP_DESCRIPTIONS`.

    Returns:
        The rows. The table is empty if the step did not run.
    """
    if step not in manifest:
        return run.kind.schema.empty_table()
    rows = run.read(fingerprint=manifest[step], status="ok")
    removed_images = manifest.get("gone")
    if not removed_images:
        return rows
    return rows.filter(pc.invert(pc.is_in(_format_image_ids(rows), pa.array(removed_images))))


@dataclass(frozen=True)
class _StepRunner:
    """A helper that runs a step on selected images. See `run_steps` for the attributes."""

    run: RunDir
    evaluation: Mapping[str, Any]
    compute_rows: ComputeRows

    def run_step(self, step: str, value: str | bool, images: Iterable[Sequence[Any]]) -> str:
        """Compute a step's rows and return their fingerprint.

        Args:
            step: The name of the step, which is also the setting that selects it in `build`.
            value: The value of that setting: the step's JSON file, or True if it has none.
            images: The images to process. Each starts with its shard and key.
        """
        # The list of keys replaces every other way to select images.
        selection: dict[str, Any] = dict.fromkeys(("limit", "per_class", "seed", "slice"))
        selection["keys"] = self.run.location(_write_key_list(self.run, images))
        dataset = self.evaluation["dataset"] | selection
        settings = {**self.evaluation, step: value, "dataset": dataset}
        return self.compute_rows(settings, STEP_DESCRIPTIONS[step])


def _format_image_ids(rows: pa.Table) -> pa.ChunkedArray:
    """Join the shard and the key of each row with a tab."""
    return pc.binary_join_element_wise(rows["shard"], rows["key"], "\t")


def _list_removed_images(run: RunDir, evaluation: Mapping[str, Any]) -> list[str]:
    """Return the IDs of the images that have rows but are no longer in the selected dataset."""
    current = {f"{ref.shard}\t{ref.key}" for ref in build_dataset(evaluation).index()}
    stored = set(_format_image_ids(run.read(["shard", "key"])).to_pylist())
    return sorted(stored - current)


def _build_image_records(evidence: pa.Table) -> list[ImageRecord]:
    """Return each image's identity, prediction and decisive region from the evidence rows."""
    columns = [evidence[name].to_pylist() for name in ("shard", "key", "content", "prediction")]
    cells = map(encode_cells, evidence["cells"].to_numpy())
    return [ImageRecord(*values) for values in zip(*columns, cells, strict=True)]


def _select_test_images(images: Sequence[ImageRecord]) -> list[ImageRecord]:
    """Draw the pool of test images reproducibly, taking one image of each prediction in turn."""
    shuffled = sorted(images, key=lambda image: hash_unit(image.shard, image.key, image.prediction))
    class_counts = Counter[int]()
    images_with_turn: list[tuple[int, ImageRecord]] = []
    for image in shuffled:
        class_counts[image.prediction] += 1
        images_with_turn.append((class_counts[image.prediction], image))
    images_with_turn.sort(key=lambda pair: pair[0])
    return [image for _, image in images_with_turn[:MAX_TEST_IMAGES]]


def _build_groups(
    evidence: pa.Table,
    images: Sequence[ImageRecord],
    test_pool: Sequence[ImageRecord],
    images_per_group: int,
) -> list[Group]:
    """Group the images that get the same prediction from similar regions, the largest group first.

    A group is left out if too few test images have another prediction. Every group gets a different
    first image, because its trial rows are stored under that image.
    """
    prediction_n = np.asarray(evidence["prediction"])
    images_by_class = Counter(prediction_n)
    mistakes_by_class = Counter(prediction_n[is_misclassified(evidence)])
    groups: list[Group] = []
    used_first_images = set[ImageRecord]()
    name_counts = Counter[str]()
    # Small groups choose their first image first, because they have the least choice.
    for members in sorted(find_candidate_groups(evidence), key=len):
        shuffled = sorted(
            (images[index] for index in members),
            key=lambda image: hash_unit(image.shard, image.key),
        )
        first = next(image for image in shuffled if image not in used_first_images)
        if sum(image.prediction != first.prediction for image in test_pool) < MIN_GROUP_SIZE:
            continue
        used_first_images.add(first)
        name = f"{first.prediction}/{first.key}"
        name_counts[name] += 1  # Different shards may contain the same key.
        tried = [first, *(image for image in shuffled if image != first)]
        groups.append(
            {
                "name": name if name_counts[name] == 1 else f"{name} ({name_counts[name]})",
                "predicted": first.prediction,
                "of_images": images_by_class[first.prediction],
                "of_mistakes": mistakes_by_class[first.prediction],
                "members": members,
                "tried": tried[:images_per_group],
            }
        )
    return groups[::-1]


def _select_images_to_cure(
    findings: Sequence[verdicts.Finding], census: pa.Table
) -> list[tuple[str, str]]:
    """Return the shard and key of a few misclassified images of each finding."""
    no_cures = census.schema.empty_table()
    return [
        (row["shard"], row["key"])
        for finding in verdicts.attach_images(findings, census, no_cures)
        for row in finding.misclassified_images[:MAX_CURES_PER_FINDING]
    ]


def _discard_replaced_rows(
    run: RunDir, evaluation: Mapping[str, Any], manifest: Mapping[str, Any]
) -> None:
    """Delete the trial and census rows of earlier groups of the same model and method."""
    stored_fingerprints = set[str]()
    for metadata in run.read_all_metadata():
        config = metadata["config"]
        is_about_groups = "trials" in config or "census" in config
        if is_about_groups and all(config[key] == evaluation[key] for key in ("model", "methods")):
            stored_fingerprints.update(metadata["fingerprints"].values())
    replaced = list(stored_fingerprints - {manifest.get(step) for step in STEP_DESCRIPTIONS})
    if replaced:
        rewrite.discard_rows(run, lambda rows: np.isin(rows["fingerprint"].to_pylist(), replaced))


def _write_step_file(run: RunDir, groups: Sequence[Group], test_pool: Sequence[ImageRecord]) -> str:
    """Write the input of the trial or census step, and return its path in the run directory."""
    group_images = [image for group in groups for image in group["tried"]]
    step = {
        "groups": [{**group, "members": None} for group in groups],
        "others": test_pool,
        "images": _write_key_list(run, [*test_pool, *group_images]),
    }
    return _write_hashed_file(run, json.dumps(step), "json")


def _write_key_list(run: RunDir, images: Iterable[Sequence[Any]]) -> str:
    """Write the images as a file for `dataset.keys`, and return its path in the run directory."""
    image_ids = sorted({(shard, key) for shard, key, *_ in images})
    return _write_hashed_file(run, format_key_list(image_ids), "txt")


def _write_hashed_file(run: RunDir, text: str, extension: str) -> str:
    """Write text to a file that is named by its hash, and return its path in the run directory."""
    path = f"findings/{hashlib.sha256(text.encode()).hexdigest()[:16]}.{extension}"
    if not run.fs.exists(run.path(path)):
        run.write(run.path(path), text.encode())
    return path
