"""Store and load baselines: the runs that new checkpoints are compared with.

Promoting a run writes a pointer file, which gives the baseline a name:

    <baselines>/<name>.json    {"run": <directory>, "fingerprints": {...}, "model": ..., ...}

A pointer is replaced atomically. The rows that it refers to are never modified.
"""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from typing import Any

import pyarrow as pa

from ..audits.repair.retests import Reference
from ..core.components import check_targets
from ..core.storage import RowKind, RunDir, Storage
from ..curves.comparison.matching import filter_rows, format_first_values
from ..data.key_lists import format_key_list
from ..errors import UsageError
from ..studies.base.work import SCHEMA_VERSION

NAME_PATTERN = re.compile(r"[\w.-]+", re.ASCII)
CONFIGURATION_COLUMNS = ("weights", "players", "masking", "curve_masking", "judge", "order_model")
"""The columns that must have a single value in all rows of a baseline."""
SHARED_SETTINGS = (
    "players",
    "masking",
    "curve_masking",
    "judge",
    "curve_points",
    "target",
    "orders",
)
"""The settings that all methods of a baseline must share, besides the model and the dataset."""


@dataclass(frozen=True, kw_only=True)
class Baseline:
    """The rows of a run directory that belong to one checkpoint and one configuration.

    The field names are the keys of the pointer file.

    Attributes:
        name: The promoted name, or the run directory if the baseline was not promoted.
        run: The path or URL of the run directory.
        fingerprints: The fingerprint of the rows of each method. It is empty for a baseline that
            has only findings, such as an audit.
        model: The model's name in the rows.
        weights: The hash of the model's weights.
        images: The number of images.
        promoted: The time of the promotion in ISO format, or an empty string.
    """

    name: str
    run: str
    fingerprints: Mapping[str, str]
    model: str
    weights: str
    images: int
    promoted: str = ""


def load_baseline(
    directory: str, name: str, kind: RowKind, where: Mapping[str, Any], plugins: Sequence[str] = ()
) -> Baseline:
    """Load a baseline by its promoted name or by its run directory.

    `directory` holds the pointer files. `where` selects rows, and is ignored for a promoted name.
    The result describes what the run directory contains now.
    """
    pointers = Storage(directory)
    path = pointers.path(f"{name}.json")
    if NAME_PATTERN.fullmatch(name) and pointers.fs.exists(path):
        return _follow_pointer(pointers, path, name, kind)
    run = RunDir(name, kind)
    if not run.list_parts():
        if baseline := build_findings_baseline(name, name, plugins):
            return baseline
        files = [file for file in pointers.list_names() if file.endswith(".json")]
        promoted_names = ", ".join(file.removesuffix(".json") for file in files) or "it has none"
        raise UsageError(
            f"baseline={name}: This is neither a name in {directory} ({promoted_names}) nor a run "
            "directory. Create a baseline with `pixel-quorum reevaluate promote=true "
            "baseline=<name> out=<run directory>`."
        )
    return build_baseline(run, where, name)


def _follow_pointer(pointers: Storage, path: str, name: str, kind: RowKind) -> Baseline:
    """Read a pointer file and describe the rows that it refers to.

    If the run no longer has all of the pointer's fingerprints, the rows are selected by method and
    weights instead.
    """
    content: Any = pointers.fs.cat_file(path)
    try:
        pointer = Baseline(**json.loads(content))
    except (ValueError, TypeError) as error:
        raise UsageError(
            f"The file {path} is not a valid baseline ({error}). Promote the run again with "
            f"`pixel-quorum reevaluate promote=true baseline={name} out=<run directory>`."
        ) from None
    if not pointer.fingerprints:
        return pointer
    run = RunDir(pointer.run, kind)
    fingerprints = set(pointer.fingerprints.values())
    stored_fingerprints = set(run.read(["fingerprint"])["fingerprint"].unique().to_pylist())
    if fingerprints <= stored_fingerprints:
        return build_baseline(run, {"fingerprint": list(fingerprints)}, name, pointer.promoted)
    # A later release has replaced some of the rows, or whole curves have replaced estimates.
    where = {"method": list(pointer.fingerprints), "weights": pointer.weights}
    try:
        return build_baseline(run, where, name, pointer.promoted)
    except UsageError as error:
        raise UsageError(
            f"baseline={name}: The promoted rows were replaced or deleted, so promote a run again "
            f"with `pixel-quorum reevaluate promote=true baseline={name} out=<run directory>`. "
            f"{error}"
        ) from None


def build_baseline(
    run: RunDir, where: Mapping[str, Any], name: str, promoted: str = ""
) -> Baseline:
    """Describe the selected rows of a run directory as a baseline.

    The rows that `where` selects must have exactly one configuration. Nothing is written.
    """
    columns = ["model", *CONFIGURATION_COLUMNS, "shard", "key", "method", "fingerprint"]
    rows = filter_rows(run.read(columns), where, "where")
    configurations = _list_distinct(rows, CONFIGURATION_COLUMNS)
    models = sorted(set(map(str, rows["model"].to_pylist())))
    if len(configurations) > 1:
        column, values = _find_varying_column(configurations, models)
        raise UsageError(
            f"The run {run.out} has rows of several configurations: {column} is "
            f"{format_first_values(values)}. Choose one with +where.{column}=<value>."
        )
    return Baseline(
        name=name,
        run=run.out,
        fingerprints=_get_method_fingerprints(rows, run.out),
        model=models[-1],
        weights=str(configurations[0]["weights"]),
        images=len(rows.group_by(["shard", "key"]).aggregate([])),
        promoted=promoted,
    )


