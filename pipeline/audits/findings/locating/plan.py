"""Run the steps that locate objects, and decide for which classes the boxes can be trusted."""

import logging
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any

from ....core.system.error_messages import end_sentence
from ....errors import UsageError
from ....inference.players.bounding_boxes import find_model_classes
from ..base.step_runner import StepRunner
from ..concepts.plan import MAX_CLASS_IMAGES, MIN_CONTEXT_IMAGES
from ..manifest import Located, LocatedObject
from ..networks.features import DEFAULT_ENCODER, load_encoder
from ..networks.image_text import Network, count_excess_tokens, load_network
from ..options import FindingsOptions, name_option
from ..rows import Group, ImageRecord, format_image_id
from ..sampling import MAX_OBJECT_SHARE, group_by_class
from ..stress import MAX_EXAMINED_MISTAKES
from .phrases import N_CHECKED_IMAGES, convert_to_phrase, names_an_object

logger = logging.getLogger(__name__)

MAX_LOCATED_IMAGES = 48
"""The size of the sample of each class. The detector costs as much as ten passes of a ResNet-18."""

MIN_IMAGE_SIDE = 64
"""Neither network can tell what a smaller image shows."""

MIN_FOUND_SHARE = 0.5
"""The boxes of a class are not trusted if the detector finds the object in fewer of its images."""

MIN_TESTABLE_SHARE = 0.25
"""Foregrounds are sought if the detector's boxes leave enough context in less of a sample."""

_NO_CONTROL = "The test compares it with another class, but no other class's objects were located."

N_PILOT_IMAGES, MIN_PILOT_SHARE = 16, 0.15
"""A class is given up after its first images if the object is found in less than this share.

That happens to 0.2% of the classes whose true rate is `MIN_FOUND_SHARE`.
"""


