"""What `explain` and `judge` return: orders, curves, areas, and a picture of them."""

import io
import math
import os
import sys
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from textwrap import shorten
from typing import Any, Literal

import matplotlib
import numpy as np
from matplotlib.figure import Figure
from matplotlib.patches import Rectangle
from PIL import Image, ImageShow

from pipeline.errors import UsageError
from pipeline.game import OBJECTIVES, Objective
from pipeline.methods import Attribution
from pipeline.players import compute_assigned_values, compute_rank_scores, compute_two_sided_values
from pipeline.report import figures

MOST = 200
"""Rows of a figure: a picture of more would be higher than matplotlib can draw."""
HEAT = matplotlib.colormaps["turbo"]
_DRAWN: list[int] = []
"""What was shown last in a notebook, and in which cell."""


@dataclass(frozen=True, kw_only=True, repr=False)
class Curve:
    """Of one image: arrays over the G points of the curve. `auc_*`: trapezoids over `fraction`;
    `flip`: first k at which the target becomes (insertion) or stops being the prediction. `value`
    of `measure`: what the judge says in one number; of one that plays no curve the rest is empty.
    Of a scalar output `log_odds` is the output itself, and all that speaks of classes is empty.
    """

    measure: str
    value: float
    fraction: np.ndarray = field(default_factory=lambda: np.zeros(0))
    probability: np.ndarray = field(default_factory=lambda: np.zeros(0))
    log_odds: np.ndarray = field(default_factory=lambda: np.zeros(0))
    top1: np.ndarray = field(default_factory=lambda: np.zeros(0, bool))
    auc_probability: float = math.nan
    auc_top1: float = math.nan
    flip: int | None = None
    curve_masking: str | None = None

    @property
    def output(self) -> np.ndarray:
        """The probability along the curve, or a scalar output."""
        return self.probability if len(self.probability) else self.log_odds

    def __repr__(self) -> str:
        return f"<Curve of {len(self.fraction)} points, {self.measure} {self.value:.4g}>"


