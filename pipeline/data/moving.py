"""Say where a command's images are, and point stored settings to files that have moved."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from .archive_names import is_pipe
from .locations import to_local_path


class CommandPlaces(NamedTuple):
    """What a command says about images, beyond the settings of each dataset that it opens.

    Attributes:
        directories: The run directories, whose samples from earlier releases are kept.
        moved_images: The setting `shards`, which is the new location of their images.
    """

    directories: Sequence[str] = ()
    moved_images: str | list[str] | None = None


_command_places = [CommandPlaces()]


@contextmanager
def use_command_locations(directories: Iterable[str], moved_images: Any = None) -> Iterator[None]:
    """Within this context, datasets follow a command's run directories and its setting `shards`."""
    places = CommandPlaces(list(dict.fromkeys(directories)), make_absolute(moved_images))
    _command_places.append(places)
    try:
        yield
    finally:
        _command_places.pop()


def get_command_places() -> CommandPlaces:
    """Return the places of the running command. There are none outside a command."""
    return _command_places[-1]


def make_absolute(location: Any) -> Any:
    """Resolve the local paths in a value of `shards` or `dataset.path`, which may be a list."""
    if isinstance(location, list):
        return list(map(make_absolute, location))
    if not location or is_pipe(str(location)):
        return location
    return to_local_path(str(location)) or location


def relocate_dataset(dataset: Mapping[str, Any], location: Any) -> dict[str, Any]:
    """Copy the settings of a dataset with another folder or other tars.

    `location` replaces `path` or `shards`. None means that the files have not moved.
    """
    if not location:
        return dict(dataset)
    return {**dataset, "path" if "path" in dataset else "shards": location}


@dataclass(frozen=True, kw_only=True)
class MovedFiles:
    """The new locations of a run's inputs. None means that the files have not moved.

    Attributes:
        images: The folder or the tars.
        dataset: Other paths below `dataset`, such as `boxes`.
        masks: The folder of the masks.
    """

    images: Any = None
    dataset: Mapping[str, Any] = field(default_factory=dict)
    masks: str | None = None

    def update_dataset(self, dataset: Mapping[str, Any]) -> dict[str, Any]:
        """Copy the settings of a dataset with the new locations."""
        return relocate_dataset(dataset, self.images) | dict(self.dataset)

    def update_settings(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Copy the stored settings of one metric. It keeps a folder other than `masks.folder`."""
        updated = dict(settings)
        if "dataset" in settings:
            updated["dataset"] = self.update_dataset(settings["dataset"])
        if self.masks:
            masks = settings.get("masks") or {}
            updated["masks"] = masks | {"folder": self.masks}
            for name, metric in settings.get("metrics", {}).items():
                if metric.get("folder") and masks.get("folder") in (None, metric["folder"]):
                    updated["metrics"] = {name: metric | {"folder": self.masks}}
        return updated
