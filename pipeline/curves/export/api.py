"""The public functions that yield the maps and tables of a run, or write them to files."""

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, fields
from functools import partial
from itertools import chain

import numpy as np
import pyarrow as pa

from ...core.storage import RunDir, Storage, open_rows
from ...core.storage.gaps import list_gaps
from ...data.source_changes import check_images
from ...errors import UsageError
from ...migrations.records import find_named_folders
from ..export_options import MASK_KINDS, TABLE_KINDS, ExportOptions
from ..rows import CURVES
from . import tables
from .boxes import BoxFinder
from .code import export_code
from .destination import hold_destination
from .drawing import Drawing, MapRenderer, Renderer
from .images import RowImages
from .index import MAP_SCHEMA, MASK_SCHEMA, MapIndex
from .masks import MaskRenderer
from .selection import RowSelection, select_rows
from .sinks import FileSink
from .table_files import TableWriter
from .tars import TarSink
from .writing import MapWriter, ProgressCallback
from .zarr_groups import ZarrSink

DEFAULT_WORKERS = 4
DEFAULT_WAIT_S = 600.0
Progress = Callable[[int], AbstractContextManager[ProgressCallback]]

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
        values: A float32 (H, W) array for `heat`, an int32 (H, W) array for `order`, a Boolean
            (H, W) array for `mask`, or (H, W, C) colours from 0 to 1 for `overlay` and `masked`.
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
            For a table, this and `written` are its number of rows.
        written: The number of maps that this call wrote.
        size: The total bytes of the `maps`. For Zarr, this is the size before compression.
        failed: The number of maps that do not exist because their rows have failed.
        problems: An error message for each other map that could not be drawn.
        undecided: The number of masks that do not exist because their curves show no flip.
    """

    to: str
    maps: int
    written: int
    size: int
    failed: int
    problems: Sequence[str] = ()
    undecided: int = 0


def _ignore_progress(n_maps: int) -> AbstractContextManager[ProgressCallback]:
    """Return a progress context that displays nothing."""
    return nullcontext(lambda n_finished: None)


def maps(
    out: str,
    what: str = "heat",
    *,
    only: Sequence[str] = (),
    size: str = "stored",
    top: int | str | None = None,
    plugins: Sequence[str] = (),
    rows: str = "current",
) -> Iterator[Map]:
    """Compute the maps of a run from its stored rows, one map at a time.

    Args:
        out: The path or URL of the run directory.
        what: The kind of map. The package's docstring describes them.
        only: The names of the methods to include. By default, all methods are included.
        size: "stored" leaves a heatmap at its stored size, and gives other maps the size of the
            model's input. "input" enlarges heatmaps to that size, and "image" enlarges all maps to
            the original size. With "image", pixels that the model did not see are NaN in `heat`, -1
            in `order`, and transparent in `overlay`, which then has four channels. By default, a
            `mask` has the original size, and `masked` the size before the model's crop.
        top: For `mask` and `masked`, a number of patches, a share of the area such as "10%", or
            "flip", which is the default, for the patches that decide the prediction.
        plugins: Other packages whose classes the run's provenance may name.
        rows: The stored rows to use: "current", "last" or "all". See `storage.open_rows`.

    Returns:
        An iterator over the maps. A map that cannot be drawn is skipped with a logged warning.

    Raises:
        UsageError: If an argument is invalid, or the run lacks the requested rows. The iterator
            also raises it if the run's dataset is needed and cannot be opened.
    """
    options = ExportOptions.resolve(what, "npy" if what in MASK_KINDS else None, size, top)
    if what in TABLE_KINDS:
        raise UsageError(f"what={what}: This is a table. Use `load_comparison(out).{what}`.")
    if what == "code":
        raise UsageError("what=code: These are no maps. Use `export` to write them.")
    selection = _select_checked_rows(open_rows(out, CURVES, rows), options, only, plugins)
    return _iter_maps(
        _create_renderer(selection, RowImages(selection.run, plugins), options, plugins)
    )


def read_table(what: str, rows: RunDir, run: RunDir, plugins: Sequence[str]) -> pa.Table:
    """Return the table `steps` or `pairs` of some rows, whose images are those of `run`."""
    selection = select_rows(rows, what, plugins=plugins)
    finder = BoxFinder(selection, RowImages(run, plugins), DEFAULT_WORKERS)
    batches = tables.iter_batches(what, selection, finder, lambda n_finished: None)
    schema = tables.SCHEMAS[what]
    return pa.concat_tables([schema.empty_table(), *(batch.cast(schema) for batch in batches)])


def export(
    out: str,
    what: str = "heat",
    format: str | None = None,
    *,
    only: Sequence[str] = (),
    to: str | None = None,
    size: str = "stored",
    top: int | str | None = None,
    workers: int = DEFAULT_WORKERS,
    plugins: Sequence[str] = (),
    rows: str = "current",
    wait_s: float = DEFAULT_WAIT_S,
    progress: Progress = _ignore_progress,
) -> Exported:
    """Write the maps of a run that are missing or outdated, and a Parquet index of all maps.

    Afterwards, the destination holds what a first export would write for the selected rows. The
    files of the methods and results that `only` or `rows="last"` leave out stay as they are.

    Args:
        out: The path or URL of the run directory.
        what: The kind of map or table. The package's docstring describes them.
        format: A format that `export_options.FORMATS` lists for `what`, or None for the first.
        only: The names of the methods to include. By default, all methods are included.
        to: The destination directory or fsspec URL. The default is `<out>/maps/<what>_<format>`,
            or `<out>/<what>` for a table and for the code.
        size: "stored", "input" or "image", as for `maps`. The last two end the default of `to`.
        top: The patches of a mask, as for `maps`. It is part of the default of `to`.
        workers: The number of threads that draw and write maps.
        plugins: Other packages whose classes the run's provenance may name.
        rows: The stored rows to use: "current", "last" or "all". See `storage.open_rows`.
        wait_s: The longest time to wait for another export to the same destination.
        progress: A function that receives the total number of maps and returns a context manager.
            The context's value is called with the number of newly finished maps.

    Returns:
        The destination and the counts of maps. A map that cannot be drawn raises no error, but is
        listed in `problems`.

    Raises:
        UsageError: If an argument is invalid, the run lacks the requested rows or its dataset, or
            the destination contains another export or stays in use.
        RunError: If a file cannot be written.
    """
    options = ExportOptions.resolve(what, format, size, top)
    run = open_rows(out, CURVES, rows)
    destination = Storage(to or f"{out.rstrip('/')}/{options.folder}")
    if what == "code":
        sizes = export_code(run, destination)
        n_files = len(sizes)
        return Exported(
            to=destination.out, maps=n_files, written=n_files, size=sum(sizes), failed=0
        )
    selection = _select_checked_rows(run, options, only, plugins)
    images = RowImages(run, plugins)
    hold = partial(hold_destination, destination, options.description, list_gaps(run), wait_s)
    if what in TABLE_KINDS:
        finder = BoxFinder(selection, images, workers)
        with hold(), progress(selection.n_maps) as report_progress:
            batches = tables.iter_batches(what, selection, finder, report_progress)
            return _write_table(selection, what, batches, destination, is_in_run=to is None)
    renderer = _create_renderer(selection, images, options, plugins)
    # An export inside the run directory may be moved together with the run.
    description = options.description | ({} if to is None else {"out": run.path()})
    index = MapIndex(destination, description, MASK_SCHEMA if what in MASK_KINDS else MAP_SCHEMA)
    index.check_description()
    with hold(), progress(selection.n_maps) as report_progress:
        index.check_description()  # Another export may have come first.
        return _write_maps(selection, options, renderer, index, workers, report_progress)


def _write_maps(
    selection: RowSelection,
    options: ExportOptions,
    renderer: Renderer,
    index: MapIndex,
    workers: int,
    report_progress: ProgressCallback,
) -> Exported:
    destination = index.destination
    indexed = index.list_folders()
    kept_names = {}
    if options.format != "tar":
        kept_names = find_named_folders(indexed, selection.name_own_folders())
    if options.format == "zarr":
        folders = {kept_names.get(name, name) for name in selection.name_own_folders().values()}
        sink = ZarrSink(destination, options.what, folders)
    elif options.format == "tar":
        sink = TarSink(destination)
    else:
        sink = FileSink(destination, options.format)
    writer = MapWriter(selection, renderer, index, sink, workers)
    writer.run([row["shard"] for row in indexed], kept_names, report_progress)
    if options.what in MASK_KINDS:
        index.save_as_csv()
    return Exported(
        to=destination.out,
        maps=writer.n_maps,
        written=writer.n_written,
        size=writer.total_bytes,
        failed=selection.n_failed,
        problems=writer.problems,
        undecided=renderer.n_undecided if isinstance(renderer, MaskRenderer) else 0,
    )


def _write_table(
    selection: RowSelection,
    what: str,
    batches: Iterator[pa.Table],
    destination: Storage,
    *,
    is_in_run: bool,
) -> Exported:
    if (first := next(batches, None)) is None:
        advice = " Add banzhaf_pairs or pairwise to the run's methods." if what == "pairs" else ""
        raise UsageError(f"what={what}: The selected rows have no {what}.{advice}")
    # The run directory holds the receipts of its own tables.
    storage, folder = (Storage(selection.run.out), [what]) if is_in_run else (destination, [])
    writer = TableWriter(what, selection, storage, folder)
    writer.run(chain([first], batches))
    return Exported(
        to=destination.out,
        maps=writer.n_rows,
        written=writer.n_rows,
        size=writer.total_bytes,
        failed=selection.n_failed,
    )


def _select_checked_rows(
    run: RunDir, options: ExportOptions, only: Sequence[str], plugins: Sequence[str]
) -> RowSelection:
    """Select the rows of an export, or raise `UsageError` if their images cannot serve it."""
    selection = select_rows(run, options.what, only, plugins)
    check_images(run, selection.images, plugins)
    if options.size == "image" and options.what not in TABLE_KINDS and selection.find_transformed():
        raise UsageError(
            f"what={options.what}: The run has only the results of your transform, so its maps "
            "cannot be laid over the original images. Add size=input for maps over those results."
        )
    for gap in list_gaps(run):
        logger.warning("%s", gap)
    return selection


def _create_renderer(
    selection: RowSelection, images: RowImages, options: ExportOptions, plugins: Sequence[str]
) -> Renderer:
    if options.what in MASK_KINDS:
        return MaskRenderer(selection, images, options)
    return MapRenderer(selection, images, options, plugins)


def _iter_maps(renderer: Renderer) -> Iterator[Map]:
    """Draw the map of every successful selected row, and log the maps that cannot be drawn."""
    columns = [field.name for field in fields(Map) if field.name != "values"]
    for rows in renderer.iter_images():
        for row, result in renderer.image([row for row in rows if row["status"] == "ok"]):
            if isinstance(result, Drawing):
                yield Map(**{column: row[column] for column in columns}, values=result.values)
            else:
                logger.warning("%s", result)
