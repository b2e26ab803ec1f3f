"""Is the heat inside the object's boxes? For samples that have boxes.

Pointing game (Zhang et al., ECCV 2016): whether the hottest pixel, with a tolerance, lies in a box.
Energy (Wang et al., CVPR-W 2020): which share of all positive heat does.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar, Literal

from torch import Tensor

from pipeline.components.limits import Component, at_least, setting
from pipeline.errors import UsageError
from pipeline.game import Game, Objective
from pipeline.methods import Attribution
from pipeline.metrics import Verdict, compute_pixel_importance
from pipeline.players.label_maps import rasterise_boxes, read_sample_boxes


@dataclass(frozen=True, kw_only=True)
class Boxes(Component, place="judge"):
    """Boxes are of the image as it is stored and turn with it, or of the upright one where
    dataset.exif=true says so."""

    component_id: ClassVar[str] = "pipeline.judges.boxes.Boxes"

    measure: Literal["pointing", "energy"] = "pointing"
    field: str = "boxes"  # of the sample's json: a box or a list of boxes, in pixels of the image
    # xyxy: left, top, right, bottom | xywh: left, top, width, height
    form: Literal["xyxy", "xywh"] = "xyxy"
    tolerance: int = setting(15, at_least(0))  # pixels of the model's input; of pointing alone

    more_is_better: ClassVar[Mapping[str, bool]] = {"pointing": True, "energy": True}

    @property
    def members(self) -> tuple[str, ...]:
        return ("json",)

    def forwards(self, n_players: int) -> int:
        return 0

    def judge(self, found: Attribution, objective: Objective, game: Game) -> Verdict:
        """0 or 1, or a share. Raises ValueError for a sample without boxes that can be seen."""
        yield from ()
        assert game.view is not None
        if game.view.blank:  # tries the settings, and has no boxes
            return {"measure": self.measure, "value": 0.0}
        if game.view.sample is None:
            raise UsageError("judge: boxes are of a data set's samples")
        boxes = read_sample_boxes(game.view.sample, self.field)
        inside_HW = rasterise_boxes(boxes, self.form, game.view.sample, game.view.preprocessing)
        heat_HW = compute_pixel_importance(found, game)
        if self.measure == "energy":
            positive_HW = heat_HW.double().clamp_min(0)
            if not positive_HW.sum():
                raise ValueError("energy in boxes: no pixel has positive heat")
            value = float(positive_HW[inside_HW].sum() / positive_HW.sum())
        else:
            row, column = divmod(int(heat_HW.argmax()), heat_HW.shape[1])
            value = float(_near(inside_HW, row, column, self.tolerance))
        return {"measure": self.measure, "value": value}


def _near(inside_HW: Tensor, row: int, column: int, tolerance: int) -> bool:
    """Whether a pixel of a box lies within the tolerance of a place."""
    rows, columns = inside_HW.nonzero().T
    return bool((((rows - row) ** 2 + (columns - column) ** 2) <= tolerance**2).any())
