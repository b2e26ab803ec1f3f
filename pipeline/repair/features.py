"""Arrange the stored features of one role as matrices."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Self

import numpy as np
import pyarrow as pa
import torch
from torch import Tensor

from .plan import PlannedImage, get_class, has_label
from .work import N_VIEWS


class PairFeatures(NamedTuple):
    """The pairs of one test of one finding.

    Attributes:
        edited_MD: The features of the edited images.
        control_MD: The features of their controls.
        image_M: The index of the image from which each pair was built.
        tiles: For each pair, the data URIs of its two images, or none.
    """

    edited_MD: Tensor
    control_MD: Tensor
    image_M: Tensor
    tiles: Sequence[Sequence[str]] = ()


@dataclass(frozen=True, kw_only=True)
class RoleFeatures:
    """The features of all images that have one role, in float64.

    Attributes:
        views_NVD: The features of each view. The first view is the image as it is.
        class_N: The label of each image, or else the original prediction.
        has_label_N: Whether the image has a label.
        has_cue_N: Whether the image has the cue of a finding that is repaired.
        is_sampled_N: Whether the image belongs to the random sample of all images.
        pairs: The pairs, by the ID of their finding and the name of their test.
    """

    views_NVD: Tensor
    class_N: Tensor
    has_label_N: Tensor
    has_cue_N: Tensor
    is_sampled_N: Tensor
    pairs: Mapping[tuple[str, str], PairFeatures]

    @classmethod
    def from_rows(cls, rows: pa.Table, plan: Sequence[PlannedImage], role: str) -> Self | None:
        """Collect the features of one role, in the order of the plan.

        Args:
            rows: The successful rows of the step `features`.
            plan: The images of the repair.
            role: `fit` or `report`.

        Returns:
            The features, or None if no image has this role.
        """
        names = zip(rows["shard"].to_pylist(), rows["key"].to_pylist(), strict=True)
        row_by_name = {name: index for index, name in enumerate(names)}
        images = [image for image in plan if image.role == role and image.record[:2] in row_by_name]
        if not images:
            return None
        rows = rows.take([row_by_name[image.record[:2]] for image in images])
        views: list[Tensor] = []
        sides = defaultdict[tuple[str, str], list[tuple[Tensor, ...]]](list)
        tiles = defaultdict[tuple[str, str], list[Sequence[str]]](list)
        for index, image_pairs in enumerate(rows["pairs"].to_pylist()):
            vectors = rows["features"][index].values
            values = vectors.flatten().to_numpy().astype(np.float64)
            features_BD = torch.from_numpy(values).reshape(len(vectors), -1)
            views.append(features_BD[: 1 if role == "report" else N_VIEWS])
            for pair in image_pairs:
                sides[pair["finding"], pair["test"]].append(
                    (features_BD[pair["edited"]], features_BD[pair["control"]], torch.tensor(index))
                )
                tiles[pair["finding"], pair["test"]].append(pair["tiles"])
        return cls(
            views_NVD=torch.stack(views),
            class_N=torch.tensor([get_class(image.record) for image in images]),
            has_label_N=torch.tensor([has_label(image.record) for image in images]),
            has_cue_N=torch.tensor(rows["has_cue"].to_pylist()),
            is_sampled_N=torch.tensor([image.is_sampled for image in images]),
            pairs={
                name: PairFeatures(*map(torch.stack, zip(*entries, strict=True)), tiles=tiles[name])
                for name, entries in sides.items()
            },
        )

    def select(self, is_selected_N: Tensor) -> Self:
        """Take some of the images, with the pairs that were built from them.

        Args:
            is_selected_N: A boolean mask.

        Returns:
            The features of these images, without tiles. A test that has no pairs left is omitted.
        """
        new_index_N = is_selected_N.cumsum(0) - 1
        pairs = {
            name: PairFeatures(edited_MD[kept_M], control_MD[kept_M], new_index_N[image_M[kept_M]])
            for name, (edited_MD, control_MD, image_M, _) in self.pairs.items()
            if (kept_M := is_selected_N[image_M]).any()
        }
        tensors = {name: value for name, value in vars(self).items() if name != "pairs"}
        return type(self)(**{name: x[is_selected_N] for name, x in tensors.items()}, pairs=pairs)

    def select_class(self, target: int) -> Tensor:
        """Mark the images on which the recall of a class is measured.

        Args:
            target: The class.

        Returns:
            A boolean mask (N,). An unlabelled image with a cue is left out, because the cue may
            have caused its prediction. If any image has a label, all unlabelled ones are left out.
        """
        is_known_N = self.has_label_N if self.has_label_N.any() else ~self.has_cue_N
        return is_known_N & (self.class_N == target)
