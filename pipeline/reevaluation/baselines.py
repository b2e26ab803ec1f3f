"""Store and load baselines: the runs that new checkpoints are compared with.

Promoting a run copies its rows and functions, and writes a pointer file with the baseline's name:

    <baselines>/<name>.json          {"run": <directory>, "rows": <copy>, "fingerprints": ...}
    <baselines>/<name>.rows/<time>/  The copy, which no command changes.

A pointer is replaced atomically. A pointer without a copy refers to the run.
"""

import json
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

import pyarrow as pa

from ..core.components.metric_settings import join_row_name, split_row_name
from ..core.components.user_code.functions import copy_user_code
from ..core.components.user_code.snapshot_files import CODE_FOLDER, find_copied_network
from ..core.storage import RowKind, RunDir, Storage
from ..core.storage.extracts import copy_rows
from ..core.storage.trials import copy_trials
from ..core.storage.versions import VersionRecord
from ..core.system.counts import join_words
from ..core.system.credentials import redact_secrets
from ..core.system.hidden_settings import restore_settings
from ..curves.analysis.row_settings import read_row_settings
from ..curves.comparison.matching import filter_rows
from ..data.description import join_examples
from ..data.key_lists import format_key_list
from ..data.moving import MovedFiles
from ..errors import UsageError
from .optional_findings import load_findings

NAME_PATTERN = re.compile(r"[\w.-]+", re.ASCII)
COPY_PATTERN = re.compile(r"\d{8}T\d{12}")
"""The name of a copy. A bucket may also list a folder's marker, whose name is empty."""
CONFIGURATION_COLUMNS = ("weights", "players", "masking", "order_model")
"""The columns that must have a single value in all rows of a baseline."""


@dataclass(frozen=True)
class _BaselineRows(RunDir):
    """A run directory whose settings name the present locations of its input files."""

    moved: MovedFiles

    def update_command_settings(self, settings: Mapping[str, Any]) -> Mapping[str, Any]:
        """Replace the paths of the files that have moved."""
        return find_copied_network(self.moved.update_settings(settings), self)


@dataclass(frozen=True, kw_only=True)
class Baseline:
    """The rows of a run directory that belong to one checkpoint and one configuration.

    The field names are the keys of the pointer file.

    Attributes:
        name: The promoted name, or the run directory if the baseline was not promoted.
        run: The path or URL of the run directory.
        fingerprints: The fingerprint of the rows of each method, or of each `<metric>/<method>`. It
            is empty for a baseline that has only findings, such as an audit.
        model: The model's name in the rows.
        weights: The hash of the model's weights.
        images: The number of images.
        promoted: The time of the promotion in ISO format, or an empty string.
        metrics: The names of the metrics, if there are several.
        rows: The directory with the copy of the rows, or an empty string if `run` holds them.
        moved: Where a check finds the images, boxes and masks. It is not stored.
    """

    name: str
    run: str
    fingerprints: Mapping[str, str]
    model: str
    weights: str
    images: int
    promoted: str = ""
    metrics: Sequence[str] = ()
    rows: str = ""
    moved: MovedFiles = field(default_factory=MovedFiles)

    def to_dict(self) -> dict[str, Any]:
        """Return the stored fields."""
        return {name: value for name, value in vars(self).items() if name != "moved"}

    def open_rows(self, kind: RowKind) -> RunDir:
        """Open the directory that holds the baseline's rows and functions."""
        return _BaselineRows(self.rows or self.run, kind, self.moved)

    def group_by_metric(self) -> dict[str, dict[str, str]]:
        """Return the fingerprint of each method, by metric. A single metric has an empty name."""
        groups: dict[str, dict[str, str]] = {}
        for name, fingerprint in self.fingerprints.items():
            metric, method = split_row_name(name) if self.metrics else ("", name)
            groups.setdefault(metric, {})[method] = fingerprint
        return groups


def load_baseline(
    directory: str, name: str, kind: RowKind, where: Mapping[str, Any], plugins: Sequence[str] = ()
) -> Baseline:
    """Load a baseline by its promoted name or by its run directory.

    `directory` holds the pointer files. `where` selects rows, and is ignored for a promoted name.
    """
    if pointer := read_pointer(directory, name):
        pointer = replace(pointer, run=restore_settings(pointer.run, "baseline"))
        return _follow_pointer(pointer, kind) if pointer.fingerprints else pointer
    run = RunDir(name, kind)
    if not run.list_parts():
        if baseline := build_findings_baseline(name, name, plugins):
            return baseline
        files = [file for file in Storage(directory).list_names() if file.endswith(".json")]
        promoted_names = ", ".join(file.removesuffix(".json") for file in files) or "it has none"
        raise UsageError(
            f"baseline={name}: This is neither a name in {directory} ({promoted_names}) nor a run "
            "directory. Give the directory of the names as baselines=<path>, or create a baseline "
            "with `pixel-quorum reevaluate promote=true baseline=<name> out=<run directory>`."
        )
    return build_baseline(run, where, name)


