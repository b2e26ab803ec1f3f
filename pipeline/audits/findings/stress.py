"""The stress step: let each finding point to a wrong class, and undo it in real mistakes."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import ClassVar

from ...inference.game.session import EngineCoroutine
from ...inference.players import View
from ...studies.base.work import Row
from .base.editor import Editor
from .base.work import GroupWork
from .editing.class_probe import ClassProbe
from .editing.tiles import encode_tile
from .editing.trios import TrioPlanner, index_trios
from .effects.stress import DIRECTIONS
from .row_views import StressRow
from .rows import Group, ImageRecord
from .shortcut import Shortcut

MIN_STRESSED_IMAGES, MAX_STRESSED_IMAGES = 24, 48
"""The images in each direction of a stress test. The smaller number is for a tight budget.

A background or an edge is taken from another class, and its control from the image's own class. A
concept is hidden or pasted, and its control is another region. A cue is erased or added.

The background inside an object's boxes stays, so the test understates its cost. The sample overlaps
the images that showed the finding, and the verdict quotes the worse direction first, so a small
loss can be overstated.
"""
MAX_EXAMINED_MISTAKES = 32
"""The number of a class's false positives that are edited, and also that of its misses.

A mistake has a background if its surroundings alone give the class, and a concept if its feature
map shows the concept. It has an edge if, on a blend of both classes, its edge acts more like that
of the finding's class than like that of its own class. For a cue, all false positives are examined.
"""


def plan_stress(
    findings: Sequence[Shortcut],
    shuffled: Sequence[ImageRecord],
    mistakes: Sequence[ImageRecord],
    n_images: int = MAX_STRESSED_IMAGES,
) -> tuple[list[Group], list[ImageRecord]]:
    """Choose the labelled images in which each shortcut is added or removed to measure its harm.

    A shortcut is removed from images of its class and from false positives. It is added to images
    of other classes and to false negatives. The result is a plan for each shortcut, and the list of
    all images that the plans index.
    """
    labelled = [image for image in shuffled if image.label is not None and image.label >= 0]
    planners = {
        needs: [TrioPlanner(images, needs_objects=needs) for images in (labelled, mistakes)]
        for needs in {finding.needs_objects for finding in findings}
    }
    groups: list[Group] = []
    pool: dict[ImageRecord, int] = {}
    for finding, anchor in zip(findings if labelled else (), shuffled, strict=False):
        (planner, wrong), target = planners[finding.needs_objects], finding.target
        members = planner.by_class[target]
        false_positives = [image for image in wrong.images if image.prediction == target]
        plans = {
            "removed": (members[:n_images], members),
            "added": (planner.list_others(target, n_images), finding.carriers),
            "present": (false_positives[:MAX_EXAMINED_MISTAKES], members),
            # A miss gets the shortcut only as often as the images of its class have it.
            "absent": (wrong.by_class[target][:MAX_EXAMINED_MISTAKES], members),
        }
        groups.append(
            {
                "name": finding.id,
                "predicted": target,
                "tried": [anchor],  # Each row needs an image of its own to be stored under.
                "source": {
                    key: finding.row[key] for key in ("fingerprint", "finding", "objective")
                },
                "trios": {
                    test: index_trios(planner.draw(target, *plans[test]), pool)
                    for test in finding.stress_tests
                },
            }
        )
    return groups, list(pool)


def count_stress_passes(groups: Sequence[Group]) -> int:
    """Count the forward passes for classifying all planned edited images and their controls."""
    return sum(2 * len(trios) for group in groups for trios in group["trios"].values())


@dataclass(frozen=True, kw_only=True)
class StressWork(GroupWork):
    """The work that computes the column `stress` of each finding.

    Attributes:
        open_editor: Takes the `source` of a group, and returns the editor of its finding.
    """

    facet: ClassVar[str] = "stress"
    forwards_per_row: ClassVar[int] = 4 * MAX_STRESSED_IMAGES
    has_heavy_host_steps: ClassVar[bool] = False  # Opening an editor runs the model.
    open_editor: Callable[[Row], Editor]

    def compute_columns(self, image: View, facets: Sequence[str]) -> EngineCoroutine[list[Row]]:
        """Add or remove one shortcut in labelled images, and record which of them stay correct.

        Each edit has a control image. The result row also gets one example of a changed prediction.
        """
        assert image.sample is not None
        group = self.groups[image.sample.shard, image.sample.key]
        editor = self.open_editor(group["source"])
        probe = ClassProbe(self.model, group["predicted"], shared=self.shared_logits)
        outcomes: list[Row] = []
        examples: dict[str, StressRow] = {}
        n_flips = Counter[str]()
        for test, trios in group["trios"].items():
            for (index, *_), trio in zip(trios, self.read_trios(trios), strict=True):
                record = self.pool[index]
                examination = yield from editor.examine(probe, test, trio, record.label)
                outcomes.append({"test": test, **examination.outcome})
                _, pair, predictions = examination
                if pair is None or test not in DIRECTIONS:
                    continue
                edited, control = predictions
                if record.prediction == control == record.label != edited:
                    n_flips[test] += 1
                    is_clear = test == "removed" or edited == probe.target
                    if is_clear and test not in examples:
                        sides = (probe.clip(side) for side in (trio.image.pixels_CHW, *pair))
                        examples[test] = StressRow(
                            example_pictures=[encode_tile(image.with_image(x)) for x in sides],
                            example_predictions=[record.prediction, *predictions],
                        )
        example = examples[max(examples, key=n_flips.__getitem__)] if examples else StressRow()
        return [replace(example, outcomes=outcomes).to_columns() | probe.budgeted_cost]
