"""The presentation of one shortcut in the report and in trackers."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np

from ....analysis.report.templates import render_template
from ..editing.tiles import decode_tile
from ..results import StoredFindings
from ..shortcut import Row, Shortcut


@dataclass(frozen=True)
class Sheet[Finding: Shortcut]:
    """Shows the statement and the stored pictures of any shortcut. Subclasses show more."""

    stored: StoredFindings
    finding: Finding

    @property
    def class_name(self) -> str:
        """The name of the shortcut's class in quotes."""
        return self.stored.quote_class(self.finding.target)

    @property
    def gallery_images(self) -> Sequence[Row]:
        """The images with this shortcut, as a filter for the report's gallery. Empty by default."""
        return ()

    @property
    def linked_images(self) -> Sequence[Row]:
        """The gallery images that this shortcut's report entry links to. Empty by default."""
        return ()

    def render(self, gallery_link: str, *, has_images: bool) -> str:
        """Render a shortcut's description and example thumbnails as HTML for the report."""
        return render_template(
            Path(__file__).with_suffix(".html"),
            id=self.finding.id,
            statement=self.stored.describe(self.finding),
            images=self.finding.pictures if has_images else [],
            caption=self.finding.wording.caption,
        )

    def draw_examples(self) -> list[np.ndarray]:
        """Return uint8 pictures (H, W, 3) of the shortcut, all of the same size."""
        return list(map(decode_tile, self.finding.pictures))
