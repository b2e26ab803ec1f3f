"""Summarise a run directory from the settings that a test writes as a dictionary."""

from collections.abc import Mapping
from typing import Any

from pixel_quorum.core.components.options import read_options
from pixel_quorum.studies.base import AggregationOptions, StudySummary, summarize_run


def summarize_with(settings: Mapping[str, Any]) -> list[StudySummary]:
    """Summarise the directory `out`, with any other settings of `aggregate`."""
    return summarize_run(settings["out"], read_options(AggregationOptions, settings))