@dataclass
class ObjectSearch:
    """The search for the objects of a dataset without boxes.

    Attributes:
        located: The result so far.
        failure: A sentence on an error of the last step, or an empty string.
    """

    runner: StepRunner
    options: FindingsOptions
    located: Located = field(
        default_factory=lambda: {"problem": None, "classes": {}, "objects": {}, "mistakes": {}}
    )
    failure: str = ""

    def locate_sample(
        self, shuffled: Sequence[ImageRecord], class_names: Sequence[str], image_side: float
    ) -> None:
        """Detect the objects in a random sample of each class, with its name as the prompt."""
        samples = group_by_class(shuffled, attrgetter("label"), MAX_LOCATED_IMAGES)
        self.located["problem"] = self._find_general_problem(bool(samples), image_side)
        if self.located["problem"]:
            return
        self._choose_phrases(samples, class_names)
        if self._has_two_classes():
            self.located["problem"] = self._prepare_networks()
        if self.located["problem"]:
            return
        if self._has_two_classes():
            self._check_phrases(samples)
        if self._has_two_classes():
            self._detect_and_reject_unreliable_classes(samples)
        if not self._has_two_classes():
            self.located["objects"] = {}

    def locate_foregrounds(
        self, shuffled: Sequence[ImageRecord], mistakes: Sequence[ImageRecord]
    ) -> None:
        """Segment the foregrounds of the classes that have too few usable detected boxes."""
        groups = self._plan_foregrounds(shuffled, mistakes)
        if not groups or (len(groups) == 1 and not self.located["objects"]):
            return
        try:
            load_encoder(DEFAULT_ENCODER)
        except UsageError:
            for group in groups:
                self._add_problem(group, f"Foregrounds need {DEFAULT_ENCODER} from the hub.")
            return
        step_file = self.runner.write_group_file(groups, [])
        firsts = [group["tried"][0] for group in groups]
        self._run_step("foregrounds", firsts, step_file)
        rows = self.runner.read_rows("foregrounds").to_pylist()
        foregrounds = {row["finding"]: row["foregrounds"] for row in rows}
        for group in groups:
            self._accept_foregrounds(group, foregrounds.get(group["name"], []))
        if len(labels := {entry["label"] for entry in self.located["objects"].values()}) == 1:
            self._reject_class(labels.pop(), _NO_CONTROL)
            self.located.update(objects={}, mistakes={})

    def _count_testable(self) -> Counter[int]:
        """Count, by label, the images whose located object leaves enough background for a test."""
        entries = self.located["objects"].values()
        return Counter(entry["label"] for entry in entries if entry["share"] < MAX_OBJECT_SHARE)

    def _plan_foregrounds(
        self, shuffled: Sequence[ImageRecord], mistakes: Sequence[ImageRecord]
    ) -> list[Group]:
        """Choose sampled and misclassified images to segment, for classes with too few boxes."""
        n_testable = self._count_testable()
        samples = group_by_class(shuffled, attrgetter("label"), MAX_CLASS_IMAGES)
        wrong = group_by_class(mistakes, attrgetter("label"), MAX_EXAMINED_MISTAKES)
        return [
            {
                "name": str(label),
                "predicted": label,
                "tried": samples[label],
                "mistakes": [image for image in wrong[label] if image not in samples[label]],
            }
            for label in map(int, self.located["classes"])
            if (n_images := len(samples[label])) >= MIN_CONTEXT_IMAGES
            if n_testable[label] < max(MIN_CONTEXT_IMAGES, MIN_TESTABLE_SHARE * n_images)
        ]

    def _accept_foregrounds(self, group: Group, foregrounds: Sequence[Any]) -> None:
        """Replace a class's detected boxes by its segmented foregrounds, if these are reliable.

        The boxes are kept if they leave more images with enough background for a test.
        """
        label, n_sampled = group["predicted"], len(group["tried"])
        shares = [entry["share"] for entry in foregrounds[:n_sampled] if entry]
        if len(shares) < MIN_FOUND_SHARE * n_sampled:
            failure = "" if foregrounds else self.failure
            self._add_problem(
                group, failure or "Locating the objects as the foreground has failed too."
            )
            return
        if sum(share < MAX_OBJECT_SHARE for share in shares) < self._count_testable()[label]:
            return
        for image in group["tried"]:
            self.located["objects"].pop(format_image_id(*image[:2]), None)
        self.located["classes"][group["name"]].update(problem=None, is_foreground=True)
        images = (*group["tried"], *group["mistakes"])
        for number, (image, entry) in enumerate(zip(images, foregrounds, strict=False)):
            if entry:
                found = self.located["objects" if number < n_sampled else "mistakes"]
                found[format_image_id(*image[:2])] = LocatedObject(label=label, **entry)

    def _add_problem(self, group: Group, problem: str) -> None:
        """Append a sentence to any recorded reason why a class has no object boxes."""
        if first := self.located["classes"][group["name"]]["problem"] or self.located["problem"]:
            self._reject_class(group["predicted"], f"{first} {problem}")

    def locate_mistakes(self, mistakes: Sequence[ImageRecord]) -> None:
        """Locate the objects of misclassified images, for which the detector has not run yet."""
        known = self.located["objects"].keys() | self.located["mistakes"]
        missing = [
            image
            for image in mistakes
            if image.label in self._phrases
            if format_image_id(image.shard, image.key) not in known
        ]
        self.located["mistakes"] |= self._detect("mistaken_objects", missing, self._phrases)

    @property
    def _phrases(self) -> dict[int, str]:
        """The object detector's text prompt for each class that is still in use, by label.

        Rejected classes, and classes whose foregrounds were segmented instead, are left out.
        """
        classes = self.located["classes"].items()
        return {
            int(label): entry["phrase"]
            for label, entry in classes
            if not entry["problem"] and not entry.get("is_foreground")
        }

    def _run_step(self, step: str, images: Sequence[ImageRecord], step_file: str) -> None:
        """Run an object-locating step on the workers, and record an error instead of raising it.

        A worker may be unable to download a network that the driver has.
        """
        self.runner.run_on_images(step, images, step_file, max_failed=1.0, retry="failed")
        fingerprint = self.runner.manifest.get(step)
        errors = self.runner.run.read(["error"], fingerprint=fingerprint, status="failed")["error"]
        self.failure = (
            f"A worker has failed: {end_sentence(errors[0].as_py())}" if len(errors) else ""
        )

    def _reject_class(self, label: int, problem: str) -> None:
        """Exclude a class from object detection, and record the reason."""
        self.located["classes"][str(label)]["problem"] = problem

    def _has_two_classes(self) -> bool:
        """Check that at least two classes remain for detection, and reject a sole remaining class.

        A background test needs the objects of a second class for its control images.
        """
        if len(self._phrases) == 1:
            self._reject_class(next(iter(self._phrases)), _NO_CONTROL)
        return bool(self._phrases)

    def _find_general_problem(self, has_labels: bool, image_side: float) -> str | None:
        """Return why no object can be detected (disabled, no labels, tiny images), or None."""
        if not self.options.detector or not self.options.image_text_model:
            return "The search for objects is switched off."
        if not has_labels:
            return "No image is labelled with a class of the model, so its object is unknown."
        if image_side < MIN_IMAGE_SIDE:
            return f"The images have less than {MIN_IMAGE_SIDE} pixels a side."
        return None

    def _prepare_networks(self) -> str | None:
        """Load the detector and the image-text model, and return an error message if that fails.

        Classes whose prompt is too long for the detector are rejected.
        """
        try:
            load_network("image_text_model", str(self.options.image_text_model))
            self._reject_long_phrases(load_network("detector", str(self.options.detector)))
        except UsageError as error:
            return (
                f"{error} This test of the backgrounds needs both {self.options.image_text_model} "
                f"and {self.options.detector}, whose settings in an audit are "
                "findings.image_text_model and findings.detector."
            )
        return None

    def _reject_long_phrases(self, detector: Network) -> None:
        """Reject the classes whose detector prompt would be truncated, and so lose its noun."""
        for label, phrase in self._phrases.items():
            if n_tokens := count_excess_tokens(detector, phrase):
                problem = f"The phrase {phrase!r} is too long for the detector."
                setting = name_option("phrases")
                logger.warning("%s Remove %d of its words with %s.", problem, n_tokens, setting)
                self._reject_class(label, problem)

    def _choose_phrases(
        self, samples: Mapping[int, Sequence[ImageRecord]], class_names: Sequence[str]
    ) -> None:
        """Choose each class's detector prompt: the user's phrase, or else the class's name.

        A class is rejected if it has too few images, or if its prompt names no object.
        """
        phrases = dict(enumerate(map(convert_to_phrase, class_names)))
        for name, phrase in self.options.phrases.items():
            labels = find_model_classes(str(name), class_names)
            if samples.keys().isdisjoint(labels):
                setting = name_option(f"phrases.{name}")
                logger.warning("%s is ignored, because no image has this class.", setting)
            phrases |= dict.fromkeys(labels, str(phrase))
        for label, sample in sorted(samples.items()):
            phrase = phrases.get(label, "")
            self.located["classes"][str(label)] = {"phrase": phrase, "problem": None}
            if len(sample) < MIN_CONTEXT_IMAGES:
                self._reject_class(label, f"A class needs {MIN_CONTEXT_IMAGES} different images.")
            elif not names_an_object(phrase):
                self._reject_class(label, "The name of the class does not say what the object is.")

    def _check_phrases(self, samples: Mapping[int, Sequence[ImageRecord]]) -> None:
        """Reject the classes whose images an image-text model cannot match to their prompt."""
        groups = [
            {
                "name": str(label),
                "predicted": label,
                "phrase": phrase,
                "tried": samples[label][:N_CHECKED_IMAGES],
            }
            for label, phrase in self._phrases.items()
        ]
        model = self.options.image_text_model
        step_file = self.runner.write_group_file(groups, [], image_text_model=model)
        firsts = [group["tried"][0] for group in groups]
        self._run_step("phrases", firsts, step_file)
        rows = self.runner.read_rows("phrases").to_pylist()
        problems = {row["prediction"]: row["object_error"] for row in rows}
        failure = self.failure or "The check of the class's name has failed."
        for label in self._phrases:
            if problem := problems.get(label, failure):
                self._reject_class(label, problem)

    def _detect_and_reject_unreliable_classes(
        self, samples: Mapping[int, Sequence[ImageRecord]]
    ) -> None:
        """Run the object detector, and keep the boxes of classes where it succeeds often enough."""
        phrases = self._phrases  # Both rounds get the same phrases, so that they share their rows.
        rounds = [(MAX_LOCATED_IMAGES, MIN_FOUND_SHARE)]
        if any(len(samples[label]) >= 2 * N_PILOT_IMAGES for label in phrases):
            rounds.insert(0, (N_PILOT_IMAGES, MIN_PILOT_SHARE))
        found = {}
        for n_images, min_share in rounds:
            images = [image for label in self._phrases for image in samples[label][:n_images]]
            found = self._detect("objects", images, phrases)
            n_found = Counter(entry["label"] for entry in found.values())
            for label, phrase in self._phrases.items():
                n_tried = len(samples[label][:n_images])
                if n_found[label] < min_share * n_tried:
                    counts = f"{n_found[label]} of {n_tried} images"
                    problem = f"The detector finds “{phrase}” in only {counts}."
                    self._reject_class(label, f"{problem} {self.failure}".strip())
            if not self._has_two_classes():
                return
        trusted = self._phrases
        self.located["objects"] = {
            image: entry for image, entry in found.items() if entry["label"] in trusted
        }

    def _detect(
        self, step: str, images: Sequence[ImageRecord], phrases: Mapping[int, str]
    ) -> dict[str, LocatedObject]:
        """Run the object detector, and return the label, boxes and covered area by image ID.

        Images whose object is not found are left out.
        """
        if not images:
            return {}
        step_file = self.runner.inputs.write_json(
            {"detector": self.options.detector, "phrases": phrases}
        )
        self._run_step(step, images, step_file)
        columns = ["shard", "key", "label", "boxes", "object_share"]
        rows = self.runner.read_rows(step).select(columns).drop_null().to_pylist()
        wanted = {(image.shard, image.key) for image in images}
        return {
            format_image_id(row["shard"], row["key"]): {
                "label": row["label"],
                "boxes": row["boxes"],
                "share": row["object_share"],
            }
            for row in sorted(rows, key=lambda row: (row["shard"], row["key"]))
            if (row["shard"], row["key"]) in wanted
        }


def attach_objects(
    images: Sequence[ImageRecord], objects: Mapping[str, LocatedObject]
) -> list[ImageRecord]:
    """Return the image records, with each located object's fraction of the image filled in."""
    entries = (objects.get(format_image_id(image.shard, image.key)) for image in images)
    return [
        image._replace(object_share=entry["share"]) if entry else image
        for image, entry in zip(images, entries, strict=True)
    ]


def build_step_input(objects: Mapping[str, LocatedObject]) -> dict[str, Any]:
    """Return the located boxes by image ID, as an entry for the workers' JSON input, if any."""
    boxes = {image: entry["boxes"] for image, entry in objects.items()}
    return {"located": boxes} if boxes else {}
