"""The facts behind a table of methods by metrics, for its protocol and its other outputs."""

from dataclasses import replace
from typing import NamedTuple

import numpy as np
from PIL import Image

from ...analysis.report.encoding import encode_rgb_image
from ...analysis.report.gallery import Gallery
from ...core.facts import Fact
from ...core.storage.parts import mark_value
from ...data.decoding.images import read_sample_image
from ...errors import UsageError
from ...studies.base.statement import NamedResult, Statement, state_choice, state_results
from ..analysis.aggregate import CurvesAggregate
from ..analysis.metric_grid import MetricGrid

PHOTO_SIDE = 448


class InputPicture(NamedTuple):
    """A photograph and the network's input for it, as data URIs with their sizes in words."""

    key: str
    photo: str
    photo_size: str
    input: str
    input_size: str


def list_results(grid: MetricGrid) -> list[NamedResult]:
    """Return each result of a table once, with every seed of a pool."""
    cells = (cell for column in grid.columns for cell in column.cells.values())
    groups = {group.fingerprint: group for cell in cells for group in cell.groups}
    return [
        NamedResult(
            x.settings.description, {**x.key, "model": grid.subject.models}, x.settings.method
        )
        for x in groups.values()
    ]


def state_table(aggregate: CurvesAggregate, grid: MetricGrid) -> Statement:
    """Collect the facts of a table, beginning with its images."""
    statement = state_results(list_results(grid), (), aggregate.styles.format_title)
    return replace(statement, facts={"images": _state_images(grid), **statement.facts})


def format_statement(grid: MetricGrid) -> str:
    """Return the facts of a table in the lines with which its run has begun."""
    statement = state_results(list_results(grid))
    return f"Images: {_state_images(grid).text}\n{statement.format_text()}"


def draw_input(
    aggregate: CurvesAggregate, grid: MetricGrid, gallery: Gallery
) -> InputPicture | None:
    """Draw a table's first image as its file shows it, and as the network got it."""
    stored_rows = aggregate.stored_rows
    fingerprint = list_results(grid)[0].description.fingerprint
    is_own_N = mark_value(stored_rows.rows["fingerprint"], fingerprint) & stored_rows.ok_N
    if not is_own_N.any():
        return None
    ((_, shard, key),) = stored_rows.get_image_names(stored_rows.image_N[is_own_N][:1])
    reader = gallery.get_image_reader({"fingerprint": fingerprint})
    try:
        reader.read(shard, key)
    except UsageError:
        raise
    except ValueError, OSError:  # The gallery names the images that cannot be read.
        return None
    assert reader.view.sample is not None
    decoded = read_sample_image(reader.view.sample, reader.transform.channels)
    if isinstance(decoded, np.ndarray):  # It has more than 8 bits, or other channels.
        shown_HWC = decoded[..., :3] if decoded.shape[2] > 2 else decoded[..., :1].repeat(3, 2)
        decoded = Image.fromarray((255 * shown_HWC.clip(0, 1)).round().astype(np.uint8))
    photo = decoded.convert("RGB")
    photo.thumbnail((PHOTO_SIDE, PHOTO_SIDE))
    return InputPicture(
        key=key,
        photo=encode_rgb_image(np.asarray(photo) / 255),
        photo_size=f"{decoded.width} x {decoded.height} (width x height)",
        input=encode_rgb_image(reader.pixels_HWC),
        input_size=" x ".join(map(str, reader.pixels_HWC.shape[1::-1])),
    )


def _state_images(grid: MetricGrid) -> Fact:
    subject = grid.subject
    chosen = subject.selections.describe()
    is_given = any(selection.format_settings() for selection in subject.selections.coverages)
    text = subject.images + f": {chosen}" * bool(chosen and not subject.caveats)
    settings = ("dataset.split", "dataset.limit", "dataset.seed")
    fact = state_choice(chosen, text, *settings, is_given=is_given)
    return replace(fact, source="assumed", origin="an open choice") if subject.caveats else fact
