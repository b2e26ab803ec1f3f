"""The file in a run directory that describes the last search for shortcuts."""

from typing import Any, NotRequired, TypedDict, cast

from ...core.storage import Storage
from .rows import MANIFEST_PATH, MIN_TRUSTED_VERSION, Group


class LocatedObject(TypedDict):
    """The `label` of an image, its `boxes` in pixels, and their `share` of the model's input."""

    label: int
    boxes: list[list[int]]
    share: float


class LocatedClass(TypedDict):
    """The search for the objects of one class.

    Attributes:
        phrase: What the detector was to look for.
        problem: Why the class has no boxes, or None.
        is_foreground: Whether its boxes are foregrounds, which were found without the phrase.
    """

    phrase: str
    problem: str | None
    is_foreground: NotRequired[bool]


class Located(TypedDict):
    """The objects that were found in a dataset without boxes.

    Attributes:
        problem: Why the detector did not run at all, or None.
        classes: The search for each label, which is given as text.
        objects: The objects of a random sample of each class, by `format_image_id`.
        mistakes: The same for misclassified images outside that sample.
    """

    problem: str | None
    classes: dict[str, LocatedClass]
    objects: dict[str, LocatedObject]
    mistakes: dict[str, LocatedObject]


class KindRecord(TypedDict):
    """The attributes of a `ShortcutKind`. `reference` is the description of its reference."""

    description: str
    advice: str
    reference: str | None
    needs_objects: bool
    version: int


class Manifest(TypedDict):
    """The content of the file `MANIFEST_PATH`. Earlier releases lack the optional keys.

    Like `evidence`, each step of `ROW_STEPS` that ran has the fingerprint of its rows.

    Attributes:
        version: The `ROWS_VERSION` that wrote it.
        evidence: The fingerprint of the rows of the first pass.
        groups: The groups whose cues were tried.
        untried: The number of further groups, which the setting `groups` cut off.
        classes: The number of distinct predictions.
        gone: The images that have rows but are no longer in the dataset, by `format_image_id`.
        stray_classes: The number of rare predictions that were not searched.
        context_groups: The classes whose context was tested.
        concept_groups: The classes whose concepts were tested.
        swap_groups: The tests of each of the `kinds`, by class.
        kinds: The edge and the kinds of plugins, by name.
        encoder: The timm model whose features formed the concepts, or None for the model's own.
        no_concepts: Why concepts were not looked for, if the images are not the reason.
        no_names: Why the concepts have no names.
        marks: `object` or `context` by the ID of each concept that the user has marked.
        options: The options of the search that differ from their defaults.
        located: The objects that were found, if the dataset has no boxes.
        seeks_foregrounds: Whether foregrounds may stand in for the detector's boxes.
        corrects_contexts_apart: Whether the tests of contexts are corrected only for each other.
        object_problems: The result of `check_objects`.
        budget: The forward passes that the tests were allowed, if they were limited.
        spent: The passes that they have asked for.
        unreached: The names of the groups that the budget has not covered, by step.
        open_candidates: The number of groups with a promising cue that got no whole trial.
        ignores_siblings: Whether the tests precede the search for copies of training images, so
            that two copies of one training image count as two images in them.
        not_searched: Why no step has followed the first pass.
    """

    version: int
    evidence: str
    groups: list[Group]
    untried: int
    classes: int
    gone: NotRequired[list[str]]
    stray_classes: NotRequired[int]
    context_groups: NotRequired[list[Group]]
    concept_groups: NotRequired[list[Group]]
    swap_groups: NotRequired[list[Group]]
    kinds: NotRequired[dict[str, KindRecord]]
    encoder: NotRequired[str | None]
    no_concepts: NotRequired[str]
    no_names: NotRequired[str]
    marks: NotRequired[dict[str, str]]
    options: NotRequired[dict[str, Any]]
    located: NotRequired[Located]
    seeks_foregrounds: NotRequired[bool]
    corrects_contexts_apart: NotRequired[bool]
    object_problems: NotRequired[dict[str, str]]
    budget: NotRequired[int]
    spent: NotRequired[int]
    unreached: NotRequired[dict[str, list[str]]]
    open_candidates: NotRequired[int]
    ignores_siblings: NotRequired[bool]
    not_searched: NotRequired[str]


def create_manifest(**values: Any) -> Manifest:
    """Create a manifest, the JSON record of a shortcut search, with only the given keys so far."""
    return cast(Manifest, values)


def read_manifest(run: Storage) -> Manifest:
    """Read the JSON record of a run's last shortcut search. It is empty if none has finished."""
    return create_manifest(**run.read_optional_json(MANIFEST_PATH, dict))


def is_trusted(manifest: Manifest) -> bool:
    """Check whether a stored shortcut search is finished, and its format recent enough to show."""
    return manifest.get("version", 0) >= MIN_TRUSTED_VERSION


def count_unreached(manifest: Manifest, step: str) -> int:
    """Count the tests of a step that were skipped because the forward-pass budget ran out."""
    return len(manifest.get("unreached", {}).get(step, ()))


def get_located(manifest: Manifest) -> Located:
    """Return the object boxes that a search has detected, or an empty result without any."""
    return manifest.get("located", Located(problem=None, classes={}, objects={}, mistakes={}))
