"""The object that `explain` and `evaluate_heatmaps` return."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from textwrap import shorten
from typing import Any, Literal

import numpy as np
import pyarrow as pa
from matplotlib.figure import Figure

from ..analysis.report import figures, overlays
from ..analysis.report.grid import Grid, Picture, Plot, Series
from ..attribution.methods import Attribution
from ..attribution.methods.gain_map import compute_gain_map
from ..attribution.methods.interaction import StepGains
from ..attribution.methods.pairs.details import PairDetails
from ..attribution.metrics.direction import is_most_important_first
from ..curves.report.pair_links import describe_pairs, draw_links
from ..curves.report.step_gains import plot_gains
from ..errors import UsageError
from ..inference.game import OBJECTIVES, Objective
from ..inference.players import (
    compute_assigned_values,
    compute_rank_scores,
    compute_two_sided_values,
)
from . import display
from .curve import Curve

MAX_FIGURE_ROWS = 200
"""The number of images in a figure. A figure with more would be too tall for matplotlib."""
PANEL_INCHES = 2.6
PNG_DPI = 120
MAX_TITLE_LENGTH = 34
MAX_DESCRIBED_IMAGES = 3
"""The number of images that `repr` and `show` describe in words."""


@dataclass(frozen=True, kw_only=True, repr=False)
class Explained:
    """The explanations of B images, as `explain` and `evaluate_heatmaps` return them.

    Every list has one item for each image. For a single image, `order`, `curve` and `auc` also work
    without the index, so `result.curve.flip` equals `result.curve[0].flip`.

    A method ranks the regions for one or both objectives, `"insertion"` and `"deletion"`. The
    properties refer to the first of them, `objective`. `attributions` and `curves` hold both.

    Attributes:
        pixels: Each image after resizing and cropping, as a uint8 array (H, W, C).
        regions: For each image, the region of each pixel, as an int64 array (H, W).
        attributions: For each image, the complete result of the method by objective.
        curves: For each image, the result of the metric by objective.
        prediction: The class that the model predicts for each unmasked image. It is None if a
            detector or segmenter finds nothing.
        target: The class that is explained for each image.
        forwards: The total number of forward passes, including those of the metric.
        gains: For each image and objective, the gain of each step of the order in log-odds, as the
            arrays `gain`, `own` (what the step's region gains alone) and `interaction` (the rest).
            MoXI and SMDL have them. For most other methods, the mappings are empty.
        statement: The way from an image to the network's input, the explained output and the
            masking, in a few lines of text.
        facts: The same as a table with one row for each fact, like `MethodComparison.facts`.
        answer_details: For each image, a dictionary that describes the explained answer (empty for
            a class). The keys are the columns that a run stores for this kind of answer, such as
            `box` for a detector, or `prompt`, `reply` and `phrase` for a vision-language model.
        class_names: The names of the model's classes by index. It is empty if they are unknown.

    Example:
        >>> result = explain("resnet18", ["cat.jpg", "dog.jpg"])
        >>> result.order[0][:4]  # The four most important patches of the first image.
        >>> result.auc.mean()  # The mean insertion AUC.
        >>> result.curves[1]["deletion"].auc_probability
        >>> result.gains[0]["insertion"].interaction[:4]
        >>> result.figure().savefig("explanations.png")
    """

    pixels: Sequence[np.ndarray]
    regions: Sequence[np.ndarray]
    attributions: Sequence[Mapping[Objective, Attribution]]
    curves: Sequence[Mapping[Objective, Curve]]
    prediction: Sequence[int]
    target: Sequence[int]
    forwards: int
    answer_details: Sequence[Mapping[str, Any]] = ()
    class_names: Sequence[str] = ()
    gains: Sequence[Mapping[Objective, StepGains]] = ()
    statement: str = ""
    facts: pa.Table = field(default_factory=lambda: pa.table({}))

    def __repr__(self) -> str:
        n_images = len(self.target)
        descriptions = self._describe_first_images()
        if n_images > MAX_DESCRIBED_IMAGES:
            descriptions.append("...")
        noun = "images" if n_images > 1 else "image"
        return f"<Explained {n_images} {noun}, {self.objective}; {'; '.join(descriptions)}>"

    @property
    def objective(self) -> Objective:
        """The method's first objective, to which `order`, `scores`, `curve` and `auc` refer."""
        return next(iter(self.attributions[0]))

    @property
    def order(self) -> list[list[int]]:
        """For each image, the indices of its regions, with the most important region first."""
        orders = [attributions[self.objective].order for attributions in self.attributions]
        return _wrap_single_item(orders)

    @property
    def scores(self) -> list[np.ndarray]:
        """For each image, the importance of each region, as an array of shape (N,).

        If the method returns only an order, the region at position k gets the score (N - k) / N.
        Otherwise the array may share its memory with `attributions`, so copy it before changing it.
        """
        return [self._compute_scores(i) for i in range(len(self.pixels))]

    @property
    def heatmaps_BHW(self) -> np.ndarray:
        """Each pixel's score from `scores`. For the evidence of a search, use `maps("gain")`."""
        pairs = zip(self.scores, self.regions, strict=True)
        return np.stack([scores_N[regions_HW] for scores_N, regions_HW in pairs])

    @property
    def curve(self) -> list[Curve]:
        """The curve of each image for `objective`. `curves` holds the curves of all objectives."""
        return _wrap_single_item([curves[self.objective] for curves in self.curves])

    @property
    def auc(self) -> np.ndarray:
        """The area under the probability curve of each image, as an array of shape (B,).

        Without a probability curve, as for a scalar output, it holds the metric's summary values.
        """
        areas = [
            curve.auc_probability if len(curve.probability) else curve.value for curve in self.curve
        ]
        return np.array(areas).view(_AucArray)

    def describe(self, i: int = 0) -> str:
        """Summarise the result for one image in a line of text.

        Args:
            i: The index of the image.

        Returns:
            A line such as "Egyptian cat: 4 of 49 patches are enough (probability 0.31; whole image
            0.62)", or "Egyptian cat: 2 of 49 patches have to go for it to win". "Enough" means that
            the class is ranked first. If the metric does not follow the prediction patch by patch,
            the line gives the metric's summary value instead.
        """
        outcome = self._describe_sufficient_players(i) or self._describe_other_outcome(i)
        if outcome is None:
            curve = self.curve[i]
            outcome = f"{curve.measure} {curve.value:.4g}"
        return f"{self._describe_target(i)}: {outcome}"

    def maps(self, kind: Literal["gain", "rank", "assigned"]) -> np.ndarray:
        """Build heatmaps from the order of the regions instead of the method's scores.

        If a search stopped early, the regions that it did not rank get the lowest value.

        Args:
            kind: The value of the region at position k of the order.

                - `"gain"`: For a search, the value is the share of the gain that was still missing
                  before the region's step. Metrics and figures use this map. Other methods give
                  `heatmaps_BHW`.
                - `"rank"`: The value is N - k.
                - `"assigned"`: The values fall from 1 to 0. Each step is the change that the region
                  causes in the target's probability. If one order serves both objectives, both
                  curves are used. See `pixel_quorum.inference.players.compute_assigned_values`.

        Returns:
            An array of shape (B, H, W).

        Raises:
            UsageError: If `kind` has any other value.
        """
        computations = {
            "gain": self._compute_gain_map,
            "rank": self._compute_ranks,
            "assigned": self._compute_assigned_values,
        }
        if kind not in computations:
            raise UsageError(f"kind={kind!r}: Use 'gain', 'rank' or 'assigned'.")
        compute_values = computations[kind]
        return np.stack(
            [compute_values(i)[regions_HW] for i, regions_HW in enumerate(self.regions)]
        )

    def figure(self) -> Figure:
        """Draw a matplotlib figure with one row for each of the first 200 images.

        A row shows the image, its important regions and its curves. The important regions are the
        regions that are enough for the model to predict the target. If there is no such set, the
        heatmap is shown instead. If the result has `gains`, a fourth panel shows the first steps.
        For `banzhaf_pairs`, it shows the confirmed pairs.

        Returns:
            A new figure, which is not registered with pyplot. Save it with `savefig`.
        """
        n_rows = min(len(self.pixels), MAX_FIGURE_ROWS)
        grid = Grid([self._build_figure_row(i) for i in range(n_rows)], shares_legend=False)
        return figures.draw_figure([grid], PANEL_INCHES * grid.n_columns)

    def show(self) -> Explained:
        """Display the figure.

        In a notebook, the figure appears in the cell's output. Elsewhere, the results for the first
        images are printed, and the figure opens in an image viewer. Without a viewer, the figure is
        saved to a temporary file, and the path is printed.

        Returns:
            This object, so that `result = explain(...).show()` works.
        """
        png = figures.render_figure(self.figure(), "png", PNG_DPI)
        if display.find_notebook_shell() is not None:
            display.show_in_notebook(png, owner=self)
            return self
        for description in self._describe_first_images():
            print(description)
        display.open_in_viewer(png)
        return self

    def _repr_png_(self) -> bytes | None:
        """Return the figure for a notebook, unless `show` already displayed it in this cell."""
        if display.is_shown_in_current_cell(self):
            return None
        return figures.render_figure(self.figure(), "png", PNG_DPI)

    def _build_figure_row(self, i: int) -> list[Picture | Plot]:
        """Return one image, its important regions, its curves, and its gains or its pairs."""
        pixels_HWC, attribution = self.pixels[i] / 255, self.attributions[i][self.objective]
        image_HWC = pixels_HWC
        if box := self._get_answer_detail(i, "box"):
            left, top, right, bottom = (max(0, round(side)) for side in box)
            image_HWC = overlays.frame_region(image_HWC, np.s_[top:bottom, left:right], (1, 1, 1))
        if n_sufficient := self._count_sufficient_players(i):
            players = self.attributions[i]["insertion"].order[:n_sufficient]
            importance_HWC = overlays.highlight_image(pixels_HWC, np.isin(self.regions[i], players))
        else:
            heat_HW = self._compute_gain_map(i)[self.regions[i]]
            importance_HWC = overlays.blend_heatmap(pixels_HWC, heat_HW)
        row = [
            Picture(image_HWC, shorten(self._describe_target(i), MAX_TITLE_LENGTH)),
            Picture(
                importance_HWC,
                self._describe_sufficient_players(i, "\n") or "most important in red",
            ),
            self._plot_curves(i),
        ]
        if self.gains and (gains := self.gains[i].get(self.objective)):
            row.append(plot_gains(f"gains of {self.objective}", gains, attribution.order))
        elif details := PairDetails.parse(attribution.details):
            links_HWC = draw_links(pixels_HWC, self.regions[i], details)
            row.append(Picture(links_HWC, describe_pairs(details)))
        return row

    def _plot_curves(self, i: int) -> Plot:
        """Plot the curve of each objective, with its summary value in the legend."""
        series = []
        for objective, curve in self.curves[i].items():
            name = f"{objective}, {curve.measure.replace('auc_probability', 'AUC')}"
            series.append(Series(f"{name} {curve.value:.3f}", curve.fraction, curve.output))
        has_probabilities = any(len(curve.probability) for curve in self.curves[i].values())
        title, y_range = ("probability", (-0.02, 1.02)) if has_probabilities else ("output", None)
        return Plot(title, series, "fraction of pixels", x_range=(0, 1), y_range=y_range)

    def _describe_first_images(self) -> list[str]:
        """Return the summary lines of the first few images."""
        return [self.describe(i) for i in range(min(len(self.target), MAX_DESCRIBED_IMAGES))]

    def _describe_target(self, i: int) -> str:
        """Return the explained phrase in quotes, or else the name or index of the target class.

        A class name is cut at its first comma. An index has the form "class 3".
        """
        if phrase := self._get_answer_detail(i, "phrase"):
            return f'"{shorten(phrase, 40)}"'
        target = self.target[i]
        if self._explains_classes() and isinstance(target, int) and target < len(self.class_names):
            return self.class_names[target].partition(",")[0]
        return f"class {target}"

    def _describe_sufficient_players(self, i: int, separator: str = " ") -> str | None:
        """Say how many patches are enough and at which probability. None means that none are."""
        n_sufficient = self._count_sufficient_players(i)
        if n_sufficient is None:
            return None
        probability_G = self.curves[i]["insertion"].probability
        probability = probability_G[min(n_sufficient, len(probability_G) - 1)]
        details = f"(probability {probability:.2f}; whole image {probability_G[-1]:.2f})"
        if not n_sufficient:
            return f"it wins even with no patch visible{separator}{details}"
        verb = "is" if n_sufficient == 1 else "are"
        patches = f"{n_sufficient} of {self._count_players(i)} patches"
        return f"{patches} {verb} enough{separator}{details}"

    def _count_sufficient_players(self, i: int) -> int | None:
        """Return how many inserted regions make the model predict the target.

        The result is None without an insertion curve, if no class is explained, or if the model
        never predicts the target.
        """
        curve = self._get_player_curve(i, "insertion")
        return None if curve is None else self._count_players_until(i, curve, is_predicted=True)

    def _describe_other_outcome(self, i: int) -> str | None:
        """Say what hiding patches does to the prediction, or that the target never wins.

        The result is None if there is no curve that follows the prediction patch by patch.
        """
        n_players = self._count_players(i)
        deletion = self._get_player_curve(i, "deletion")
        if deletion is not None:
            is_prediction = bool(deletion.top1[0])
            n_hidden = self._count_players_until(i, deletion, is_predicted=not is_prediction)
            if n_hidden is not None:
                verb = "has" if n_hidden == 1 else "have"
                effect = "lose" if is_prediction else "win"
                return f"{n_hidden} of {n_players} patches {verb} to go for it to {effect}"
            if is_prediction:
                return "it wins even with no patch visible"
        elif self._get_player_curve(i, "insertion") is None:
            return None
        return "no patches were found that make it win"

    def _get_player_curve(self, i: int, objective: Objective) -> Curve | None:
        """Return an image's curve if it follows the method's order one region at a time."""
        curve = self.curves[i].get(objective)
        if curve is None or not len(curve.top1) or not self._explains_classes():
            return None
        order = self.attributions[i][objective].order
        if curve.order != order or not is_most_important_first(curve.measure, objective):
            return None
        areas_N = np.bincount(self.regions[i].ravel()) / self.regions[i].size
        steps_G = np.diff(curve.fraction)[:-1]  # The last step covers all remaining players.
        expected_G = areas_N[order][: len(steps_G)]
        has_player_steps = len(steps_G) == len(expected_G) and np.allclose(
            steps_G, expected_G, atol=1e-6
        )
        return curve if has_player_steps else None

    def _count_players_until(self, i: int, curve: Curve, *, is_predicted: bool) -> int | None:
        """Count the regions along a curve until the target is, or is not, the prediction."""
        (points,) = np.nonzero(np.asarray(curve.top1) == is_predicted)
        if not len(points):
            return None
        return self._count_players(i) if points[0] == len(curve.top1) - 1 else int(points[0])

    def _explains_classes(self) -> bool:
        """Return whether a classifier's classes are explained, and not boxes, words or the like."""
        return not any(self.answer_details)

    def _get_answer_detail(self, i: int, name: str) -> Any:
        """Return one value of an image's `answer_details`, or None if it is missing."""
        return self.answer_details[i].get(name) if self.answer_details else None

    def _count_players(self, i: int) -> int:
        """Return the number of regions of one image."""
        return int(self.regions[i].max()) + 1

    def _compute_scores(self, i: int) -> np.ndarray:
        """Return the method's scores for one image, or else its ranks scaled to at most 1."""
        attribution = self.attributions[i][self.objective]
        if attribution.scores_N is not None:
            return attribution.scores_N.float().numpy()
        return (self._compute_ranks(i) / self._count_players(i)).astype(np.float32)

    def _compute_gain_map(self, i: int) -> np.ndarray:
        """Return image i's heatmap over regions: a search's gain map, or else the scores."""
        attribution = self.attributions[i][self.objective]
        gains = self.gains[i].get(self.objective) if self.gains else None
        # A method that scores single players has gains too, but is no search and has no path.
        if gains is None or (attribution.path is None and attribution.scores_N is not None):
            return self._compute_scores(i)
        return compute_gain_map(
            attribution.order, gains.gain, self.objective, self._count_players(i)
        )

    def _compute_ranks(self, i: int) -> np.ndarray:
        """Return the value of each region of one image for `maps("rank")`."""
        return compute_rank_scores(self.order[i], self._count_players(i))

    def _compute_assigned_values(self, i: int) -> np.ndarray:
        """Return the value of each region of one image for `maps("assigned")`."""
        attributions = self.attributions[i]
        curves = self.curves[i]
        order = self.order[i]
        serves_both_objectives = all(
            objective in attributions and attributions[objective].order == order
            for objective in OBJECTIVES
        )
        if serves_both_objectives:
            values_G = compute_two_sided_values(
                curves["insertion"].output, curves["deletion"].output
            )
        else:
            values_G = curves[self.objective].output
        return compute_assigned_values(order, values_G[: len(order) + 1], self._count_players(i))


class _SingleItemList(list):
    """A list of one item, which also has the attributes of that item and compares equal to it."""

    __hash__ = None  # type: ignore[assignment]

    def __getattr__(self, name: str) -> Any:
        return getattr(self[0], name)

    def __eq__(self, other: object) -> bool:
        return super().__eq__(other) or self[0] == other


class _AucArray(np.ndarray):
    """An array of AUCs. With a single element, it formats and converts like a float."""

    def __format__(self, format_spec: str) -> str:
        if self.size == 1:
            return format(self.item(), format_spec)
        return super().__format__(format_spec)

    def __float__(self) -> float:
        return float(self.item())


def _wrap_single_item(items: list[Any]) -> list[Any]:
    """Return the list in a form that needs no `[0]` if it has only one item."""
    return _SingleItemList(items) if len(items) == 1 else items
