"""Keep two folders of images with the same name from sharing their default run directory."""

import os
import re
from collections.abc import Mapping
from typing import Any

from ...core.storage import Storage
from ...errors import UsageError
from ..config import history
from .expectations import read_recorded_settings


def check_run_directory(settings: Mapping[str, Any]) -> None:
    """Refuse a default run directory that holds results for another folder with the same name.

    The report of the second folder would replace that of the first. An explicit `out=` is trusted,
    and so is a sweep, whose cells share a report.
    """
    if any(word == "-m" or word.startswith("out=") for word in history.CURRENT_COMMAND):
        return
    out = settings["out"]
    new_roots = _list_image_roots(settings["dataset"])
    old_roots = [
        root
        for stored in read_recorded_settings(Storage(out))
        for root in _list_image_roots(stored["dataset"])
    ]
    is_related = any(
        old.startswith(new) or new.startswith(old) for old in old_roots for new in new_roots
    )
    if old_roots and new_roots and not is_related:
        raise UsageError(
            f"{out} already has results for {old_roots[0]}. Add out=runs/<another name> for "
            f"the images in {new_roots[0]}, or out={out} if they are the same images."
        )


def _list_image_roots(dataset_settings: Mapping[str, Any]) -> list[str]:
    """Return each `dataset.path` as an absolute path, cut off at its first wildcard.

    The list is empty for a dataset without `path`, such as tar shards.
    """
    paths = dataset_settings.get("path") or []
    if isinstance(paths, str):
        paths = [paths]
    return [os.path.abspath(re.split(r"[*?\[{]", path)[0]) for path in paths]
