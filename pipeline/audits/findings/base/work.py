"""The base classes of the steps: work on single images, and work on whole groups or classes."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import ClassVar

from torch import Tensor

from ....core.storage import RowKind
from ....data import Sample, SampleRef
from ....data.mask_files import MaskFolder
from ....inference.masking import count_image_tokens
from ....inference.players import View
from ....studies.base.work import Row, Work
from ....studies.base.work.costs import WorkCosts
from ....studies.base.work.samples import add_annotation_inputs
from ..annotations.locator import ObjectLocator
from ..editing.cells import pool_to_cells
from ..editing.edits import AnnotatedImage
from ..editing.trios import Trio
from ..networks.features import get_helper_network
from ..networks.map_store import MapStore
from ..rows import EVIDENCE, METHOD, Group, ImageRecord


@dataclass(frozen=True, kw_only=True)
class StepWork(Work):
    """The work of one step. All steps read samples alike, so that their `content` is the same.

    Attributes:
        objects: The reader of the objects' boxes or masks.
        refs: The location of each image that the step reads besides those that it is given, by
            shard and key.
        maps: The feature maps that the first pass keeps for later steps, if any.
        facet: The column `objective` of an image's row, if the step has only one.
    """

    kind: ClassVar[RowKind] = EVIDENCE
    has_heavy_host_steps: ClassVar[bool] = True
    facet: ClassVar[str] = "image"
    objects: ObjectLocator = field(default_factory=ObjectLocator)
    refs: Mapping[tuple[str, str], SampleRef] = field(default_factory=dict)
    maps: MapStore | None = None

    def __post_init__(self) -> None:
        _ = self.model.has_features  # This runs the model once, which a host thread must not do.

    @property
    def expected_rows(self) -> list[tuple[str, str]]:
        """The key (method, facet) of the one result row that this step writes for each image."""
        return [(METHOD, self.facet)]

    def release_device_memory(self) -> None:
        """Free the object detector or the auxiliary encoder, if this step has loaded one."""
        get_helper_network.cache_clear()

    def read_sample(self, ref: SampleRef, *members: Sequence[str]) -> Sample:
        """Read a sample together with the annotations of its object."""
        members = self.objects.members
        sample = add_annotation_inputs(super().read_sample(ref, (), members), members, self.classes)
        masks = self.objects.masks
        return masks.add_to_content(sample) if isinstance(masks, MaskFolder) else sample

    def stamp_external_inputs(self) -> list[object]:
        """Return the stamp of any folder of masks."""
        folder = self.objects.masks
        return [folder.compute_stamp()] if isinstance(folder, MaskFolder) else []

    def describe_region(self, image: View, region_HW: Tensor, prediction: int) -> Row:
        """Return a region's coarse mask, its share of the image and its overlap with the object.

        These are the columns `cells` and `share`. An annotated image also gets the fraction of the
        region `outside` the object and the `object_share` of the image, or else an `object_error`.
        """
        columns: Row = {"cells": pool_to_cells(region_HW), "share": float(region_HW.float().mean())}
        try:
            object_HW = self.objects.locate(image, prediction)
        except ValueError as error:
            return columns | {"object_error": str(error)}
        if object_HW is not None:
            columns["object_share"] = float(object_HW.float().mean())
            if region_HW.any():
                columns["outside"] = float((region_HW & ~object_HW).sum() / region_HW.sum())
        return columns


@dataclass(frozen=True, kw_only=True)
class GroupWork(StepWork):
    """The work of a step that computes rows about whole groups of images.

    Workers are given images, not groups, so each group is represented by its first image.

    Attributes:
        groups: The groups, by the shard and key of their first image.
        pool: A random sample of the run's images, from which each group takes those of other
            classes.
        shared_logits: The field `shared` of the probes whose images are built on the host.
    """

    groups: Mapping[tuple[str, str], Group]
    pool: Sequence[ImageRecord]
    shared_logits: dict[bytes, Tensor] = field(default_factory=dict, repr=False)

    def build_row(self, shard: str, key: str, method_name: str, facet: str) -> Row:
        """Start a result row with the name and predicted class of the group an image stands for."""
        group = self.groups[shard, key]
        row = super().build_row(shard, key, method_name, facet)
        return row | {"finding": group["name"], "prediction": group["predicted"]}

    def find_ref(self, record: ImageRecord) -> SampleRef:
        """Look up where an image is stored, or raise a `ValueError` if the dataset has lost it."""
        if (record.shard, record.key) not in self.refs:
            raise ValueError(
                f"{record.shard} no longer has the image {record.key}. Restore the image, or run "
                f"{self.kind.job} again."
            )
        return self.refs[record.shard, record.key]

    def read_annotated(self, record: ImageRecord) -> AnnotatedImage:
        """Read an image, and the mask of its object if the first pass over the data found one.

        An image or annotations that can no longer be read raise a `ValueError`.
        """
        view = self.read_view(self.find_ref(record))
        has_object = record.object_share is not None
        object_HW = self.objects.locate(view, record.prediction) if has_object else None
        return AnnotatedImage(view.image_CHW, object_HW)

    def read_trios(self, trios: Iterable[Sequence[int]]) -> Iterator[Trio[AnnotatedImage]]:
        """Read each image to edit, with the source images for its shortcut and for its control.

        The three images are given as indices into the step's list of images, `pool`.
        """
        for indices in trios:
            yield Trio(*(self.read_annotated(self.pool[index]) for index in indices))


class GroupCosts(WorkCosts[GroupWork]):
    """The expected forward passes of a step that processes groups of images."""

    def measure_smallest_request(self) -> tuple[int, int]:
        """Return how many images one group may hold at a time, and the tokens per image.

        The number is the size of the shared sample of other classes' images. It determines how many
        groups are in progress at once.
        """
        return len(self.work.pool), count_image_tokens(self.work.model)
