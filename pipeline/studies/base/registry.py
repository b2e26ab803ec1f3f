"""Look up a study by its name.

The package of a study has three modules with fixed names. Each is imported only when it is needed,
so that a worker does not load the code of the report, and `verify` does not load PyTorch.

- `rows` defines exactly one `RowKind`, which describes the study's table.
- `build` defines `build(settings, device, model)`, which returns the study's `Work`. It may also
  define `build_checks(work)` and `build_costs(work)`, which return subclasses of `WorkChecks` and
  `WorkCosts`.
- `study` defines `STUDY`, a `Study` that aggregates the stored rows.

The module `catalogue` lists our studies. The name of any other study is the import path of
one module in a plugin, which serves as both `rows` and `build`.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, Any, NamedTuple

from ...core.components.options import Settings
from ...core.storage import RowKind, RowScope, RunDir, RunView, open_rows
from ...core.storage.selections import check_one_split
from ...errors import UsageError
from .catalogue import MAIN_STUDY, find_study, list_studies
from .options import AggregationOptions
from .summary import Conclusion, StudySummary

if TYPE_CHECKING:
    from ...models import Model
    from .work import Work
    from .work.checks import WorkChecks
    from .work.costs import WorkCosts

OnTable = Callable[[str], None]


class CompletedSettings(NamedTuple):
    """A run's work and settings, after its study has decided a setting that the user left open.

    Attributes:
        choice: The value that was chosen. Each choice is announced only once for a model.
        message: The announcement, or an empty text if there is nothing to tell.
    """

    work: Work
    settings: Settings
    choice: str
    message: str


SettingsCompleter = Callable[[RunDir, Settings, Any, Callable[[], set[str]]], CompletedSettings]
"""Takes the locked directory, the settings and the work of a run before any row is computed. The
last argument waits for the workers, and returns their kinds of device: `cpu`, `gpu` or both."""


@dataclass(frozen=True, kw_only=True)
class Study:
    """The functions that interpret the stored rows of one study.

    Attributes:
        aggregate: Computes the summary of the rows in a run directory. It raises UsageError if no
            rows match the options.
        is_more_better: Takes the settings of an evaluation, a column, a facet and a method name,
            and returns whether higher values of the column are better in the rows of that facet
            and method. A facet or method of None means all of them. The result is None if those
            rows do not all have the same direction. Only an adaptive sweep asks.
        concluded_by: The module whose function `conclude` combines this study with others.
        aggregate_table_first: Does the same as `aggregate`, and passes its table to a function
            as soon as that is known.
    """

    kind: RowKind
    aggregate: Callable[[RunDir, AggregationOptions], StudySummary]
    is_more_better: Callable[[Mapping[str, Any], str, str | None, str | None], bool | None] = (
        lambda *_: None
    )
    concluded_by: str | None = None
    aggregate_table_first: Callable[[RunDir, AggregationOptions, OnTable], StudySummary] | None = (
        None
    )


def build_work(
    study: str, settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None
) -> Work:
    """Build the per-image computation of a study from the settings of its job.

    `device` is used only if no loaded `model` is given.
    """
    package = study.partition(".")[0]
    if not find_study(study).package and package not in settings.get("plugins", ()):
        raise UsageError(
            f"The study {study} is not part of Pixel Quorum. If you trust it, allow it with "
            f"plugins=[{package}]."
        )
    if study != MAIN_STUDY and settings.get("engine", {}).get("precision") == "mixed":
        raise UsageError(
            "engine.precision=mixed: Only comparisons of attribution methods can compute in mixed "
            "precision. Use engine.precision=fp32."
        )
    return _import_study_module(study, "build").build(settings, device, model)


def build_checks(work: Work) -> WorkChecks:
    """Return the checks that the work's study makes before it computes any row."""
    from .work.checks import WorkChecks

    return getattr(_import_study_module(work.kind.study, "build"), "build_checks", WorkChecks)(work)


