"""Let the steps of one command share the listing of a dataset's files and annotations.

Each step opens the dataset with its own selection of images. It would otherwise walk all folders
and parse all annotations again, which for a large folder takes longer than the step itself.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import fields
from functools import cached_property, wraps
from typing import Any

PATH_SETTINGS = ("image_root", "path", "shards")
"""The settings of a dataset that say where its images are."""
SELECTION_SETTINGS = ("limit", "per_class", "seed", "slice", "keys")
"""The settings of a dataset that only choose among its listed images."""
IMAGE_OPTIONS = [f"dataset.{name}" for name in ("split", "only_with_boxes", *SELECTION_SETTINGS)]
"""The options of a sweep that choose images, and that no fingerprint covers."""

_open_scopes: list[dict[tuple[Callable, str], Any]] = []


@contextmanager
def share_listings() -> Iterator[None]:
    """Within this context, list each source once. Files that are added meanwhile are not seen."""
    _open_scopes.append({})
    try:
        yield
    finally:
        _open_scopes.pop()


def shared_listing[Listing](compute: Callable[[Any], Listing]) -> cached_property[Listing]:
    """Make a cached property that datasets share if they differ only in their selection."""

    @wraps(compute)
    def get_listing(data: Any) -> Listing:
        if not _open_scopes:
            return compute(data)
        names = [field.name for field in fields(data) if field.name not in SELECTION_SETTINGS]
        key = compute, repr([type(data), *(getattr(data, name) for name in names)])
        listings = _open_scopes[0]
        if key not in listings:
            listings[key] = compute(data)
        return listings[key]

    return cached_property(get_listing)
