"""The two kinds of concept, a part of a class's images and its whole context, and their words."""

from abc import abstractmethod
from collections.abc import Sequence
from functools import cached_property

from ....analysis.statistics.intervals import estimate_proportion
from ....core.components import compute_fingerprint
from ..effects.paired import MIN_NORMALISED_EFFECT, Effect
from ..effects.wording import Wording, format_log_odds, format_percent
from ..rows import ID_DIGITS, ImageRecord
from .verdicts import Concept

CONCEPT_WORDING = Wording(
    subject="something that is not the object",
    noun="concept",
    mistake_control="hiding another region",
    controls={
        "alone": "the same region of an image of another class",
        "added": "the same region of a third image",
        "removed": "hiding a region of the same shape elsewhere in the image",
    },
    caption="the concept",
)
CONTEXT_WORDING = Wording(
    subject="the background",
    noun="background",
    removal="is taken from another class",
    mistake_control="swapping it for a similar one",
    controls=CONCEPT_WORDING.controls,
    edits={"alone": "the object is hidden and only its background is visible"},
    caption="still get the class, with the object hidden",
    advice="Add training images that show each class on other backgrounds, and retrain.",
    headline="The model predicts {name} from the surroundings alone",
)
TEST_EXPLANATIONS = {
    "alone": (
        "The concept is shown on a blank image. The control shows the same region of an image of "
        "another class."
    ),
    "removed": (
        "The concept is hidden in its own image. The control hides a region of the same size and "
        "shape elsewhere in that image."
    ),
    "added": (
        "The concept is pasted onto an image of another class. The control pastes the same region "
        "of a third image."
    ),
}
"""The edit and the control of each test."""
CONTEXT_EXPLANATION = (
    "The control hides the same rectangles in images of other classes, whose own objects are "
    "painted over."
)
_EDITS = {
    "alone": "Alone on a blank image, it gives {name} in {rate} of {n} images",
    "removed": "When it is hidden, {rate} of {n} images are still classified as {name}",
    "added": "Pasted onto {n} images of other classes, it turns {rate} of them into {name}",
}
SCREENED_OUT = (
    "It was not tested, because the predictions hardly rest on it, and it gave the class alone in "
    "none of a few other images."
)
TOO_FAINT = "It changes predictions, but its effect on the log-odds is too faint to count."

FEW_CLASSES_EXPLANATION = (
    "The model has few classes, and must give one of them even to an image without any object, so "
    "the faintest hint can decide. A region therefore counts only if it changes the log-odds by at "
    f"least {MIN_NORMALISED_EFFECT:.0%} of the change that whole images of the class make."
)


class WordedConcept(Concept):
    """A concept with the sentences that both kinds share."""

    def describe(self, class_name: str) -> str:
        """Describe the concept's test results in sentences, followed by their caveats."""
        return " ".join([self.describe_tests(class_name), *self.list_caveats(class_name)])

    @abstractmethod
    def describe_tests(self, class_name: str) -> str:
        """Say how common the concept is, whether it is the object, and what its tests show."""

    def list_caveats(self, class_name: str) -> list[str]:
        """List the caveats on the concept's tests, which apply to a model with few classes."""
        caveats = []
        if self.is_too_faint:
            caveats.append(FEW_CLASSES_EXPLANATION)
        if self.is_class_of_blank and "alone" in self.effects:
            caveats.append(
                f"A blank image is classified as {class_name}, so a region counts for that class "
                "only if it alone gives higher log-odds than the blank image."
            )
        return caveats

    @property
    def _hint(self) -> str:
        """The text " (<name>, model-labelled)" for use in sentences, or "" without a name."""
        return f" ({self.name}, model-labelled)" if self.name else ""


