"""Check before a run that the samples have a label where the setting `dataset.label` expects it."""

import json
from collections.abc import Iterable
from dataclasses import replace

import numpy as np

from ....core.system.error_messages import format_one_line
from ....data import SampleRef
from ....data.listings import SELECTION_SETTINGS
from ....data.members import read_sample_members
from ....data.shards import Shards
from ....data.unpacked import Images
from ....errors import UsageError

MAX_SEARCHED_SHARDS = 4


def check_samples_have_labels(data: Shards, refs: Iterable[SampleRef]) -> None:
    """Read samples until one of them has a label.

    If neither they nor other samples of the first shards have one, a `UsageError` lists what they
    contain instead. Samples that could not be indexed are skipped.
    """
    readable_refs = [ref for ref in refs if ref.error is None]
    if not readable_refs:
        return
    labels_are_in_json = str(data.label).startswith("json.")
    detail = ""
    for ref in readable_refs:
        try:
            if data.read(ref).label is not None:
                return
            detail = f"the samples contain {', '.join(ref.members)}"
        except Exception as error:
            detail = format_one_line(error).rstrip(".")
        if labels_are_in_json and "json" in ref.members:
            fields = _list_json_fields(ref)
            if str(data.label).removeprefix("json.") not in fields:
                detail = f"the JSON fields are {', '.join(fields) or 'none'}"
    whole = replace(data, **dict.fromkeys(SELECTION_SETTINGS))
    shards = whole.sample_labels(MAX_SEARCHED_SHARDS, np.random.default_rng(0))
    if any((labels >= 0).any() for _, _, labels in shards):
        return
    hint = data.suggest_labels() if isinstance(data, Images) else ""
    raise UsageError(
        f"dataset.label={data.label}: The first {len(readable_refs)} samples have no label there "
        f"({detail}). Set dataset.label to 'cls' or 'json.<field>' to match the samples, or to "
        f"the label column of a list. {hint}".rstrip()
    )


def _list_json_fields(ref: SampleRef) -> list[str]:
    """Return the top-level keys of a sample's JSON file, or no keys if it is not a JSON object."""
    try:
        content = json.loads(read_sample_members(ref, ["json"])["json"])
    except Exception:  # The caller reports the missing label, which is the error that matters.
        return []
    return list(content) if isinstance(content, dict) else []