def read_pointer(directory: str, name: str) -> Baseline | None:
    """Return a baseline as it was promoted, or None if there is no such name."""
    pointers = Storage(directory)
    path = pointers.path(f"{name}.json")
    if not (NAME_PATTERN.fullmatch(name) and pointers.fs.exists(path)):
        return None
    content: Any = pointers.fs.cat_file(path)
    try:
        pointer = Baseline(**json.loads(content))
    except (ValueError, TypeError) as error:
        raise UsageError(
            f"The file {path} is not a valid baseline ({error}). {_advise_promotion(name)}"
        ) from None
    rows = pointer.rows and pointers.location(pointer.rows)
    return replace(pointer, name=name, metrics=tuple(pointer.metrics), rows=rows)


def _follow_pointer(pointer: Baseline, kind: RowKind) -> Baseline:
    """Return the baseline of a pointer, or raise UsageError if it has lost rows."""
    run = pointer.open_rows(kind)

    def build_error(cause: str) -> UsageError:
        return UsageError(
            f"baseline={pointer.name}: The promoted rows in {run.out} were replaced or deleted. "
            f"{cause} {_advise_promotion(pointer.name)}"
        )

    stored = (
        run.read(["fingerprint"])["fingerprint"].unique().to_pylist() if run.list_parts() else []
    )
    lost = [name for name, value in pointer.fingerprints.items() if value not in stored]
    where: dict[str, Any] = {"fingerprint": list(pointer.fingerprints.values())}
    if lost:  # A run may have superseded them, or replaced estimates with whole curves.
        where = {"method": list(pointer.fingerprints), "weights": pointer.weights}
    try:
        found = build_baseline(run, where, pointer.name, pointer.promoted)
    except UsageError as error:
        cause = f"No rows of {', '.join(lost)} remain, as after an edit." if lost else str(error)
        raise build_error(cause) from None
    edited = {key for key, version in VersionRecord(run).current.items() if version.code}
    for name in lost:
        if name not in found.fingerprints or found.fingerprints[name] in edited:
            raise build_error(f"No rows of {name} remain as they were, as after an edit.")
    if found.images < pointer.images:
        raise build_error(f"Only {found.images} of the {pointer.images} images remain.")
    return pointer if pointer.rows else found


def _advise_promotion(name: str) -> str:
    return (
        f"Promote a run again with `pixel-quorum reevaluate promote=true baseline={name} "
        "out=<run directory>`."
    )


def build_baseline(
    run: RunDir, where: Mapping[str, Any], name: str, promoted: str = ""
) -> Baseline:
    """Describe the selected rows of a run directory as a baseline.

    The rows that `where` selects must have exactly one configuration, but may have many metrics.
    """
    columns = ["model", *CONFIGURATION_COLUMNS, "shard", "key", "method", "fingerprint"]
    columns += ["judge", "curve_masking"]
    rows = filter_rows(run.read(columns), where, "where")
    configurations = _list_distinct(rows, CONFIGURATION_COLUMNS)
    models = sorted(map(str, rows["model"].unique().to_pylist()))
    if len(configurations) > 1:
        column, values = _find_varying_column(configurations, models)
        raise UsageError(
            f"The run {run.out} has rows of several configurations: {column} is "
            f"{join_examples(values)}. Choose one with +where.{column}=<value>."
        )
    metrics, fingerprints = _name_rows(rows, run)
    return Baseline(
        name=name,
        run=run.out,
        fingerprints=fingerprints,
        metrics=metrics,
        model=models[-1],
        weights=str(configurations[0]["weights"]),
        images=len(rows.group_by(["shard", "key"]).aggregate([])),
        promoted=promoted,
    )


def build_findings_baseline(run: str, name: str, plugins: Sequence[str]) -> Baseline | None:
    """Describe the latest checkpoint of a directory that has no curves.

    The result is None if the directory has no audit, no search and no retests.
    """
    findings = load_findings(run, None, plugins)
    if findings is None:
        return None
    reference = findings.reference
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


