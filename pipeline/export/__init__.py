"""Maps of all images of a run directory at full size: as arrays, or as files that others can read.

    for found in maps("runs/mine", only=["gradcam"]):
        found.key, found.values  # float32 (H, W)

`heat` is a value for each pixel of the image as the model saw it. Of methods that rank pixels it is
what the run has kept of it, at most 56 x 56 cells in units of the largest magnitude, interpolated.
Other methods order players: their rank is the heat, 1 for the first pick down to 0, the same on the
whole player. `order` is each pixel's place in the order, 0 first, -1 for none. `overlay` is the
photograph with smooth heat over it.
"""

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, fields
from importlib.util import find_spec

import numpy as np

from pipeline.components.limits import EXPORT_FORMATS, EXPORT_SIZES
from pipeline.errors import UsageError
from pipeline.evaluation.rows import CURVES
from pipeline.export.drawing import REQUIRED_COLUMNS, MapRenderer
from pipeline.export.index import MapIndex
from pipeline.export.selection import RowSelection, select_rows
from pipeline.export.writing import FileSink, MapWriter, ProgressCallback, ZarrSink
from pipeline.storage import RunDir, Storage

logger = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class Map:
    """A map of one image; `objective` is None where it serves all. `values`: float32 (H, W), int32
    of an order, or an overlay's colours in 0..1, (H, W, 3)."""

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
    """Maps that are there now, `written` of them just now, and their bytes, in arrays before
    compression; `failed`: maps that there are none of, since their rows have failed; `problems`:
    why others could not be drawn."""

    to: str
    maps: int
    written: int
    size: int
    failed: int
    problems: Sequence[str]


def _silent(maps: int) -> AbstractContextManager[ProgressCallback]:
    return nullcontext(lambda more: None)


def maps(
    out: str,
    what: str = "heat",
    *,
    only: Sequence[str] = (),
    size: str = "input",
    plugins: Sequence[str] = (),
) -> Iterator[Map]:
    """Maps of a run directory, one at a time.

    `only`: methods, all where empty. `size`: that of the model's `input`, or of the photograph
    (`image`), where a pixel that the model did not see is NaN, of an order -1, of an overlay
    transparent (H, W, 4). `plugins`: packages whose classes the run may name. Images that cannot be
    drawn are logged. Raises UsageError for what cannot be had.
    """
    _fitting(what, None, size)
    chosen, drawing = _opened(out, what, only, size, plugins)
    return _drawn(chosen, drawing)


def export(
    out: str,
    what: str = "heat",
    format: str | None = None,
    *,
    only: Sequence[str] = (),
    to: str | None = None,
    size: str = "input",
    workers: int = 4,
    plugins: Sequence[str] = (),
    progress: Callable[[int], AbstractContextManager[ProgressCallback]] = _silent,
) -> Exported:
    """Write the maps that are not there yet, and an index of all; arguments as `maps` has them.

    `format`: one of FORMATS[what], the first where None. `to`: a folder or fsspec URL; None:
    <out>/maps/<what>_<format>. `workers`: threads. `progress`: given how many maps there will be,
    what hears of each. Raises UsageError for what cannot be had, RunError where writing fails.
    """
    format = _fitting(what, format, size)
    chosen, drawing = _opened(out, what, only, size, plugins)
    name = f"{what}_{format}" + ("_image" if size == "image" else "")
    place = Storage(to or f"{out.rstrip('/')}/maps/{name}")
    made = {"what": what, "format": format, "size": size}
    if to is not None:  # else it may be moved with the run
        made["out"] = chosen.run.path()
    index = MapIndex(place, made)
    sink = ZarrSink(place, what, index) if format == "zarr" else FileSink(place, format)
    writing = MapWriter(drawing, index, sink)
    with progress(chosen.maps) as told:
        writing.run(chosen.images(REQUIRED_COLUMNS), workers, told)
    return Exported(
        to=place.out,
        maps=writing.there + writing.written,
        written=writing.written,
        size=writing.size,
        failed=chosen.failed,
        problems=writing.problems,
    )


def _fitting(what: str, format: str | None, size: str) -> str:
    """The format. Raises UsageError for words that are none, or do not fit together."""
    for name, word, known in (("what", what, EXPORT_FORMATS), ("size", size, EXPORT_SIZES)):
        if word not in known:
            raise UsageError(f"{name}={word}: give one of {', '.join(known)}")
    format = format or EXPORT_FORMATS[what][0]
    if format not in EXPORT_FORMATS[what]:
        fits = " or ".join(EXPORT_FORMATS[what])
        raise UsageError(f"format={format} does not fit what={what}: give format={fits}")
    if format == "zarr" and find_spec("zarr") is None:
        raise UsageError("format=zarr needs Zarr: pip install 'pixel-quorum[zarr]'")
    return format


def _opened(
    out: str, what: str, only: Sequence[str], size: str, plugins: Sequence[str]
) -> tuple[RowSelection, MapRenderer]:
    run = RunDir(out, CURVES)
    provenance = run.read_all_metadata()
    chosen = select_rows(run, provenance, only, judged=what == "overlay")
    return chosen, MapRenderer(provenance, what, size, plugins)


def _drawn(chosen: RowSelection, drawing: MapRenderer) -> Iterator[Map]:
    said = [field.name for field in fields(Map) if field.name != "values"]
    for rows in chosen.images(REQUIRED_COLUMNS):
        for row, found in drawing.image([row for row in rows if row["status"] == "ok"]):
            if isinstance(found, np.ndarray):
                yield Map(**{name: row[name] for name in said}, values=found)
            else:
                logger.warning("%s", found)
