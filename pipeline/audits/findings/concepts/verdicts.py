"""Decide from its tests whether the model relies on a concept. `kinds` words the result."""

from abc import abstractmethod
from dataclasses import dataclass, field
from functools import cached_property
from itertools import compress
from typing import Any

import numpy as np
import pyarrow as pa
from PIL import Image

from ....analysis.statistics.intervals import estimate_mean
from ..base.paired_tests import PairedShortcut
from ..editing.cells import mark_cells, pool_to_cells
from ..editing.tiles import join_tiles
from ..effects.paired import (
    LOG_ODDS_DECIMALS,
    MIN_NORMALISED_EFFECT,
    Effect,
)
from ..effects.stress import Impact
from ..image_rows import project_embeddings
from ..row_views import ProfileRow, RegionRow
from ..rows import (
    CELLS_PER_SIDE,
    FAMILYWISE_ALPHA,
    MANY_FLIPS_OVER_CHANCE,
    ImageRecord,
)
from ..shortcut import Outcomes, Row


@dataclass(frozen=True, kw_only=True)
class Concept(PairedShortcut):
    """A concept of a class, or the class's whole context, with the results of its tests.

    Attributes:
        usual_log_odds: The median log-odds of the class in the whole images that get the class.
        n_choices: The number of distinct predictions in the run, if a blank image gets one of them.
            None means that the model has other classes to give to an image without an object.
        mark: `object` or `context` if the user has marked the concept, or else None.
        suspicion: A guess from 0 to 1 that a concept of unknown role is context which the model
            relies on. It is None if the role is known.
        profile: The stored row of `ProfileWork`. It is empty if that step has not covered it.
        n_mistakes: The different images that wrongly get the class, or None without labels.
    """

    usual_log_odds: float
    n_choices: int | None
    mark: str | None = None
    suspicion: float | None = None
    profile: Row = field(default_factory=dict, repr=False)
    n_mistakes: int | None = None

    @cached_property
    def region(self) -> RegionRow:
        """The stored row with the concept's location in each image and its test outcomes."""
        return RegionRow.read(self.row)

    @property
    def role(self) -> str:
        """Whether the concept is part of the `object`, of its `context`, or `unknown`.

        The user's own choice takes precedence over the boxes or masks.
        """
        if self.mark:
            return self.mark
        if self.region.needs_objects:
            return "context"
        return "unknown" if self.region.share_outside_object is None else "object"

    @property
    def name(self) -> str | None:
        """The word that an image-text model has chosen for the concept, if any, as a hint."""
        return ProfileRow.read(self.profile).name

    @property
    def impact(self) -> Impact | None:
        """The counts of real misclassifications that removing or adding the concept corrects.

        The value is None without labels, or if the misclassified images were not examined.
        """
        mistakes = ProfileRow.read(self.profile).mistakes
        if self.n_mistakes is None or (self.n_mistakes and mistakes is None):
            return None
        misses = self._select_stress_pairs("absent")
        return Impact.count(self.n_mistakes, mistakes or (), misses)

    @property
    def decisive_effects(self) -> list[Effect]:
        """The test results that are significant and large enough to show reliance on the concept.

        If a blank image gets the same class, the region must also give higher log-odds than the
        blank image. Otherwise a difference only shows that the control images support their own
        classes.
        """
        if self.is_class_of_blank and not self.beats_blank_image:
            return []
        return [effect for effect in self.significant_effects if not self.is_faint(effect)]

    @property
    def is_too_faint(self) -> bool:
        """Whether the concept has significant effects, but all are too small to show reliance."""
        return bool(self.significant_effects) and all(map(self.is_faint, self.significant_effects))

    def normalise_effect(self, test: str) -> float:
        """Compare the effect of the region with the effect of a whole image of the class.

        Args:
            test: `alone` or `added`.

        Returns:
            The mean log-odds of the edited images on a scale from their controls (0) to
            `usual_log_odds` (1).
        """
        controls = [pair["log_odds_control"] for pair in self._select_pairs(test)]
        gap = max(self.usual_log_odds - float(np.mean(controls)), 10**-LOG_ODDS_DECIMALS)
        return self.effects[test].log_odds_change.value / gap

    def is_faint(self, effect: Effect) -> bool:
        """Check whether an effect is so small that it may only reflect a lack of other classes.

        Args:
            effect: One of `effects`.

        Returns:
            Whether the normalised effect is small, and the rate of the class is not far above that
            of a random choice. The test `removed` leaves the object visible, so it is never faint.
        """
        if effect.test == "removed" or self.n_choices is None:
            return False
        has_many_flips = effect.rate.value >= MANY_FLIPS_OVER_CHANCE / self.n_choices
        return not has_many_flips and self.normalise_effect(effect.test) < MIN_NORMALISED_EFFECT

    @cached_property
    def beats_blank_image(self) -> bool:
        """Whether the region alone gives significantly higher log-odds than a blank image."""
        alone_n = np.array([pair["log_odds"] for pair in self._select_pairs("alone")])
        gain_n = (alone_n - self.region.blank_log_odds).round(LOG_ODDS_DECIMALS)
        return estimate_mean(gain_n, confidence=1 - FAMILYWISE_ALPHA).low > 0

    @property
    def is_relied_on(self) -> bool:
        """Whether any test shows that the model's prediction depends on the concept."""
        return bool(self.decisive_effects)

    @property
    def severity(self) -> float:
        """The largest change in how often the class is predicted, in tests that show reliance.

        The value is 0 if no test shows that the model relies on the concept.
        """
        return max((abs(effect.change.value) for effect in self.decisive_effects), default=0.0)

    @property
    def is_class_of_blank(self) -> bool:
        """Whether the model also predicts the concept's class for a blank image."""
        return self.region.blank_prediction == self.target

    @property
    @abstractmethod
    def counts(self) -> tuple[int, int]:
        """The number of tested images that have the concept, and of all tested images."""

    @property
    def sheet(self) -> Image.Image | None:
        """One picture of the concept's most typical examples side by side, or None without any."""
        return Image.fromarray(join_tiles(self.pictures)) if self.pictures else None

    @cached_property
    def images(self) -> list[Row]:
        """A row for each examined image that contains the concept, with its region's coarse mask.

        For a background, these are the images that keep their class with the object hidden. The
        rows have the same keys as those of `Finding.images`.
        """
        grid, images = self.region.grid, []
        size = [CELLS_PER_SIDE * side for side in grid]
        for member in self._list_members():
            region_HW = mark_cells(self.region.cells_by_image[member], grid, size)
            record = ImageRecord(*self.group["tried"][member])._asdict()
            images.append(
                {name: record[name] for name in ("shard", "key", "label", "prediction")}
                | {
                    "dataset": self.row["dataset"],
                    "without": None,
                    "cells": pool_to_cells(region_HW),
                }
            )
        return images

    @cached_property
    def summary(self) -> dict[str, Any]:
        """The concept's statistics as one flat row for concepts.parquet and findings.parquet."""
        n_present, n_images = self.counts
        columns: dict[str, Any] = {
            **self._identify(),
            "model_labelled_name": self.name,
            "role": self.role,
            "marked": self.mark is not None,
            "relied_on": self.is_relied_on,
            "suspicion": self.suspicion,
            "share": self.region.share,
            "outside": self.region.share_outside_object,
            "images": n_present,
            "of_images": n_images,
            "p": min(self.p_values.values(), default=None),
        }
        if self.is_relied_on and self.role != "object":
            columns |= self._summarise_cost()
        columns |= self._summarise_presence()
        for test, effect in self.effects.items():
            columns |= effect.to_columns() | {f"{test}_p": self.p_values[test]}
            if test != "removed":
                columns[f"{test}_normalised"] = self.normalise_effect(test)
        return columns

    @property
    def carriers(self) -> list[ImageRecord]:
        """The records of the tested images that contain this concept or background."""
        return list(compress(super().carriers, self.region.cells_by_image))

    @property
    def outcomes(self) -> Outcomes:
        """Whether each edited image and its control image get the concept's class, by test.

        Only the tests that show the model's reliance on the concept are included.
        """
        return self._list_outcomes(effect.test for effect in self.decisive_effects)

    @property
    def has_direction(self) -> bool:
        """Whether a concept activation vector is stored, along which images can be scored."""
        return bool(ProfileRow.read(self.profile).direction)

    def measure_presence(self, rows: pa.Table) -> np.ndarray | None:
        """Score how strongly images show the concept, by projecting embeddings onto its vector.

        Zero lies halfway between the median of the concept's class and that of the other classes.
        The result is None unless the concept's class scores higher.
        """
        direction_D = np.array(ProfileRow.read(self.profile).direction, np.float32)
        score_n = project_embeddings(rows, direction_D)
        is_own_n = np.asarray(rows["label"]) == self.target
        if is_own_n.all() or not is_own_n.any():
            return None
        own, other = np.nanmedian(score_n[is_own_n]), np.nanmedian(score_n[~is_own_n])
        return score_n - (own + other) / 2 if own > other else None

    @abstractmethod
    def _list_members(self) -> list[int]:
        """Return the indices of the class's sampled images that have the concept."""

    def _summarise_presence(self) -> dict[str, float]:
        """Return any further columns on how common the concept is."""
        return {}
