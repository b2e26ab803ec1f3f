"""Run `pixel-quorum run` from Python, and read its results."""

import os
import shutil
import tempfile
import weakref
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any
from urllib.parse import quote

import pyarrow as pa
from torch import nn

from ..analysis.statistics.summary_files import build_typed_table
from ..core.components.user_code import store_function
from ..core.components.user_code.snapshot import is_method_object
from ..core.storage import RunDir, Storage, open_rows
from ..core.storage.frozen import FrozenRows
from ..core.storage.gaps import list_gaps
from ..core.storage.selections import check_one_split, describe_pooled_selections
from ..curves.analysis.aggregate import CurvesAggregate, aggregate_curves
from ..curves.export import read_table
from ..curves.joining import join_runs
from ..curves.report.cells import list_cell_records
from ..curves.report.differences import list_extremes
from ..curves.report.document import build_document
from ..curves.report.notebook import render_notebook_html
from ..curves.report.table_columns import TableColumns
from ..curves.rows import CURVES
from ..curves.study import build_curves_table
from ..errors import UsageError
from ..runtime.sweep import load_cell_records
from ..runtime.sweep.comparison import add_sweep_columns
from ..runtime.verification import read_last_accepted_settings
from ..studies.base import AggregationOptions
from .borrowing import use_pytorch_defaults
from .caller_warnings import warn_caller
from .command_inputs import build_command
from .commands import as_list, check_settings, read_setting
from .transforms import Transform


class MethodComparison:
    """The results of the main job as Arrow tables. It prints as text or notebook HTML.

    If pandas is installed, `to_pandas()` converts a table.

    Attributes:
        out: The run directory. For a list of them, it is a temporary one without a report.
        report: The path at which `run` and `aggregate` write the HTML report.
        table: One row for each method and one column for each metric, as in `tables/results.csv`. A
            column such as `pointing` has its interval in `pointing/low` and `pointing/high`. With
            `controls`, there are also `pointing/beats_controls` and `pointing/best_control`.
        protocol: A paragraph on how the table was measured.
        statement: The images, the input, the explained output and the masking, as the run has
            printed them.
        facts: The same with one row for each `fact`. Its `source` is `given`, `recorded`,
            `unused`, `default` or `assumed`, `settings` names what replaces it, and `value` is
            JSON.
        aucs: One row for each method and objective, as in `summary.csv`. The mean AUC is
            `auc_probability`, between `auc_probability_low` and `auc_probability_high`. With
            `curve_points`, its estimate is `value`.
        curves: The points of the mean curves with their intervals, as in `curves.parquet`. With
            `curve_points`, `is_estimate` and `is_coarse` say how they were obtained.
        edits: The paired `difference` of each edited method from its previous version, between
            `low` and `high`, as in `edits.parquet`.
        seeds: One row for each method and metric with several seeds, as in `tables/seeds.csv`.
            `sd` is the sample standard deviation between the means of the `seeds`.
        differences: With `against` or `by`, the paired `difference` of each method from the
            reference in each `group` of images, as in `tables/differences.csv`.
        extremes: The images with the largest wins and losses, as in `extremes.parquet`.
        cells: One row for each metric, objective and method of a sweep or of several models, with
            `value/<cell>` between `low/<cell>` and `high/<cell>`, and the `mean_rank`.
        agreement: Kendall's `tau` between the rankings in two columns of `table`, between `low` and
            `high`, as in `tables/agreement.csv`.
        interactions: The patches that each search saves by choosing them as a group, for all images
            and each `group`, as in `tables/interactions.csv`.
        notes: The warnings about the cells of a sweep, such as empty heatmaps or failed images.
    """

    def __init__(self, aggregate: CurvesAggregate):
        self._aggregate, self._columns = aggregate, TableColumns(aggregate)
        self._document = document = build_document(aggregate, self._columns)
        run, tables, texts = aggregate.stored_rows.run, self._columns.tables, document.texts

        def join_records(*names: str) -> pa.Table:
            return build_typed_table([x for name in names for x in document.get_records(name)])

        self._rows = FrozenRows(run)
        summaries = [group.summary for group in aggregate.groups]
        self.out: str = run.out
        self.report: str = run.location("report", "index.html")
        self.table: pa.Table = join_records(*tables)
        self.protocol: str = "\n\n".join(texts[f"{stem}/protocol"] for stem in tables)
        self.statement: str = "\n\n".join(texts[f"{stem}/statement"] for stem in tables)
        self.facts: pa.Table = pa.Table.from_pylist(
            [
                {"setup": table.grid.label, **record}
                for stem, table in tables.items()
                for record in document.get_records(f"{stem}/facts")
            ]
        )
        self.aucs: pa.Table = build_typed_table(
            add_sweep_columns(summaries, aggregate.options.cells)
        )
        self.curves: pa.Table = build_curves_table(aggregate)
        self.edits: pa.Table = build_typed_table(aggregate.edits)
        self.differences: pa.Table = join_records("differences")
        self.extremes: pa.Table = build_typed_table(list_extremes(self._columns))
        self.interactions: pa.Table = join_records("interactions")
        self.seeds: pa.Table = join_records("seeds")
        self.cells: pa.Table = build_typed_table(
            [
                {"metric": x.metric, **y}
                for x in aggregate.metric_rankings
                for y in list_cell_records(x)
            ]
        )
        self.agreement: pa.Table = join_records(
            *(x.replace("results", "agreement") for x in tables)
        )
        self.notes: list[str] = texts.get("notes", "").splitlines()

    @cached_property
    def scores(self) -> pa.Table:
        """One `value` for each image, method, metric and objective, as in `scores.parquet`.

        Further columns describe the image, the prediction and the swept settings.
        """
        return pa.concat_tables(self._aggregate.scores.iter_batches())

    @cached_property
    def rows(self) -> pa.Table:
        """One row for each image, method and objective, whatever later calls do in the directory.

        They are read into memory on first use.
        """
        columns = ("shard", "key", "model", "method", "objective", "fingerprint")
        return self._rows.read().sort_by([(column, "ascending") for column in columns])

    @cached_property
    def steps(self) -> pa.Table:
        """One row for each `step` of each order, as `pixel-quorum export what=steps` writes it.

        It has the `patch`, its box in the original image, the `probability`, and the `gain`,
        `own_value` and `interaction` in log-odds. All steps are read into memory on first use.
        """
        return self._read_tidy_table("steps")

    @cached_property
    def pairs(self) -> pa.Table:
        """One row for each pair of patches, with its `interaction` and whether it is `confirmed`.

        It is empty unless a method such as `banzhaf_pairs` has measured pairs.
        """
        return self._read_tidy_table("pairs")

    @use_pytorch_defaults()
    def _read_tidy_table(self, what: str) -> pa.Table:
        run, plugins = self._aggregate.stored_rows.run, self._aggregate.options.plugins
        return read_table(what, self._rows.directory or run, run, plugins)

    def __repr__(self) -> str:
        return self._document.to_text()

    def _repr_html_(self) -> str:
        return render_notebook_html(self._aggregate, self._columns, self._document)