def build_findings_baseline(run: str, name: str, plugins: Sequence[str]) -> Baseline | None:
    """Describe the latest checkpoint of a directory that has no curves.

    The result is None if the directory has no audit, no search and no retests.
    """
    reference = Reference.load(run, None, plugins)
    if reference is None:
        return None
    return Baseline(
        name=name,
        run=run,
        fingerprints={},
        model=reference.checkpoint.model,
        weights=reference.checkpoint.weights,
        images=len(reference.read_predictions()),
    )


def _list_distinct(rows: pa.Table, columns: Sequence[str]) -> list[dict[str, Any]]:
    """Return the distinct combinations of values in some columns."""
    groups = rows.select(list(columns)).group_by(list(columns), use_threads=False)
    return groups.aggregate([]).to_pylist()


def _find_varying_column(
    configurations: Sequence[Mapping[str, Any]], models: list[str]
) -> tuple[str, list[str]]:
    """Return a column that distinguishes the configurations, and its values."""
    column = next(
        column
        for column in CONFIGURATION_COLUMNS
        if len({configuration[column] for configuration in configurations}) > 1
    )
    if column == "weights" and len(models) > 1:  # A model's name is easier to type than a hash.
        return "model", models
    return column, sorted({str(configuration[column]) for configuration in configurations})


def _get_method_fingerprints(rows: pa.Table, out: str) -> dict[str, str]:
    """Return the fingerprint of each method, or raise `UsageError` if a method has two."""
    fingerprints: dict[str, str] = {}
    for pair in _list_distinct(rows, ["method", "fingerprint"]):
        method = pair["method"]
        if method in fingerprints:
            raise UsageError(
                f"The run {out} has {method} with two settings ({fingerprints[method]}, "
                f"{pair['fingerprint']}). Choose one with "
                "+where.fingerprint=[<all fingerprints to keep>]."
            )
        fingerprints[method] = pair["fingerprint"]
    return fingerprints


def write_pointer(directory: str, baseline: Baseline, run_location: str) -> str:
    """Promote a baseline by writing its pointer file, which replaces a pointer of the same name.

    `run_location` must be an absolute path or a URL. The result is the path of the pointer file.
    """
    if not NAME_PATTERN.fullmatch(baseline.name):
        raise UsageError(
            f"baseline={baseline.name}: The name may only contain letters, digits, '.', '_' "
            "and '-'."
        )
    now = datetime.now(UTC).isoformat(timespec="seconds")
    pointers = Storage(directory)
    path = pointers.path(f"{baseline.name}.json")
    content = asdict(baseline) | {"run": run_location, "promoted": now}
    pointers.write(path, f"{json.dumps(content, indent=1)}\n".encode())
    return path


def load_baseline_settings(
    baseline: Baseline, kind: RowKind, plugins: Sequence[str]
) -> dict[str, Any]:
    """Reconstruct the evaluation settings of a baseline from the metadata of its result files.

    The result has the settings of the latest evaluation, with all methods of the baseline. The
    files must have the current schema version, agree in `SHARED_SETTINGS`, and name only allowed
    classes.
    """
    fingerprints = set(baseline.fingerprints.values())
    stored = RunDir(baseline.run, kind).select_provenance(fingerprints)
    provenances = [provenance for provenance in stored if provenance.get("config")]
    _check_reproducible(baseline, provenances)
    methods = {
        name: provenance["config"]["methods"][name]
        for provenance in provenances
        for name, fingerprint in provenance["fingerprints"].items()
        if fingerprint in fingerprints
    }
    config = dict(provenances[-1]["config"]) | {"methods": methods, "plugins": list(plugins)}
    check_targets(config, plugins)
    return config


def _check_reproducible(baseline: Baseline, provenances: Sequence[Mapping[str, Any]]) -> None:
    """Raise `UsageError` unless a single evaluation can reproduce all rows of the baseline."""
    if not provenances:
        raise UsageError(
            f"The result files of {baseline.run} do not store their settings. Evaluate the "
            "baseline again in a new directory."
        )
    if any(provenance["schema_version"] != SCHEMA_VERSION for provenance in provenances):
        raise UsageError(
            f"The run {baseline.run} was written by a release with incompatible rows (schema "
            f"version {provenances[0]['schema_version']}, now {SCHEMA_VERSION}). Evaluate the "
            "baseline again in a new directory, and promote the new run."
        )
    latest_config = provenances[-1]["config"]
    for provenance in provenances:
        for name in SHARED_SETTINGS:
            if provenance["config"].get(name) != latest_config.get(name):
                raise UsageError(
                    f"The setting {name} differs between the methods of the baseline "
                    f"{baseline.name} in {baseline.run}. Choose methods that share it with "
                    "+where.method=[...]."
                )


def format_image_list(baseline: Baseline, kind: RowKind) -> str:
    """List the images of a baseline, so that a new evaluation can use exactly the same images.

    The result has sorted `<shard> <key>` lines, as `dataset.keys` reads them.
    """
    rows = RunDir(baseline.run, kind).read(["shard", "key", "fingerprint"])
    rows = filter_rows(rows, {"fingerprint": list(baseline.fingerprints.values())}, baseline.run)
    images = [(image["shard"], image["key"]) for image in _list_distinct(rows, ["shard", "key"])]
    return format_key_list(sorted(images, key=" ".join))