@dataclass(frozen=True, kw_only=True, repr=False)
class Explained:
    """B images explained. Lists hold an item an image, and the only item of a list is read without
    [0] as well as with it; a dict of them has an item an objective.

    `pixels`: uint8 (H, W, C) as the model sees them; `regions`: the player of each pixel (H, W);
    `said`: where no class is explained, what is: the columns of rows, `box` and others, by name;
    `names`: of classes by index, where known.
    """

    pixels: Sequence[np.ndarray]
    regions: Sequence[np.ndarray]
    attributions: Sequence[Mapping[Objective, Attribution]]
    curves: Sequence[Mapping[Objective, Curve]]
    prediction: Sequence[int]
    target: Sequence[int]
    forwards: int
    said: Sequence[Mapping[str, Any]] = ()
    names: Sequence[str] = ()

    def __repr__(self) -> str:
        """The first images: what is explained, and how many players are enough for it."""
        shown = [self.answer(i) for i in range(len(self.target))[:3]]
        more = ["..."] if len(self.target) > 3 else []
        images = f"{len(self.target)} image{'s' if len(self.target) > 1 else ''}"
        return f"<Explained {images}, {self.objective}; {'; '.join([*shown, *more])}>"

    @property
    def objective(self) -> Objective:
        """The first that the method serves, of which the properties below speak."""
        return next(iter(self.attributions[0]))

    def answer(self, i: int = 0) -> str:
        """What was found of an image, such as "Egyptian cat: 4 of 49 patches are enough"."""
        curve, about = self.curves[i].get("insertion"), self._explained(i)
        if curve is None or curve.flip is None or any(self.said):
            one = self.curve[i]
            return f"{about}: {one.measure} {one.value:.4g}"
        verb = "is" if curve.flip == 1 else "are"
        return f"{about}: {curve.flip} of {self._n_players(i)} patches {verb} enough"

    @property
    def order(self) -> list[list[int]]:
        """Players of each image, most important first."""
        return _read([found[self.objective].order for found in self.attributions])

    @property
    def scores(self) -> list[np.ndarray]:
        """Importance per player (N,): the method's own, or else n - k for the k-th pick, over n."""
        return [self._scores(i) for i in range(len(self.pixels))]

    @property
    def heat_BHW(self) -> np.ndarray:
        """Each pixel's player's score."""
        pairs = zip(self.scores, self.regions, strict=True)
        return np.stack([scores_N[regions_HW] for scores_N, regions_HW in pairs])

    def maps(self, kind: Literal["rank", "assigned"]) -> np.ndarray:
        """Maps (B, H, W) in which every pixel has a value, players without a place the lowest.

        `rank`: n - k for the k-th pick. `assigned`: 1 to 0, falling by what each pick changes (see
        `pipeline.players`): in the target's probability, of both curves where one order
        serves both.
        """
        if kind not in ("rank", "assigned"):
            raise UsageError(f"kind={kind!r}: use 'rank' or 'assigned'")
        values = self._ranks if kind == "rank" else self._assigned
        return np.stack([values(i)[regions_HW] for i, regions_HW in enumerate(self.regions)])

    @property
    def curve(self) -> list[Curve]:
        """Of `objective`; `curves` holds those of all."""
        return _read([curves[self.objective] for curves in self.curves])

    @property
    def auc(self) -> np.ndarray:
        """Area under each image's probability curve, (B,); of a scalar output, under its own."""
        areas = [c.auc_probability if len(c.probability) else c.value for c in self.curve]
        return np.array(areas).view(_Areas)

    def figure(self) -> Figure:
        """A row an image: what the model sees, the players that are enough for it, or heat where
        there is no such number, and the curves; of the first MOST."""
        rows = min(len(self.pixels), MOST)
        figure = Figure(figsize=(9.0, 2.9 * rows), layout="constrained")
        for i, (photo, over, plot) in enumerate(figure.subplots(rows, 3, squeeze=False)):
            about, _, found = self.answer(i).rpartition(": ")
            photo.imshow(self.pixels[i])
            photo.set_title(shorten(about, 34))
            over.imshow(self._lit(i))
            over.set_title(found if found.endswith("enough") else "first picks are red")
            if box := (self.said[i].get("box") if self.said else None):
                left, top, right, bottom = box
                frame = {"fill": False, "edgecolor": "white", "linewidth": 2}
                photo.add_patch(Rectangle((left, top), right - left, bottom - top, **frame))
            for axes in (photo, over):
                axes.set_axis_off()
            for objective, curve in self.curves[i].items():
                label = f"{objective}, {curve.measure} {curve.value:.3f}"
                label = label.replace("auc_probability", "AUC")
                plot.plot(curve.fraction, curve.output, lw=1.8, label=label)
            plot.set(xlim=(0, 1), xlabel="fraction of pixels")
            scalar = not any(len(curve.probability) for curve in self.curves[i].values())
            if not scalar:
                plot.set_ylim(-0.02, 1.02)
            plot.set_title("output" if scalar else "probability")
            plot.legend(fontsize=8, frameon=False)
            plot.grid(alpha=0.25)
        return figure

    def show(self) -> "Explained":
        """Say what was found, and display the figure in a notebook, else open it as a picture;
        where no program can, say in which file it is."""
        picture = self._png()
        shell = _notebook()
        if shell is not None:
            from IPython.display import Image as Shown  # type: ignore[import-not-found]
            from IPython.display import display  # type: ignore[import-not-found]

            display(Shown(picture))
            _DRAWN[:] = [id(self), shell.execution_count]
            return self
        for i in range(len(self.target))[:3]:
            print(self.answer(i))
        if ImageShow._viewers and _has_display():
            Image.open(io.BytesIO(picture)).show()
        else:
            with tempfile.NamedTemporaryFile(suffix=".png", delete=False) as file:
                file.write(picture)
            print(
                f"no program here opens pictures: see {file.name}, or save one by "
                '.figure().savefig("found.png")'
            )
        return self

    def _repr_png_(self) -> bytes | None:
        """The figure, as notebooks ask for it; none in a cell that has shown it."""
        shell = _notebook()
        if shell is not None and [id(self), shell.execution_count] == _DRAWN:
            return None
        return self._png()

    def _png(self) -> bytes:
        buffer = io.BytesIO()
        self.figure().savefig(buffer, format="png", dpi=110, metadata={"Software": None})
        return buffer.getvalue()

    def _lit(self, i: int) -> np.ndarray:
        """The photograph with the players lit that are enough, or under heat."""
        curve, heat_HW = self.curves[i].get("insertion"), self.scores[i][self.regions[i]]
        if curve is None or not curve.flip or any(self.said):
            return _overlay(self.pixels[i], heat_HW)
        first = self.attributions[i]["insertion"].order[: curve.flip]
        return figures.highlight_image(self.pixels[i] / 255, np.isin(self.regions[i], first))

    def _explained(self, i: int) -> str:
        """Words of an answer, in quotes, or a class."""
        if phrase := (self.said[i].get("phrase") if self.said else None):
            return f'"{shorten(phrase, 40)}"'
        target = self.target[i]
        known = not any(self.said) and isinstance(target, int) and target < len(self.names)
        return self.names[target].partition(",")[0] if known else f"class {target}"

    def _scores(self, i: int) -> np.ndarray:
        found = self.attributions[i][self.objective]
        if found.scores_N is not None:
            return found.scores_N.float().numpy()
        return (self._ranks(i) / self._n_players(i)).astype(np.float32)

    def _ranks(self, i: int) -> np.ndarray:
        return compute_rank_scores(self.order[i], self._n_players(i))

    def _assigned(self, i: int) -> np.ndarray:
        found, curves = self.attributions[i], self.curves[i]
        order, values_G = self.order[i], curves[self.objective].output
        if all(o in found and found[o].order == order for o in OBJECTIVES):
            shown, left = (curves[objective].output for objective in OBJECTIVES)
            values_G = compute_two_sided_values(shown, left)
        return compute_assigned_values(order, values_G[: len(order) + 1], self._n_players(i))

    def _n_players(self, i: int) -> int:
        return int(self.regions[i].max()) + 1


