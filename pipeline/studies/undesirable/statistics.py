"""Summarise the rows of masks for each method, with bootstrap intervals over the images."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import torch

from ...analysis.report import GroupName
from ...analysis.statistics.attributes import select_subset
from ...analysis.statistics.bootstrap import Band, compute_bootstrap_intervals
from ...analysis.statistics.groups import IMAGE_COLUMNS, group_rows
from ...analysis.statistics.units import list_image_names
from ...attribution.methods.undesirable import Undesirable
from ...core.components.limits import MASK_CONTROLS
from ...core.storage import RunDir
from ..base import AggregationOptions
from ..base.titles import build_group_names
from .bootstrap_columns import BootstrapColumns
from .measurements import compute_phi
from .rows import BLUR_THRESHOLD, BLUR_THRESHOLDS

MIN_RESIDUAL = 1e-4
"""An image with a smaller residual is saturated. Its phi divides by almost zero and is left out."""
MIN_PROBABILITY_SLOPE = 1e-3
"""If p (1 - p) is smaller than this, the gradient of the probability hardly moves the mask."""
LOSS_TOLERANCE = 1e-4
"""A mask is worse than no mask if its loss is higher by more than this. A smaller difference is a
mask of ones with rounding errors."""
BASE_METHOD = "undesirable_base"
"""The method with which the consistency of the other methods' trials is compared."""
MEAN_COLUMNS = ("undesirable", "undesirable_normalised", "area")
MEAN_COLUMNS += ("probability_before", "probability_after")
SIMILARITY_COLUMNS = ("iou", "pearson")
SIMILARITY_SIDE_PIXELS = 224
ABOVE_BASE_COLUMNS = (
    *(f"{name}_above_base{end}" for name in SIMILARITY_COLUMNS for end in ("", "_low", "_high")),
    *(f"n_{name}_above_base" for name in SIMILARITY_COLUMNS),
)
"""The columns that only a run with `BASE_METHOD` has."""
PROBABILITY_BINS = ((0, 50), (50, 90), (90, 99), (99, 100))
"""phi is also reported by the probability of the target before masking, in these percent ranges."""


@dataclass(frozen=True, kw_only=True)
class MaskGroup:
    """The statistics of the rows with one fingerprint, that is, of one configured method.

    Attributes:
        summary: The group's row in undesirable.parquet.
        fractions: The mean fraction of pixels whose blur is above each of `BLUR_THRESHOLDS`.
    """

    summary: dict[str, Any]
    name: GroupName
    fractions: Band


@dataclass(frozen=True, kw_only=True)
class MaskAggregate:
    """The statistics of a whole run.

    Attributes:
        groups: The statistics of each method, sorted by dataset and model.
        rows: The rows of the selected subset of images.
    """

    groups: list[MaskGroup]
    names: Mapping[str, GroupName]
    rows: pa.Table


def aggregate_mask_rows(run: RunDir, options: AggregationOptions) -> MaskAggregate:
    """Compute the statistics of each method in a run. An image's trials are averaged first."""
    # With sorted rows, the resamples do not depend on which worker finished first.
    rows = run.read().sort_by([(column, "ascending") for column in IMAGE_COLUMNS])
    rows = rows.filter(pa.array(select_subset(run, rows, options.subset, options.plugins)))
    keys, group_index_N = group_rows(rows)
    # The sort is stable, so the methods keep the order in which they were requested.
    indexed_keys = sorted(
        enumerate(keys), key=lambda pair: (str(pair[1]["dataset"]), str(pair[1]["model"]))
    )
    names = build_group_names([key for _, key in indexed_keys], run.read_stored_settings())
    methods = [
        _MethodStatistics(
            key, rows.filter(pa.array(group_index_N == index)), names[key["fingerprint"]], options
        )
        for index, key in indexed_keys
    ]
    groups = [method.compute_group() for method in methods]
    successful = [method for method in methods if method.n_images]
    bases = [method for method in successful if method.summary["method"] == BASE_METHOD]
    if len(bases) == 1:  # With several bases, it is unclear which method belongs to which.
        for method in successful:
            method.add_comparison_with(bases[0])
    return MaskAggregate(groups=groups, names=names, rows=rows)


