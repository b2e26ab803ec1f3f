"""The public functions that yield the maps of a run or write them to files."""

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, fields
from importlib.util import find_spec
from itertools import chain

import numpy as np

from ...analysis.statistics import IMAGE_COLUMNS
from ...core.components.limits import EXPORT_FORMATS, EXPORT_SIZES
from ...core.storage import RunDir, Storage, open_rows
from ...core.storage.parts import find_distinct_rows
from ...data.run_images import check_images
from ...errors import UsageError
from ..rows import CURVES
from .drawing import REQUIRED_COLUMNS, MapRenderer
from .index import MapIndex
from .selection import RowSelection, select_rows
from .sinks import FileSink, ZarrSink
from .writing import MapWriter, ProgressCallback

logger = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class Map:
    """The attribution map of one method for one image.

    Attributes:
        dataset: The name of the image's dataset.
        shard: The name of the image's shard.
        key: The key of the image in its shard.
        method: The name of the method.
        objective: "insertion" or "deletion", or None if both objectives have the same map.
        target: The explained class.
        prediction: The model's top-1 class for the whole image.
        values: A float32 (H, W) array for `heat`, an int32 (H, W) array for `order`, or an
            (H, W, 3) array of colours between 0 and 1 for `overlay`.
    """

    dataset: str
    shard: str
    key: str
    method: str
    objective: str | None
    target: int
    prediction: int
    values: np.ndarray


@dataclass(frozen=True, kw_only=True)
class Exported:
    """The summary of an export.

    Attributes:
        to: The path or URL of the destination.
        maps: The number of requested maps that now exist, including maps from earlier exports.
        written: The number of maps that this call wrote.
        size: The total bytes of the `maps`. For Zarr, this is the size before compression.
        failed: The number of maps that do not exist because their rows have failed.
        problems: An error message for each other map that could not be drawn.
    """

    to: str
    maps: int
    written: int
    size: int
    failed: int
    problems: Sequence[str]


def _ignore_progress(n_maps: int) -> AbstractContextManager[ProgressCallback]:
    """Return a progress context that displays nothing."""
    return nullcontext(lambda n_finished: None)


def maps(
    out: str,
    what: str = "heat",
    *,
    only: Sequence[str] = (),
    size: str = "stored",
    plugins: Sequence[str] = (),
    rows: str = "current",
) -> Iterator[Map]:
    """Compute the maps of a run from its stored rows, one map at a time.

    Args:
        out: The path or URL of the run directory.
        what: "heat", "gain", "order" or "overlay". The package's docstring describes them.
        only: The names of the methods to include. By default, all methods are included.
        size: "stored" leaves a heatmap at its stored size, and gives other maps the size of the
            model's input. "input" enlarges heatmaps to that size, and "image" enlarges all maps to
            the original size. With "image", pixels that the model did not see are NaN in `heat`, -1
            in `order`, and transparent in `overlay`, which then has four channels.
        plugins: Other packages whose classes the run's provenance may name.
        rows: The stored rows to use: "current", "last" or "all". See `storage.open_rows`.

    Returns:
        An iterator over the maps. A map that cannot be drawn is skipped with a logged warning.

    Raises:
        UsageError: If an argument is invalid, or the run lacks the requested rows. The iterator
            also raises it if the run's dataset is needed and cannot be opened.
    """
    _resolve_format(what, None, size)
    run = open_rows(out, CURVES, rows)
    selection, renderer = _open_run(run, what, only, size, plugins)
    return _iter_maps(selection, renderer)