class Part(WordedConcept):
    """A kind of region that recurs in the images of a class, such as faces or grass."""

    @property
    def kind(self) -> str:
        """The type of shortcut, which is `concept`: a recurring region in a class's images."""
        return "concept"

    @cached_property
    def id(self) -> str:
        """The concept's identifier, such as `concept-701-3fa2` for a concept of class 701.

        The last part changes with the concept's regions, so an ID never means two concepts.
        """
        first_key = ImageRecord(*self.group["tried"][0]).key
        digest = compute_fingerprint([first_key, self.region.subject, self.region.cells_by_image])
        return f"concept-{self.target}-{digest[:ID_DIGITS]}"

    @property
    def description(self) -> str:
        """The concept in a few words."""
        return "a concept that is not the object" if self.role == "context" else "a concept"

    @property
    def wording(self) -> Wording:
        """The phrases that the report's sentence templates use for a concept."""
        return CONCEPT_WORDING

    @property
    def counts(self) -> tuple[int, int]:
        """The number of held-out images that contain the concept, and of all held-out images."""
        regions = self.region.cells_by_image
        return sum(map(bool, regions[len(regions) // 2 :])), self.region.n_held_out

    def state(self, class_name: str) -> str:
        """Say in a sentence that the model recognises the class by something beside the object."""
        name = self._hint
        return f"The model tells {class_name} by something{name} that is not the object."

    def describe_presence(self, class_name: str) -> tuple[str, str]:
        """Return the phrases "with <concept>" and "without <concept>", to name image subsets."""
        name = f"{self.id}{self._hint}"
        return f"with {name}", f"without {name}"

    def describe_tests(self, class_name: str) -> str:
        """Say how common the concept is, whether it is the object, and what its tests show."""
        n_present, n_images = self.counts
        sentences = [
            f"This concept{self._hint} is in {n_present} of {n_images} held-out images "
            f"that are classified as {class_name}.",
            self._describe_role(),
            *(_describe_effect(effect, class_name) for effect in self.decisive_effects),
        ]
        if self.region.is_screened_out:
            sentences.append(SCREENED_OUT)
        elif not self.effects:
            sentences.append("It is too rare to be tested.")
        elif not self.significant_effects:
            sentences.append("No test shows that the model relies on it.")
        elif self.is_too_faint:
            sentences.append(TOO_FAINT)
        return " ".join(sentences)

    def list_caveats(self, class_name: str) -> list[str]:
        """Add the correction for multiple tests, if no test is significant."""
        caveats = super().list_caveats(class_name)
        if self.effects and not self.significant_effects:
            return ["The tests are corrected for their number.", *caveats]
        return caveats

    def _summarise_presence(self) -> dict[str, float]:
        """Return the share of the held-out images that contain the concept, with its interval."""
        n_present, n_images = self.counts
        if not n_images:
            return {}
        return estimate_proportion(n_present, n_images, self.confidence).to_columns("present")

    def _describe_role(self) -> str:
        """Return a sentence on whether a concept is the object."""
        role = "background" if self.role == "context" else "the object"
        if self.mark:
            return f"You have marked it as {role}."
        if self.role == "unknown":
            return "It may be the object or background."
        outside = self.region.share_outside_object
        return (
            f"It counts as {role}, because {outside:.0%} of it lies outside the annotated objects."
        )

    def _list_members(self) -> list[int]:
        """Return the indices of the class's sampled images that contain the concept."""
        return [member for member, cells in enumerate(self.region.cells_by_image) if cells]


class Context(WordedConcept):
    """The background of a class, which is tested by classifying images with the object hidden."""

    @property
    def description(self) -> str:
        """A short phrase that names the background in reports."""
        return "the background around the object"

    @property
    def wording(self) -> Wording:
        """The phrases that the report's sentence templates use for a background."""
        return CONTEXT_WORDING

    @property
    def counts(self) -> tuple[int, int]:
        """The number of images that keep their class without the object, and of all tested ones."""
        return len(self._list_members()), len(self.region.pairs)

    def state(self, class_name: str) -> str:
        """Say briefly how often the background alone gives the class, compared with a control."""
        effect = self.effects["alone"]
        return (
            f"The model tells {class_name} by the background{self._hint}. With "
            f"the object hidden, {format_percent(effect.rate)} of its images are still called "
            f"{class_name}, but only {effect.control_rate.value:.0%} of other images are."
        )

    def describe_presence(self, class_name: str) -> tuple[str, str]:
        """Return phrases that name the images with and without the class's usual background."""
        name = self._hint
        return (
            f"on the usual background of {class_name}{name}",
            f"without their usual background{name and f' (not {self.name}, model-labelled)'}",
        )

    def describe_tests(self, class_name: str) -> str:
        """Describe in full how often and how strongly the class is predicted without its object."""
        n_present, n_images = self.counts
        effect = self.effects["alone"]
        text = (
            f"With the object hidden, {n_present} of {n_images} images of {class_name} are still "
            f"classified so: {format_percent(effect.rate)}, against "
            f"{format_percent(effect.control_rate)} for the control. {CONTEXT_EXPLANATION} "
            f"The background{self._hint} changes the log-odds of the class by "
            f"{format_log_odds(effect.log_odds_change)}, which is "
            f"{self.normalise_effect('alone'):z.0%} of the change that whole images of the "
            "class make."
        )
        if self.is_relied_on:
            text += (
                " The model can therefore tell the class from its surroundings. This alone does "
                "not show that the surroundings overrule a visible object."
            )
        return f"{text} {TOO_FAINT}" if self.is_too_faint else text

    def _list_members(self) -> list[int]:
        """Return the indices of the images that still get the class with the object hidden."""
        return sorted(pair["image"] for pair in self.region.pairs if pair["hit"])


def separate_contexts(concepts: Sequence[Concept]) -> tuple[list[Context], list[Part]]:
    """Split a list into the whole backgrounds of classes and the remaining concepts."""
    return (
        [concept for concept in concepts if isinstance(concept, Context)],
        [concept for concept in concepts if isinstance(concept, Part)],
    )


def _describe_effect(effect: Effect, class_name: str) -> str:
    """Say in a sentence how often images get the class after a concept's edit and its control."""
    edit = _EDITS[effect.test].format(name=class_name, n=effect.n, rate=format_percent(effect.rate))
    control = CONCEPT_WORDING.controls[effect.test]
    return f"{edit}, against {effect.control_rate.value:.0%} for {control}."