def compare_methods(
    model: str | os.PathLike[str] | nn.Module,
    data: Any,
    *,
    methods: Sequence[Any] | Mapping[str, Any] | str | Callable[..., Any] | None = None,
    metrics: Sequence[Any] | Mapping[str, Any] | str | Callable[..., Any] | None = None,
    out: str | os.PathLike[str],
    transform: Transform | None = None,
    class_names: Sequence[str] | str | None = None,
    masks: str | os.PathLike[str] | None = None,
    workers: int | None = None,
    settings: Sequence[str] = (),
    verbose: bool = True,
) -> MethodComparison:
    """Compare attribution methods on a data set, as `pixel-quorum run` does.

    A repeated call computes only what is missing, such as a new or edited method, or new images.
    Before any row is stored or reused, the command must reproduce the inputs, logits and gradients
    that your own objects give for a few images.

    Args:
        model: Whatever the command takes as `model=`, or a module, which is not changed.
        data: Whatever `audit` takes as its data set: a folder, a pattern of tars, a PyTorch or
            Hugging Face data set, or a loader. Labels are optional.
        methods: The names that the command takes, such as `["moxi_fast", "captum.Saliency"]`,
            functions `(model, images, targets) -> heatmaps`, or instances of plugins. The keys of a
            dictionary name them. `controls` adds five that never ask the model. The default is
            MoXI, Grad-CAM and a random order.
        metrics: Names such as `["regions", "pointing"]`, functions or metrics of Quantus, as a list
            or a dictionary. The default is `["regions", "imputed"]`: insertion and deletion over
            patches, under the masking of the search and with interpolated pixels.
        out: The run directory. It must be local if a module or a data set object is passed.
        transform: Any deterministic function from an image to the model's input. A module needs it
            unless it comes from timm or transformers, or the data set returns tensors.
        class_names: The names of the model's outputs in their order, or `imagenet`.
        masks: A folder with a mask of the object in each image, for the metrics that need one.
        workers: The number of Ray workers. None fills the GPUs, or else the CPU cores. With 0, no
            Ray starts, and your own functions run in the calling thread, where `print`,
            `breakpoint()` and profilers work. The rows are the same.
        settings: Further arguments of the command, such as `["masking=blur", "players.grid=14"]`.
        verbose: Whether to print the command's output while it runs.

    Returns:
        The `aucs`, `curves` and `rows` of this call, whatever else the run directory holds.

    Raises:
        UsageError: If the arguments cannot work, or if that check fails.
        RunError: If the run ends early, or if too many images fail.

    Example:
        >>> result = compare_methods("resnet18", "photos/", methods=["moxi_fast"], out="runs/mine")
        >>> print(result.aucs.select(["method", "objective", "auc_probability"]))
    """
    choice = [] if masks is None else [f"masks.folder={os.fspath(masks)}"]
    if workers is not None:
        choice.append(_format_workers(workers, settings))
    functions: dict[str, Any] = {}
    for name, entries in {"methods": methods, "metrics": metrics}.items():
        if entries is not None:
            choice.append(_format_choice(name, entries, Storage(os.fspath(out)), functions))
    command = build_command(model, data, out, transform, class_names, settings)
    command.run("run", choice, verbose=verbose, functions=functions)
    *_, accepted = read_last_accepted_settings(RunDir(os.fspath(out), CURVES))
    return load_comparison(out, rows="last", plugins=accepted["plugins"])


