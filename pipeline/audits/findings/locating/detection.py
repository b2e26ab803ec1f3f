"""Find the boxes of the labelled object in one image."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np
from PIL import Image, ImageDraw
from torch import Tensor

from ....data import Sample, SampleRef
from ....data.annotations.frames import fit_boxes_to_image
from ....inference.game.session import EngineCoroutine
from ....inference.players import View
from ....inference.players.bounding_boxes import rasterise_boxes
from ....inference.players.model_input import read_draft
from ....studies.base.work import KnownRows, RequestedRows, Row
from ..base.work import StepWork
from ..editing.class_probe import ClassProbe
from ..editing.tiles import encode_tile
from ..networks.image_text import DETECTOR_SIDE, detect_objects
from ..row_views import LocatingRow
from ..sampling import MAX_OBJECT_SHARE

MIN_SCORE = 0.02
"""If the best box of an image scores less, the object counts as not found."""

SURE_SCORE = 0.1
"""The object is every box with this score, or with half of the image's best score."""

WIDENING = 0.15
"""The fraction by which the sides of each box are lengthened, so that no edge stays visible."""

MAX_REPEATED_SEARCHES = 2

MAX_HIDDEN_SHARE = 0.7
"""A box of a repeated search is new if less of it is hidden already."""

GREY = (124, 116, 104)


@dataclass(frozen=True)
class DetectionImage:
    """One image, prepared for both the classifier and the object detector.

    Attributes:
        view: The classifier's input, which its preprocessing may have cropped.
        whole: The uncropped image, resized to the detector's input size.
    """

    view: View
    whole: Image.Image

    @property
    def sample(self) -> Sample:
        """The dataset sample from which the image was decoded."""
        assert self.view.sample is not None
        return self.view.sample

    def mark_boxes(self, boxes_N4: np.ndarray) -> tuple[list[list[int]], Tensor]:
        """Convert boxes from image fractions to pixels, and also return their mask (H, W)."""
        sample = self.sample
        frame = {"units": "fractions", "upright": sample.exif is not False}
        pixels_N4 = np.array(fit_boxes_to_image(boxes_N4.tolist(), frame, sample))
        rounded_N4 = np.hstack([np.floor(pixels_N4[:, :2]), np.ceil(pixels_N4[:, 2:])])
        corners = drop_enclosed_boxes(rounded_N4.astype(int)).tolist()
        return corners, rasterise_boxes(corners, "xyxy", sample, self.view.preprocessing)