def build_costs(work: Work) -> WorkCosts:
    """Return the object with which the work's study estimates its forward passes and memory."""
    from .work.costs import WorkCosts

    return getattr(_import_study_module(work.kind.study, "build"), "build_costs", WorkCosts)(work)


def load_settings_completer(study: str) -> SettingsCompleter | None:
    """Import the function with which a study completes the settings of a run, if it has one."""
    module_name = find_study(study).settings_module
    if not module_name:
        return None
    return import_module(f"...{module_name}", __package__).complete_settings


def load_row_kinds() -> list[RowKind]:
    """Return the row kind of every study, without importing PyTorch."""
    return [load_row_kind(name) for name in _list_studies_in_report()]


def load_row_kind(study: str) -> RowKind:
    """Return the description of a study's rows, without importing PyTorch."""
    module = _import_study_module(study, "rows")
    return next(value for value in vars(module).values() if isinstance(value, RowKind))


def load_study(name: str) -> Study:
    """Import the aggregation code of a study."""
    return _import_study_module(name, "study").STUDY


def summarize_run(
    out: str,
    options: AggregationOptions,
    scopes: Mapping[str, RowScope | None] | None = None,
    on_table: OnTable | None = None,
) -> list[StudySummary]:
    """Aggregate the stored rows of the studies in a run directory. Nothing is written.

    Args:
        out: The run directory.
        options: The choice of rows, and the settings of the statistics.
        scopes: The rows to aggregate, by the name of their study. Other studies are left out. For a
            scope of None, and without this argument, `options.rows` chooses the rows.
        on_table: Gets the table early, if only one study has rows, and it can provide that.

    Returns:
        A summary for each study that has rows, in the order of `list_studies`.

    Raises:
        UsageError: If the subset cannot be formed, or if no study has rows.
    """
    scopes = dict.fromkeys(_list_studies_in_report()) if scopes is None else scopes

    def open_study(kind: RowKind) -> RunView:
        """Open the rows of one study."""
        scope = scopes[kind.study]
        return scope.open(out, kind) if scope else open_rows(out, kind, options.rows)

    runs = [open_study(load_row_kind(name)) for name in _list_studies_in_report() if name in scopes]
    for run in runs:
        if not find_study(run.kind.study).judges_model:
            check_subset(run, options.subset, options.label_check)
    studies = [(load_study(run.kind.study), run) for run in runs if run.has_rows()]
    summaries = [
        study.aggregate_table_first(run, options, on_table)
        if on_table and study.aggregate_table_first and len(studies) == 1
        else study.aggregate(run, options)
        for study, run in studies
    ]
    if not summaries:
        commands = " or ".join(f"`{run.kind.job}`" for run in runs)
        problem = " ".join(filter(None, (run.describe_outdated_rows() for run in runs)))
        problem = problem or f"This directory has no rows. Run {commands} first."
        raise UsageError(f"out={out}: {problem}")
    return summaries


def check_subset(run: RunView, subset: str, label_check: str) -> None:
    """Raise UsageError if a subset would pool splits, or needs labels that do not fit the model."""
    if not subset.rpartition(":")[0].endswith("split"):
        check_one_split(run)
    if subset in ("correct", "wrong") or subset.startswith("label:"):
        from ...analysis.statistics.label_fit import check_stored_labels

        check_stored_labels(run, f"subset={subset}", label_check)


def conclude_studies(summaries: Sequence[StudySummary], options: AggregationOptions) -> Conclusion:
    """Return what the studies of a run show together, such as the verdict of an audit."""
    for summary in summaries:
        if module_name := load_study(summary.run.kind.study).concluded_by:
            return import_module(f"...{module_name}", __package__).conclude(summaries, options)
    return Conclusion()


def _list_studies_in_report() -> list[str]:
    """Return the names of the studies whose rows are results, in the order of a report."""
    return [entry.name for entry in list_studies() if not entry.is_intermediate]


def _import_study_module(study: str, module_name: str) -> ModuleType:
    """Import a module of a study, such as `rows`, or a plugin's only module."""
    package = find_study(study).package
    return import_module(f"...{package}.{module_name}" if package else study, __package__)
