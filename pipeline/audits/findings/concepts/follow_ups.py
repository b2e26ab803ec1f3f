"""The steps that continue from the stored rows of the contexts or the concepts.

The postponed tests run, and each concept gets a name. One that the model relies on is also removed
from real mistakes, and gets a direction in feature space, along which every image can be scored.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import islice
from typing import Any, ClassVar

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from ....core.storage import RunDir
from ....inference.game.session import EngineCoroutine
from ....inference.players import View
from ....studies.base.work import Row
from ..editing.class_probe import PAIRS_PER_REQUEST, ClassProbe
from ..editing.edits import AnnotatedImage
from ..editing.trios import Trio
from ..first_pass.image_properties import reduce_features
from ..networks.image_text import match_texts
from ..row_views import ProfileRow, RegionRow
from ..rows import METHOD, ImageRecord
from ..sampling import has_context
from .editor import ConceptEditor
from .work import ClassImages, ConceptWork

N_DIRECTION_PAIRS = 32

MAX_PASSES_PER_MISTAKE = 5
N_CUT_OUTS = 4
"""A concept is named from one picture with this many cut-outs, two in each row."""

N_CONTEXT_IMAGES = 6
"""A context is named from this many whole images, whose objects are painted over."""

CUT_OUT_SIDE = 112

MIN_NAME_LOG_ODDS = -8.0
"""If no word fits better than this, the concept gets no name."""

SURROUNDINGS = (
    *("sky", "clouds", "the sea", "water", "a lake", "a river", "a beach", "sand", "a desert"),
    *("snow", "ice", "mountains", "rocks", "a forest", "trees", "branches", "leaves", "bushes"),
    *("grass", "a field", "a garden", "flowers", "soil", "gravel", "wood", "darkness", "a sunset"),
    *("an underwater scene", "a road", "a street", "pavement", "buildings", "a roof", "a wall"),
    *("bricks", "a fence", "a cage", "a net", "a window", "a door", "a room", "a kitchen"),
    *("a workshop", "a shop", "a stage", "a stadium", "a floor", "a carpet", "tiles", "a table"),
    *("a sofa", "a bed", "shelves", "fabric", "paper", "metal", "glass", "a white background"),
    *("a black background", "a blurred background", "a shadow", "lights"),
)
"""What may lie around an object. "A reflection" is left out, because an object is painted over with
the mirror image of its surroundings."""

THINGS = (
    *("a person", "a crowd", "a face", "hair", "hands", "legs", "clothes", "a hat", "glasses"),
    *("an animal's head", "eyes", "a beak", "wings", "feathers", "fur", "a tail", "paws"),
    *("a car", "wheels", "a boat", "a machine", "tools", "buttons", "cables", "ropes", "a pole"),
    *("a box", "a plate", "food", "a toy", "a screen", "text", "a logo", "a sign", "a ruler"),
    *("a frame", "stripes", "dots"),
)
"""Parts of objects, and things that come with them."""


@dataclass(frozen=True, kw_only=True)
class FollowUpWork(ConceptWork):
    """The base class of the work that reads the rows with the fingerprint `source` from `run`."""

    run: RunDir
    source: str

    @cached_property
    def _tested_rows(self) -> dict[str, dict[str, Row]]:
        """The stored results of the earlier concept or background tests, by class and concept."""
        columns = [*self.run.kind.identity_columns, "finding", "regions", "grid", "cut_object"]
        columns.append("pairs")
        rows: dict[str, dict[str, Row]] = {}
        for row in self.run.read(columns, fingerprint=self.source, status="ok").to_pylist():
            rows.setdefault(row["finding"], {})[row["objective"]] = row
        return rows


@dataclass(frozen=True, kw_only=True)
class PostponedTestWork(FollowUpWork):
    """Runs the tests of the concepts that are the object, for which the verdict does not wait.

    Each group has the key `postponed`, with the `objective` of these concepts.
    """

    def compute_columns(
        self, image: ClassImages, facets: Sequence[str]
    ) -> EngineCoroutine[list[Row]]:
        """Run the postponed reliance tests of a class's concepts that lie on the object.

        Each such concept gets a result row with the outcomes of its edited and control images. The
        rows of the other concepts record only their cost in forward passes.
        """
        rows: list[Row] = []
        for facet in facets:
            probe = ClassProbe(self.model, image.group["predicted"])
            row = RegionRow()
            if facet in image.group["postponed"]:
                planned = RegionRow.read(self._tested_rows[image.group["name"]][facet])
                row = RegionRow(pairs=(yield from self._run_tests(probe, image, planned)))
            rows.append(row.to_columns() | probe.cost)
        return rows


def bound_profile_passes(n_mistakes: int) -> int:
    """Return an upper bound on the forward passes for the follow-up analysis of one concept.

    That analysis computes the concept's activation vector, and removes the concept from
    `n_mistakes` misclassified images.
    """
    return 2 * N_DIRECTION_PAIRS + MAX_PASSES_PER_MISTAKE * n_mistakes


@dataclass(frozen=True, kw_only=True)
class ProfileWork(FollowUpWork):
    """Names each concept, tests it on real mistakes and finds its direction in feature space.

    Each group also has the keys `examined`, with the `objective` of the rows that the model relies
    on, `mistakes`, with images that wrongly get the class, and `phrase`, with the class's name. If
    `n_concepts` is 0, the rows are those of the contexts.

    Attributes:
        image_text_model: The model that chooses the names, or None for no names.
        editor_type: The editor of the rows.
    """

    forwards_per_row: ClassVar[int] = N_DIRECTION_PAIRS

    image_text_model: str | None
    editor_type: type[ConceptEditor]

    @cached_property
    def expected_rows(self) -> list[tuple[str, str]]:
        """The (method, name) keys of a class's result rows: one per concept, or its background."""
        concepts = [f"concept {number}" for number in range(self.n_concepts)]
        return [(METHOD, facet) for facet in concepts or ["context"]]

    def compute_columns(
        self, image: ClassImages, facets: Sequence[str]
    ) -> EngineCoroutine[list[Row]]:
        """Name each requested concept or background of a class with an image-text model.

        If the classifier relies on the region, its result row also says whether removing it
        corrects misclassified images, and holds its concept activation vector.
        """
        tested = self._tested_rows[image.group["name"]]
        rows: list[Row] = []
        for facet in facets:
            probe = ClassProbe(self.model, image.group["predicted"])
            region = RegionRow.read(tested.get(facet, {}))
            name = mistakes = direction = None
            if self.image_text_model and facet in tested and any(region.cells_by_image):
                name = yield from self._choose_name(image, region)
            if facet in image.group["examined"]:
                mistakes = yield from self._examine_mistakes(probe, image, tested[facet])
                direction = yield from self._find_direction(probe, image, region)
            profile = ProfileRow(name=name, mistakes=mistakes, direction=direction)
            rows.append(profile.to_columns() | probe.cost)
        return rows

    def _choose_name(self, images: ClassImages, row: RegionRow) -> EngineCoroutine[str | None]:
        """Name a concept or background by zero-shot matching with a word list, or return None."""
        assert self.image_text_model is not None
        if row.subject == "context":
            words = [*SURROUNDINGS, "a person", "hands"]
            pictures = [
                self._convert_to_pil(member.remove_object())
                for member in _select_example_images(images, row)
            ]
        else:
            words = [*SURROUNDINGS, *THINGS]
            if (phrase := images.group["phrase"]) and not row.needs_objects:
                words.append(f"{'an' if phrase[0] in 'aeiou' else 'a'} {phrase}")
            pictures = [self._draw_cut_outs(images, row)]
        texts = [f"a photo of {word}." for word in words]
        logits_IT = yield from match_texts(self.image_text_model, pictures, texts)
        logits_T = np.median(logits_IT, 0)
        return words[logits_T.argmax()] if logits_T.max() >= MIN_NAME_LOG_ODDS else None

    def _convert_to_pil(self, pixels_CHW: Tensor) -> Image.Image:
        """Convert a normalised image tensor back to a PIL image."""
        return Image.fromarray(View(pixels_CHW, self.model.preprocessing).pixels_HWC)

    def _draw_cut_outs(self, images: ClassImages, row: RegionRow) -> Image.Image:
        """Return a 2 x 2 collage of a concept, cropped from the images where it is largest."""
        members = sorted(range(len(images.members)), key=lambda i: -len(row.cells_by_image[i]))
        members = [member for member in members if row.cells_by_image[member]]
        sheet = Image.new("RGB", (2 * CUT_OUT_SIDE, 2 * CUT_OUT_SIDE))
        for place in range(N_CUT_OUTS):
            member = members[place % len(members)]
            region_HW = images.build_region(row, member)
            alone = self._convert_to_pil(images.members[member].pixels_CHW * region_HW)
            cut_out = alone.crop(Image.fromarray(region_HW.numpy()).getbbox())
            position = (CUT_OUT_SIDE * (place % 2), CUT_OUT_SIDE * (place // 2))
            sheet.paste(cut_out.resize((CUT_OUT_SIDE, CUT_OUT_SIDE)), position)
        return sheet

    def _find_direction(
        self, probe: ClassProbe, images: ClassImages, row: RegionRow
    ) -> EngineCoroutine[np.ndarray | None]:
        """Return the mean feature difference between a region shown alone and its control image.

        This is a concept activation vector (Kim et al., ICML 2018). A model that exposes only its
        logits has none, because a score along it would merely repeat the model's confidence.
        """
        planned = [pair for pair in row.pairs if pair["test"] == "alone"][:N_DIRECTION_PAIRS]
        if not planned or not self.model.has_features:
            return None
        pairs = images.iter_pairs(replace(row, pairs=planned), self.model.device)
        differences = []
        while portion := list(islice(pairs, PAIRS_PER_REQUEST)):
            edits_BCHW = torch.stack([image_CHW for pair in portion for image_CHW in pair])
            features_BD = yield from probe.run_model(edits_BCHW, features=True)
            differences.append(features_BD[::2] - features_BD[1::2])
        return reduce_features(torch.cat(differences).mean(0)).numpy()

    def _examine_mistakes(
        self, probe: ClassProbe, images: ClassImages, stored: Mapping[str, Any]
    ) -> EngineCoroutine[list[Row]]:
        """Remove a concept or background from false positives, and record which become correct.

        Each entry says whether the image has the region, and whether it gets its true label after
        the removal and after a control edit.
        """
        row = RegionRow.read(stored)
        editor = self.editor_type(self, self.run, stored)
        carriers = _select_example_images(images, row, len(images.members))
        outcomes = []
        for number, values in enumerate(images.group["mistakes"]):
            record = ImageRecord(*values)
            if row.needs_objects and not has_context(record):
                continue
            mistake = self.read_annotated(
                record if row.needs_objects else record._replace(object_share=None)
            )
            carrier = carriers[number % len(carriers)]
            trio = Trio(mistake, carrier, carrier)  # The correction needs no other image.
            examination = yield from editor.examine(probe, "present", trio, record.label)
            outcomes.append(examination.outcome)
        return outcomes


def _select_example_images(
    images: ClassImages, row: RegionRow, count: int = N_CONTEXT_IMAGES
) -> list[AnnotatedImage]:
    """Return up to `count` images whose region gave the class in a test, or else the first ones."""
    hits = [pair["image"] for pair in row.pairs if pair["hit"]]
    return [images.members[member] for member in hits[:count]] or images.members[:count]