@use_pytorch_defaults()
def load_comparison(
    out: str | os.PathLike[str] | Sequence[str | os.PathLike[str]],
    *,
    rows: str = "current",
    against: str | None = None,
    by: str | None = None,
    plugins: Sequence[str] = (),
) -> MethodComparison:
    """Summarise the stored rows of `compare_methods`, `run` or a sweep.

    No model is loaded, and no run directory is changed.

    Args:
        out: The run directory, as a path or a URL. A list of directories or globs is joined, as by
            `pixel-quorum aggregate join=[...]`. A warning says if the join is incomplete.
        rows: `current` covers all models and settings, without images that were removed or have
            changed. `last` covers only the last command, and `all` every stored row.
        against: The method against which `differences` and `extremes` compare the others.
        by: A column of `scores`, within whose groups of images the methods are compared.
        plugins: Your packages whose classes the stored settings may name.

    Returns:
        The `aucs`, `curves`, `steps`, `pairs` and `rows`.

    Raises:
        UsageError: If the directory has no such rows, or if two directories conflict.
        RunError: If the directories of a list have no rows yet, or cannot be copied.
    """
    options = AggregationOptions(rows=rows, against=against, by=by, plugins=as_list(plugins))
    if isinstance(out, str | os.PathLike):
        return _summarize_directory(os.fspath(out), options)
    folder = tempfile.mkdtemp(prefix="pixel-quorum-join-")
    try:
        join_runs(folder, [os.fspath(path) for path in out], as_list(plugins), is_temporary=True)
        comparison = _summarize_directory(folder, options)
    except BaseException:
        shutil.rmtree(folder, ignore_errors=True)
        raise
    weakref.finalize(comparison, shutil.rmtree, folder, ignore_errors=True)
    return comparison


def _summarize_directory(out: str, options: AggregationOptions) -> MethodComparison:
    run = open_rows(out, CURVES, options.rows)
    if not run.has_rows():
        raise UsageError(
            f"out={run.out}: This directory has no curves among rows={options.rows!r}. Call "
            "compare_methods first."
        )
    check_one_split(run)
    for warning in (*list_gaps(run), *describe_pooled_selections(run)):
        warn_caller(warning)
    options = replace(options, cells=load_cell_records(run))
    return MethodComparison(aggregate_curves(run, options))


def _format_workers(workers: Any, settings: Sequence[str]) -> str:
    """Return the argument of the command that stands for `workers`."""
    check_settings(settings)
    if not str(workers).isdecimal():
        raise UsageError(f"workers={workers!r}: Pass a whole number of at least 0, or None.")
    if (actors := read_setting(settings, "cluster.actors")) not in (None, workers):
        raise UsageError(f"workers={workers} contradicts cluster.actors={actors}. Remove either.")
    return f"cluster.actors={workers}"


def _format_choice(setting: str, entries: Any, run: Storage, functions: dict[str, Any]) -> str:
    """Build the Hydra override `methods=[...]` or `metrics=[...]` from Python objects.

    The caller's functions are kept for the run directory, and added to `functions`.
    """
    if isinstance(entries, Mapping):
        named = [(str(name), entry) for name, entry in entries.items()]
    else:
        named = [("", entry) for entry in ([entries] if callable(entries) else as_list(entries))]
    if not named or not all(
        isinstance(entry, str) or callable(entry) or is_method_object(entry) for _, entry in named
    ):
        raise UsageError(
            f"{setting}: Pass a list of names or functions, or a dictionary of them. Change their "
            f"settings with settings=['{setting}.<name>.<setting>=<value>']."
        )
    words = []
    for name, entry in named:
        if isinstance(entry, str):
            words.append(f"{quote(name, safe='')}={entry}" if name else entry)
        else:
            words.append(store_function(entry, run, name))
            functions[words[-1]] = entry
    return f"{setting}=[{','.join(dict.fromkeys(words))}]"