def export(
    out: str,
    what: str = "heat",
    format: str | None = None,
    *,
    only: Sequence[str] = (),
    to: str | None = None,
    size: str = "stored",
    workers: int = 4,
    plugins: Sequence[str] = (),
    rows: str = "current",
    progress: Callable[[int], AbstractContextManager[ProgressCallback]] = _ignore_progress,
) -> Exported:
    """Write the maps of a run that are missing or outdated, and a Parquet index of all maps.

    Earlier maps of images that have since been removed or changed are deleted.

    Args:
        out: The path or URL of the run directory.
        what: "heat", "gain", "order" or "overlay". The package's docstring describes them.
        format: "npy", "png" or "zarr". The default is "png" for overlays and "npy" otherwise.
        only: The names of the methods to include. By default, all methods are included.
        to: The destination directory or fsspec URL. The default is `<out>/maps/<what>_<format>`.
        size: "stored", "input" or "image", as for `maps`. The last two end the default of `to`.
        workers: The number of threads that draw and write maps.
        plugins: Other packages whose classes the run's provenance may name.
        rows: The stored rows to use: "current", "last" or "all". See `storage.open_rows`.
        progress: A function that receives the total number of maps and returns a context manager.
            The context's value is called with the number of newly finished maps.

    Returns:
        The destination and the counts of maps. A map that cannot be drawn raises no error, but is
        listed in `problems`.

    Raises:
        UsageError: If an argument is invalid, the run lacks the requested rows or its dataset, or
            the destination contains another export.
        RunError: If a file cannot be written.
    """
    format = _resolve_format(what, format, size)
    run = open_rows(out, CURVES, rows)
    selection, renderer = _open_run(run, what, only, size, plugins)
    plain_size = "stored" if what in ("heat", "gain") else "input"
    size = plain_size if size == "stored" else size
    default_name = f"{what}_{format}" if size == plain_size else f"{what}_{format}_{size}"
    destination = Storage(to or f"{out.rstrip('/')}/maps/{default_name}")
    description = {"what": what, "format": format, "size": size}
    if to is not None:  # An export inside the run directory may be moved together with the run.
        description["out"] = selection.run.path()
    index = MapIndex(destination, description)
    sink = ZarrSink(destination, what, index) if format == "zarr" else FileSink(destination, format)
    writer = MapWriter(renderer, index, sink)
    if run.outdated:
        writer.remove_outdated_maps(run.outdated)
    with progress(selection.n_maps) as report_progress:
        writer.run(selection.iter_images(REQUIRED_COLUMNS), workers, report_progress)
    return Exported(
        to=destination.out,
        maps=writer.n_existing + writer.n_written,
        written=writer.n_written,
        size=writer.total_bytes,
        failed=selection.n_failed,
        problems=writer.problems,
    )


def _resolve_format(what: str, format: str | None, size: str) -> str:
    """Return the format or its default for `what`, or raise `UsageError` for invalid values."""
    for name, value, choices in (("what", what, EXPORT_FORMATS), ("size", size, EXPORT_SIZES)):
        if value not in choices:
            raise UsageError(f"{name}={value}: The value must be one of {', '.join(choices)}.")
    allowed_formats = EXPORT_FORMATS[what]
    format = format or allowed_formats[0]
    if format not in allowed_formats:
        raise UsageError(
            f"format={format}: This format cannot store what={what}. Use "
            f"format={' or '.join(allowed_formats)}."
        )
    if format == "zarr" and find_spec("zarr") is None:
        raise UsageError(
            "format=zarr: Zarr is not installed. Run `pip install 'pixel-quorum[zarr]'`."
        )
    return format


def _open_run(
    run: RunDir, what: str, only: Sequence[str], size: str, plugins: Sequence[str]
) -> tuple[RowSelection, MapRenderer]:
    """Select the rows of a run that become maps, and create the renderer for them."""
    selection = select_rows(run, only, split_by_metric=what == "overlay")
    images = run.map_part_tables(
        IMAGE_COLUMNS, lambda _, x: find_distinct_rows(x, IMAGE_COLUMNS)[0]
    )
    check_images(run, chain.from_iterable(images), plugins)
    return selection, MapRenderer(run, what, size, plugins)


def _iter_maps(selection: RowSelection, renderer: MapRenderer) -> Iterator[Map]:
    """Draw the map of every successful selected row, and log the maps that cannot be drawn."""
    columns = [field.name for field in fields(Map) if field.name != "values"]
    for rows in selection.iter_images(REQUIRED_COLUMNS):
        for row, result in renderer.image([row for row in rows if row["status"] == "ok"]):
            if isinstance(result, np.ndarray):
                yield Map(**{column: row[column] for column in columns}, values=result)
            else:
                logger.warning("%s", result)
