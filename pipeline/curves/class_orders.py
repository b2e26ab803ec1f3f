"""Relate the classes of two models by their names, from the provenance of their rows."""

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from ..core.storage import RunDir
from ..core.storage.provenance import StoredSettings
from ..data import build_dataset
from ..data.classes.class_matching import load_imagenet_spellings, match_class_synonyms
from ..errors import UsageError

if TYPE_CHECKING:
    from ..studies.base.work import Work


NO_CLASS = -1
_NUMBERED_NAME = re.compile(r"(label|class)?[-_ ]?(\d+)", re.IGNORECASE)


def map_classes(
    stored: StoredSettings, reference: StoredSettings, plugins: Sequence[str] = ()
) -> dict[int, int]:
    """Return the reference's index, or `NO_CLASS`, of each class for which it has another index.

    The result is empty if either model has no names, so that the indices are compared.
    """
    if stored.class_names == reference.class_names:
        return {}
    names, reference_names = _read_names(stored, plugins), _read_names(reference, plugins)
    matches = match_class_synonyms(names, reference_names)
    if not any(matches) and not all(map(_has_own_names, (stored, reference))):
        return {}
    return {
        index: match[0] if match else NO_CLASS
        for index, match in enumerate(matches)
        if index not in match
    }


def check_same_class_order(work: Work) -> None:
    """Raise UsageError if the model of stored orders numbers a class unlike the scoring model."""
    own = StoredSettings(class_names=list(work.classes.names))
    stored_names = {
        repr(stored.class_names): stored.class_names or work.data.names()
        for stored in RunDir(work.source_run, work.kind).read_stored_settings()
        if stored.weights_hash.startswith(work.names["order_weights"])
    }
    for names in stored_names.values():
        for index, own_index in map_classes(StoredSettings(class_names=names), own).items():
            if own_index != NO_CLASS:
                raise UsageError(
                    f"orders={work.source_run}: The two models have different class orders. "
                    f"'{work.classes.names[own_index]}' is output {index} of the orders' model, "
                    f"but output {own_index} of this model. Reorder the outputs of one model."
                )


def _has_own_names(stored: StoredSettings) -> bool:
    """Return whether a model's names are neither the dataset's nor placeholders like LABEL_0."""
    return not all(map(_NUMBERED_NAME.fullmatch, stored.class_names or ()))


def _read_names(stored: StoredSettings, plugins: Sequence[str]) -> list[str]:
    """Return a model's class names. They are not stored if they equal those of the dataset."""
    names = stored.class_names
    if names == "imagenet":
        return [spellings[0] for spellings in load_imagenet_spellings()]
    if names or not stored.dataset:
        return list(names or ())
    try:
        return build_dataset({"dataset": stored.dataset, "plugins": plugins}).names() or []
    except (UsageError, OSError) as error:
        raise UsageError(
            "The class names of one model are those of its data set, which cannot be read, so its "
            "classes cannot be matched with those of the other model. Run this command where the "
            f"data set is at its stored path. {error}"
        ) from None
