"""Keep two data sets with the same name from sharing their default run directory."""

from collections.abc import Iterable, Mapping
from typing import Any

from ...core.storage import Storage
from ...errors import UsageError
from ..config import history
from ..config.dataset_names import list_dataset_places
from .expectations import read_recorded_settings


def check_run_directory(settings: Mapping[str, Any]) -> None:
    """Refuse a default run directory that holds results for images in another place.

    Their report would be replaced. An explicit `out=` is trusted.
    """
    check_sweep_directories([settings])


def check_sweep_directories(cells: Iterable[Mapping[str, Any]]) -> None:
    """Do the same for a sweep. One cell of each directory must have the recorded images."""
    if any(word.lstrip("+").startswith("out=") for word in history.CURRENT_COMMAND):
        return
    places_by_out: dict[str, list[set[str]]] = {}
    for settings in cells:
        places = list_dataset_places(settings["dataset"])
        places_by_out.setdefault(settings["out"], []).append(places)
    for out, new in places_by_out.items():
        old = [list_dataset_places(own["dataset"]) for own in read_recorded_settings(Storage(out))]
        if old and not any(first <= second or second <= first for first in old for second in new):
            raise UsageError(
                f"{out} already has results for {min(old[0])}. Add out=runs/<another name> for "
                f"the images in {min(new[0])}, or out={out} if they are the same images."
            )