class _MethodStatistics:
    """The builder of one group's summary. Arrays with the suffix `_n` have one value per image."""

    def __init__(
        self, key: Mapping[str, Any], rows: pa.Table, name: GroupName, options: AggregationOptions
    ):
        self.name = name
        self.options = options
        self.rows = rows.filter(pc.equal(rows["status"], "ok"))
        row_images = list_image_names(self.rows)
        self.image_indices = {image: index for index, image in enumerate(dict.fromkeys(row_images))}
        self.image_of_row = np.array([self.image_indices[image] for image in row_images], dtype=int)
        self.n_images = len(self.image_indices)
        self.summary: dict[str, Any] = {
            "title": name.title,
            **key,
            "subset": options.subset,
            "n": self.n_images,
            "trials": len(self.rows) / self.n_images if self.n_images else 0.0,
            "failed": len(rows) - len(self.rows),
        }
        self.similarities: dict[str, np.ndarray] = {}

    def compute_group(self) -> MaskGroup:
        """Compute all statistics that do not depend on another method."""
        if not self.n_images:
            no_fractions = Band.build_empty(len(BLUR_THRESHOLDS))
            return MaskGroup(summary=self.summary, name=self.name, fractions=no_fractions)
        columns = BootstrapColumns(self.n_images, self.options)
        self._add_phi(columns)
        self._add_phi_by_probability(columns)
        for name in MEAN_COLUMNS:
            columns.add_mean(name, self._read_per_image(name))
        self._add_logit_drifts(columns)
        self._add_optimisation_outcomes(columns)
        self._add_accuracy(columns)
        self._add_trial_similarity(columns)
        columns.add_mean("seconds", self._read_per_image("seconds"))
        self.summary |= columns.compute()
        return MaskGroup(summary=self.summary, name=self.name, fractions=self._compute_fractions())

    def add_comparison_with(self, base: _MethodStatistics) -> None:
        """Compare this method's consistency with that of a base method, and store it in `summary`.

        Consistency is the similarity between the masks of repeated trials on one image. For each
        similarity measure, `<measure>_above_base` is this method's value minus the base method's,
        averaged over the images that both methods have.
        """
        columns = BootstrapColumns(self.n_images, self.options)
        for name, similarity_n in self.similarities.items():
            base_similarity_n = np.full(self.n_images, np.nan)
            for image, index in self.image_indices.items():
                if image in base.image_indices:
                    base_similarity_n[index] = base.similarities[name][base.image_indices[image]]
            difference_n = similarity_n - base_similarity_n
            self.summary[f"n_{name}_above_base"] = int(np.isfinite(difference_n).sum())
            columns.add_mean(f"{name}_above_base", difference_n)
        self.summary |= columns.compute()

    def _read_per_row(self, column: str) -> np.ndarray:
        """Return a column in float64, with NaN for missing values."""
        return self.rows[column].cast(pa.float64()).to_numpy()

    def _read_per_image(self, column: str) -> np.ndarray:
        """Return the mean of a column over each image's trials."""
        return self._average_trials(self._read_per_row(column))

    def _average_trials(self, row_values: np.ndarray) -> np.ndarray:
        """Reduce one value per row to the mean for each image."""
        sums_n = np.bincount(self.image_of_row, row_values, self.n_images)
        return sums_n / np.bincount(self.image_of_row, minlength=self.n_images)

    def _add_phi(self, columns: BootstrapColumns) -> None:
        """Add several estimates of phi for the optimised masks, and phi for each control."""
        before_n = self._read_per_image("residual_before")
        after_n = self._read_per_image("residual_after")
        phi_n = compute_phi(before_n, after_n)
        unsaturated_n = before_n >= MIN_RESIDUAL
        self.summary["saturated"] = int((~unsaturated_n).sum())
        self.summary["flat"] = int((before_n * (1 - before_n) < MIN_PROBABILITY_SLOPE).sum())
        columns.add_mean("phi_printed", phi_n)  # The paper includes the saturated images.
        columns.add_mean("phi", phi_n, unsaturated_n)
        columns.add_median("phi_median", phi_n)
        columns.add_ratio("phi_ratio", 100 * (before_n - after_n), before_n)
        best_phi_n = compute_phi(before_n, self._read_per_image("residual_best"))
        columns.add_mean("phi_best", best_phi_n, unsaturated_n)
        for control in MASK_CONTROLS:
            control_residual_n = self._read_per_image(f"residual_{control}")
            control_phi_n = compute_phi(before_n, control_residual_n)
            has_control_n = np.isfinite(control_residual_n)
            included_n = unsaturated_n & has_control_n
            columns.add_mean(f"phi_{control}", control_phi_n, included_n)
            columns.add_mean(f"phi_above_{control}", phi_n - control_phi_n, included_n)
            control_gain_n = 100 * (before_n - control_residual_n)
            columns.add_ratio(f"phi_ratio_{control}", control_gain_n, before_n, has_control_n)

    def _add_phi_by_probability(self, columns: BootstrapColumns) -> None:
        """Add the mean phi of the unsaturated images in each of `PROBABILITY_BINS`."""
        before_n = self._read_per_image("residual_before")
        phi_n = compute_phi(before_n, self._read_per_image("residual_after"))
        percent_n = 100 * (1 - before_n)
        for low, high in PROBABILITY_BINS:
            in_bin_n = (percent_n >= low) & ((percent_n < high) | (high == 100))
            included_n = in_bin_n & (before_n >= MIN_RESIDUAL)
            self.summary[f"n_{low}_{high}"] = int(included_n.sum())
            columns.add_mean(f"phi_{low}_{high}", phi_n, included_n)

    def _add_logit_drifts(self, columns: BootstrapColumns) -> None:
        """Add the mean absolute change of the target's logit and of the other logits' mean.

        Each is also divided by the gain in probability, since an empty mask has no drift at all.
        """
        before_n = self._read_per_image("probability_before")
        gain_n = self._read_per_image("probability_after") - before_n
        for name, column in (("target", "logit"), ("others", "others")):
            change = self._read_per_row(f"{column}_after") - self._read_per_row(f"{column}_before")
            drift_n = self._average_trials(np.abs(change))
            columns.add_mean(f"{name}_drift", drift_n)
            columns.add_ratio(f"{name}_drift_per_gain", drift_n, gain_n)

    def _add_optimisation_outcomes(self, columns: BootstrapColumns) -> None:
        """Add the fractions of masks that improved the loss, converged, or made the loss worse."""
        for name in ("improved", "converged"):
            columns.add_mean(name, self._read_per_image(name))
        unmasked_loss = self._read_per_row("loss_ones")
        is_worse = self._read_per_row("loss_after") > unmasked_loss + LOSS_TOLERANCE
        columns.add_mean("worse", self._average_trials(is_worse.astype(float)))

    def _add_accuracy(self, columns: BootstrapColumns) -> None:
        """Add the top-1 and top-5 accuracy on the labelled images, before and after masking."""
        for suffix in ("before", "after"):
            label_rank = self._read_per_row(f"label_rank_{suffix}")
            for k in (1, 5):
                is_correct = np.where(np.isfinite(label_rank), label_rank <= k, np.nan)
                columns.add_mean(f"top{k}_{suffix}", self._average_trials(is_correct))

    def _add_trial_similarity(self, columns: BootstrapColumns) -> None:
        """Add how similar the masks of an image's trials are. It is NaN with a single trial."""
        iou_n = np.full(self.n_images, np.nan)
        correlation_n = np.full(self.n_images, np.nan)
        if len(self.rows) > self.n_images:
            masks = [np.asarray(mask, dtype=np.float32) for mask in self.rows["mask"].to_pylist()]
            for image in range(self.n_images):
                trial_masks = [masks[row] for row in np.flatnonzero(self.image_of_row == image)]
                iou_n[image], correlation_n[image] = measure_mask_similarity(
                    np.stack(trial_masks), side=SIMILARITY_SIDE_PIXELS
                )
        self.similarities = {"iou": iou_n, "pearson": correlation_n}
        for name, values_n in self.similarities.items():
            self.summary[f"n_{name}"] = int(np.isfinite(values_n).sum())
            columns.add_mean(name, values_n)

    def _compute_fractions(self) -> Band:
        """Return the mean fraction of pixels above each blur threshold, with its interval."""
        row_fractions = np.array(self.rows["fractions"].to_pylist(), dtype=float)
        fractions_nG = np.stack([self._average_trials(column) for column in row_fractions.T], 1)
        low_G, high_G = compute_bootstrap_intervals(
            fractions_nG,
            resamples=self.options.resamples,
            seed=self.options.seed,
            confidence=self.options.confidence,
        )
        return Band(mean_G=fractions_nG.mean(0), low_G=low_G.clip(0, 1), high_G=high_G.clip(0, 1))


