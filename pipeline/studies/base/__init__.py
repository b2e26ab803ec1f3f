"""The interface between a study and the code that runs, reports and tracks it.

A study is one kind of computation over the images of a dataset, with its own table of rows. The
module `catalogue` lists ours, such as `curves`, which `run` computes.

Importing this package does not import PyTorch. Importing `work` does.
"""

from .catalogue import get_study_name, list_method_names
from .options import AggregationOptions
from .registry import (
    Study,
    build_work,
    load_row_kind,
    load_row_kinds,
    load_study,
    summarize_run,
)
from .summary import CellScore, StudySummary

__all__ = [
    "AggregationOptions",
    "CellScore",
    "Study",
    "StudySummary",
    "build_work",
    "get_study_name",
    "list_method_names",
    "load_row_kind",
    "load_row_kinds",
    "load_study",
    "summarize_run",
]