class _Alone(list):
    """The only item of a list, which is read as that item too."""

    __hash__ = None  # type: ignore[assignment]

    def __getattr__(self, name: str) -> Any:
        return getattr(self[0], name)

    def __eq__(self, other: object) -> bool:
        return super().__eq__(other) or self[0] == other


class _Areas(np.ndarray):
    """A number for each image; one alone is formatted and converted as a number."""

    def __format__(self, how: str) -> str:
        return format(self.item(), how) if self.size == 1 else super().__format__(how)

    def __float__(self) -> float:
        return float(self.item())


def _read(found: list[Any]) -> list[Any]:
    return _Alone(found) if len(found) == 1 else found


def _has_display() -> bool:
    """Whether a program could show a picture, of which Linux has some that cannot."""
    return sys.platform != "linux" or bool({"DISPLAY", "WAYLAND_DISPLAY"} & os.environ.keys())


def _notebook() -> Any:
    """IPython's shell, where it can display pictures."""
    shell = getattr(sys.modules.get("IPython"), "get_ipython", lambda: None)()
    return None if shell is None or "Terminal" in type(shell).__name__ else shell


def _overlay(pixels_HWC: np.ndarray, heat_HW: np.ndarray) -> np.ndarray:
    low, high = float(heat_HW.min()), float(heat_HW.max())
    level_HW = (heat_HW - low) / max(high - low, 1e-12)
    return (0.5 * pixels_HWC / 255 + 0.5 * HEAT(level_HW)[..., :3]).clip(0, 1)