def measure_mask_similarity(masks_Tc: np.ndarray, *, side: int) -> tuple[float, float]:
    """Measure how similar the masks of several trials are, as a mean over all pairs.

    Each row is a flattened square mask, which is first upsampled to `side` pixels per side.

    Returns:
        The IoU of the undesirable pixels, and the Pearson correlation of the masks. The IoU is NaN
        if no mask has undesirable pixels. The correlation is NaN if no two masks both vary.
    """
    n_cells = round(masks_Tc.shape[1] ** 0.5)
    masks_Tcc = torch.from_numpy(masks_Tc).view(-1, n_cells, n_cells)
    blur_TP = 1 - Undesirable().upsample_mask(masks_Tcc, (side, side)).flatten(1).double()
    undesirable_TP = blur_TP > BLUR_THRESHOLD
    ious = []
    correlations = []
    for first in range(len(masks_Tc)):
        for second in range(first):
            union_P = undesirable_TP[first] | undesirable_TP[second]
            if bool(union_P.any()):
                intersection_P = undesirable_TP[first] & undesirable_TP[second]
                ious.append(float(intersection_P.sum() / union_P.sum()))
            pair_2P = blur_TP[[first, second]]
            if float(pair_2P.std(1).min()) > 1e-6:
                correlations.append(float(pair_2P.corrcoef()[0, 1]))
    mean_iou = float(np.mean(ious)) if ious else np.nan
    mean_correlation = float(np.mean(correlations)) if correlations else np.nan
    return mean_iou, mean_correlation
