"""Build the work of the first pass from the settings of the main job."""

from collections.abc import Sequence
from typing import ClassVar

from ...core.storage import RowKind
from ...inference.game.session import EngineCoroutine, ImageSession
from ...inference.masking.zero import Zero
from ...inference.players import View
from ...studies.base.work import Row, Work
from .rows import FIRST_PASS


class FirstPassWork(Work):
    """Classifies each image with the forward pass with which the main job begins."""

    kind: ClassVar[RowKind] = FIRST_PASS
    adapts_to_load: ClassVar[bool] = True

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Record the top class of the whole image."""
        assert image.sample is not None
        session = ImageSession(self.model, image, None, image.sample.key)
        prediction, _ = yield from session.evaluate_full_image(Zero(), None)
        return [{"prediction": prediction}]


build = FirstPassWork.from_settings