def _name_rows(rows: pa.Table, run: RunDir) -> tuple[tuple[str, ...], dict[str, str]]:
    """Return the `metrics` and `fingerprints` of a baseline, in which no name may occur twice."""
    keys = _list_distinct(rows, ["judge", "method", "fingerprint", "curve_masking"])
    labels = {key["fingerprint"]: key["judge"] for key in keys}
    settings = read_row_settings(run.read_stored_settings(), labels)
    keys = [key | {"judge": str(settings[key["fingerprint"]].metric.label)} for key in keys]
    names = {
        str(x.metric.label): next(iter(x.metric.names), str(x.metric.label))
        for x in settings.values()
    }
    counts = Counter(names.values())
    metrics = {label: name if counts[name] == 1 else label for label, name in names.items()}
    if len(metrics) == 1:
        metrics = dict.fromkeys(metrics, "")

    key_by_name: dict[str, Mapping[str, Any]] = {}
    for key in keys:
        first = key_by_name.setdefault(join_row_name(metrics[key["judge"]], key["method"]), key)
        if first["fingerprint"] != key["fingerprint"]:
            column = "curve_masking"
            if first[column] == key[column]:
                column = "fingerprint"
            raise UsageError(
                f"The run {run.out} has {key['method']} with two settings ({first[column]}, "
                f"{key[column]}). Choose one with +where.{column}=[<all values to keep>]."
            )
    fingerprints = {name: key_by_name[name]["fingerprint"] for name in sorted(key_by_name)}
    return tuple(sorted(filter(None, metrics.values()))), fingerprints


def freeze_baseline(
    directory: str, baseline: Baseline, run: RunDir, evaluations: Sequence[Mapping[str, Any]]
) -> Baseline:
    """Copy the rows and functions of a baseline, and return it with the copy's relative path.

    Of the name's earlier copies, only that in use is kept, because a check may be reading it.
    """
    _check_name(baseline.name)
    pointers, folder = Storage(directory), f"{baseline.name}.rows"
    rows = f"{folder}/{datetime.now(UTC):%Y%m%dT%H%M%S%f}"
    copy = RunDir(pointers.location(rows), run.kind)
    # The run of a check may have had its code from the copy of another baseline.
    in_use_by_name = {
        name.removesuffix(".json"): pointers.read_optional_json(name, dict).get("rows", "")
        for name in pointers.list_names()
        if name.endswith(".json")
    }
    earlier = [Storage(pointers.location(own)) for own in in_use_by_name.values() if own]
    if names := copy_user_code(evaluations, [run, *earlier], copy):
        print(
            f"{copy.location(CODE_FOLDER)} holds a copy of the code of {join_words(names)}, with "
            "any secret in it."
        )
    copy_rows(run, list(baseline.fingerprints.values()), copy)
    copy_trials(run, copy)
    in_use = in_use_by_name.get(baseline.name, "")
    for name in pointers.list_names(folder):
        if COPY_PATTERN.fullmatch(name) and f"{folder}/{name}" < min(in_use, rows):
            RunDir(pointers.location(folder, name), run.kind).remove_all()
    return replace(baseline, rows=rows)


def _check_name(name: str) -> None:
    if not NAME_PATTERN.fullmatch(name):
        raise UsageError(
            f"baseline={name}: The name may only contain letters, digits, '.', '_' and '-'."
        )


def write_pointer(directory: str, baseline: Baseline, run_location: str) -> str:
    """Promote a baseline by writing its pointer file, which replaces a pointer of the same name.

    `run_location` must be an absolute path or a URL. The result is the path of the pointer file.
    """
    _check_name(baseline.name)
    now = datetime.now(UTC).isoformat(timespec="seconds")
    pointers = Storage(directory)
    path = pointers.path(f"{baseline.name}.json")
    content = baseline.to_dict() | {"run": redact_secrets(run_location), "promoted": now}
    pointers.write(path, f"{json.dumps(content, indent=1)}\n".encode())
    return path


def format_image_list(baseline: Baseline, kind: RowKind) -> str:
    """List the images of a baseline, so that a new evaluation can use exactly the same images.

    The result has sorted `<shard> <key>` lines, as `dataset.keys` reads them.
    """
    rows = baseline.open_rows(kind).read(["shard", "key", "fingerprint"])
    rows = filter_rows(rows, {"fingerprint": list(baseline.fingerprints.values())}, baseline.run)
    images = [(image["shard"], image["key"]) for image in _list_distinct(rows, ["shard", "key"])]
    return format_key_list(sorted(images, key=" ".join))
