"""Recognise the data set objects that an earlier release has stored in a run directory."""

from pathlib import Path

from ...runtime.verification.expectations import read_recorded_settings
from ..storage import Storage


def read_image_roots(folder: Path) -> list[str]:
    """Return where the images of a folder's list have been, which only the settings recorded."""
    run = Storage(str(folder.parent.parent))
    datasets = [settings["dataset"] for settings in read_recorded_settings(run)]
    own = (entry for entry in datasets if Path(str(entry.get("path"))).parent.name == folder.name)
    return [entry["image_root"] for entry in own if entry.get("image_root")]