@dataclass(frozen=True, kw_only=True)
class DetectionWork(StepWork):
    """Runs the object detector to find the bounding boxes of the labelled object in each image.

    `phrases` says what to look for, by the label of the image.
    """

    detector: str
    phrases: Mapping[int, str]

    def prepare_image(
        self, ref: SampleRef, requested: RequestedRows, known: KnownRows
    ) -> DetectionImage:
        """Decode an image once, for both the classifier and the object detector."""
        return read_detection_image(self, ref)

    def compute_columns(
        self, image: DetectionImage, facets: Sequence[str]
    ) -> EngineCoroutine[list[Row]]:
        """Detect the labelled object in one image, and return a result row with its boxes."""
        assert image.sample.label is not None
        probe = ClassProbe(self.model, image.sample.label)
        row = yield from self._locate_object(probe, image)
        return [row.to_columns() | probe.cost]

    def _locate_object(
        self, probe: ClassProbe, image: DetectionImage
    ) -> EngineCoroutine[LocatingRow]:
        """Detect the boxes of an image's labelled object, or return why they cannot be trusted.

        If the model still predicts the label with the boxes hidden, the detector may have missed a
        part of the object. It then searches the edited image, and what it finds is hidden too.
        """
        found_N5 = yield from detect_objects(self.detector, image.whole, self.phrases[probe.target])
        if (best_score := found_N5[:, 0].max()) < MIN_SCORE:
            return LocatingRow(problem="The detector does not find the object.")
        min_score = min(best_score / 2, SURE_SCORE)
        boxes_N4 = widen_boxes(found_N5[found_N5[:, 0] >= min_score, 1:])
        for _ in range(MAX_REPEATED_SEARCHES):
            try:
                corners, object_HW = image.mark_boxes(boxes_N4)
            except ValueError:
                return LocatingRow(problem="The object lies outside the model's input.")
            share = float(object_HW.float().mean())
            pictures = [encode_tile(image.view, object_HW)]
            row = LocatingRow(boxes=corners, object_share=share, pictures=pictures)
            if share >= MAX_OBJECT_SHARE:
                return row
            (keeps_label,), _ = yield from probe.measure((image.view.image_CHW * ~object_HW)[None])
            if not keeps_label:
                return row
            new_N4 = yield from self._search_again(image, boxes_N4, max(min_score, MIN_SCORE))
            if not len(new_N4):
                return row
            boxes_N4 = np.vstack([boxes_N4, widen_boxes(new_N4)])
        return LocatingRow(problem="The detector keeps finding further objects.")

    def _search_again(
        self, image: DetectionImage, boxes_N4: np.ndarray, min_score: float
    ) -> EngineCoroutine[np.ndarray]:
        """Grey out the known boxes, run the detector again, and return any new boxes it finds."""
        assert image.sample.label is not None
        hidden = Image.new("1", image.whole.size)
        for box in boxes_N4 * DETECTOR_SIDE:
            ImageDraw.Draw(hidden).rectangle(box.tolist(), fill=1)
        edited = Image.composite(Image.new("RGB", hidden.size, GREY), image.whole, hidden)
        phrase = self.phrases[image.sample.label]
        found_N5 = yield from detect_objects(self.detector, edited, phrase)
        found_N4 = found_N5[found_N5[:, 0] >= min_score, 1:].clip(0, 1)
        is_new_N = [_is_new_box(box, np.asarray(hidden)) for box in found_N4]
        return found_N4[np.array(is_new_N, bool)]


def read_detection_image(work: StepWork, ref: SampleRef) -> DetectionImage:
    """Decode an image for the classifier and the detector, or raise ValueError if that fails."""
    sample, image_CHW = work.load_image(ref)
    view = View(image_CHW, work.model.preprocessing, sample)
    decoded = read_draft(sample, len(image_CHW), DETECTOR_SIDE)
    if isinstance(decoded, np.ndarray):
        colours_HWC = decoded[..., :3] if decoded.shape[2] > 2 else decoded[..., [0, 0, 0]]
        decoded = Image.fromarray((255 * colours_HWC).round().clip(0, 255).astype(np.uint8))
    size = (DETECTOR_SIDE, DETECTOR_SIDE)
    return DetectionImage(view, decoded.resize(size, Image.Resampling.BICUBIC))


def widen_boxes(boxes_N4: np.ndarray) -> np.ndarray:
    """Enlarge boxes in fractions by `WIDENING`, and cut them at the edges of the image."""
    margins_N2 = WIDENING / 2 * (boxes_N4[:, 2:] - boxes_N4[:, :2])
    return (boxes_N4 + np.hstack([-margins_N2, margins_N2])).clip(0, 1)


def drop_enclosed_boxes(boxes_N4: np.ndarray) -> np.ndarray:
    """Return the distinct boxes that have an area and lie in no other box."""
    boxes_N4 = np.unique(boxes_N4[(boxes_N4[:, 2:] > boxes_N4[:, :2]).all(1)], axis=0)
    signed_N4 = boxes_N4 * [1, 1, -1, -1]
    lies_in_NN = (signed_N4[:, None] >= signed_N4[None]).all(2)
    return boxes_N4[lies_in_NN.sum(1) == 1]


def _is_new_box(box_4: np.ndarray, hidden_HW: np.ndarray) -> bool:
    """Check whether enough of a detected box lies outside the hidden area to be a new object."""
    left, top, right, bottom = (box_4 * DETECTOR_SIDE).round().astype(int)
    inside_hw = hidden_HW[top:bottom, left:right]
    return bool(inside_hw.size and inside_hw.mean() < MAX_HIDDEN_SHARE)
