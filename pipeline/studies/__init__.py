"""What a run can be about. Each study makes rows of its own kind and knows what they mean.

`image` makes the rows of an image and turns settings into that work, `rows` says what a row is, and
`study` holds STUDY, the only thing that other packages use.
"""

import importlib
import pkgutil
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from pipeline.errors import UsageError
from pipeline.storage import RowKind, RunDir

if TYPE_CHECKING:
    from pipeline.models import Model
    from pipeline.report import Section
    from pipeline.report.tables import Table
    from pipeline.statistics import Band
    from pipeline.studies.work import Work

STUDY_PACKAGES = {"curves": "evaluation", "evidence": "findings", "masks": "undesirable"}
"""The package that implements each study."""
STUDY_NAMES = list(STUDY_PACKAGES)


@dataclass(frozen=True, kw_only=True)
class Chart:
    """Mean bands of one quantity over a common axis, each under the title of its group."""

    name: str
    quantity: str
    axis: str
    x_G: np.ndarray
    lines: "Mapping[str, Band]"


@dataclass(frozen=True, kw_only=True)
class CellScore:
    """A number that rows of one address are compared with others by, and whether a `larger` one is
    better; of n images."""

    fingerprint: str
    name: str
    value: float
    n: int
    more_is_better: bool


@dataclass(frozen=True, kw_only=True)
class StudySummary:
    """What a study found in a run, as everything else takes it: rows of <out>/<name>.parquet, a
    table for the terminal, tables for <out>/tables by name, a section of the report with so many
    photographs and what others link to, charts and numbers to track; `files`: further
    <out>/<name>.parquet, None for one that shall not be there; `aims`: whether `max` or `min` of a
    number is best; `samples`: so many images as rows of a table, pictures being arrays (H, W, 3) of
    uint8; `scores`: what cells of a sweep are compared by; `words`: what is said of it all, by
    name, to track; `others`: columns that these rows may lack and those of another run have;
    `links`: images that the section links to, by data set, shard and key."""

    run: RunDir
    name: str
    rows: Sequence[Mapping[str, Any]]
    terminal_text: str
    build_section: "Callable[..., Section]"
    tables: "Mapping[str, Table]" = field(default_factory=dict)
    charts: Sequence[Chart] = ()
    numbers: Mapping[str, float] = field(default_factory=dict)
    extra_files: Mapping[str, pa.Table | None] = field(default_factory=dict)
    directions: Mapping[str, str] = field(default_factory=dict)
    build_samples: Callable[[int], Iterable[Mapping[str, Any]]] = lambda limit: ()
    cell_scores: Sequence[CellScore] = ()
    texts: Mapping[str, str] = field(default_factory=dict)
    optional_columns: Sequence[str] = ()
    linked_images: Sequence[tuple[str, ...]] = ()


@dataclass(frozen=True, kw_only=True)
class Study:
    """A kind of rows and how a run's rows of it become findings, given jobs.aggregate's settings.

    `aggregate` raises UsageError for a run without rows to stand on. `larger`: whether more of a
    column is better in the rows that settings make, given their facet and method (None: all); None
    where these do not agree.
    """

    kind: RowKind
    aggregate: Callable[[RunDir, Mapping[str, Any]], StudySummary]
    is_more_better: Callable[[Mapping[str, Any], str, str | None, str | None], bool | None]


def build_work(
    study: str, settings: Mapping[str, Any], device: str = "cpu", model: "Model | None" = None
) -> "Work":
    """The work that settings of a study describe; its model, unless it is there, is loaded on
    `device`."""
    place = "image" if study == "masks" else "build"
    return importlib.import_module(f"..{STUDY_PACKAGES[study]}.{place}", __package__).build(
        settings, device, model
    )


def get_study_name(settings: Mapping[str, Any]) -> str:
    """The study that a job's settings are of: of masks there may be several trials."""
    return "masks" if "trials" in settings else "curves"


def load_row_kinds() -> list[RowKind]:
    """Those of all studies."""
    return [load_row_kind(name) for name in STUDY_NAMES]


def load_row_kind(study: str) -> RowKind:
    """What a study's rows are like, without what is found in them, which takes PyTorch."""
    rows = importlib.import_module(f"..{STUDY_PACKAGES[study]}.rows", __package__)
    return next(one for one in vars(rows).values() if isinstance(one, RowKind))


def load_study(name: str) -> Study:
    """The study of a folder here, imported only now, so that workers stay lean."""
    return importlib.import_module(f"..{STUDY_PACKAGES[name]}.study", __package__).STUDY


def summarize_run(settings: Mapping[str, Any]) -> list[StudySummary]:
    """What each study finds in settings["out"]. Raises UsageError where no study has rows."""
    runs = [RunDir(settings["out"], load_row_kind(name)) for name in STUDY_NAMES]
    found = [
        load_study(run.kind.study).aggregate(run, settings) for run in runs if run.list_parts()
    ]
    if not found:
        jobs = " or ".join(run.kind.job for run in runs)
        raise UsageError(f"out={settings['out']}: no rows there; run {jobs} first")
    return found
