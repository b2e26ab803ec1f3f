"""State what a table is about: the model, the explained target and the images."""

import posixpath
import re
from collections.abc import Container, Sequence
from typing import NamedTuple, Self

import numpy as np

from ...analysis.statistics.means import count_distinct
from ...core.storage.gaps import list_gaps
from ...core.storage.selections import UsedSelections
from ...core.system.counts import format_count, join_words
from ...studies.base.statement import describe_precision, describe_target
from .scored_rows import ScoredRows

SUBSET_NOUNS = {"correct": "correctly classified images", "wrong": "misclassified images"}
WEIGHTS_HASH = re.compile(r"@[0-9a-f]{8}\b")
GENERIC_NAME = re.compile(r"(?i)(image|img|photo|picture|data|dataset)s?")
"""Such a name of a data set says nothing, unless it tells several data sets apart."""


class Subject(NamedTuple):
    """The models, the targets and the images of some rows, each as a phrase.

    Attributes:
        selections: How the commands have chosen the images.
        caveats: What a reader would not expect of the images. `images` ends with them.
        precision: A phrase such as "in mixed precision", or an empty string if all rows are fp32.
        shown_models: The models for a caption, as `shorten_model` names them.
        is_incomplete: Whether requested rows are missing, which `images` also says.
    """

    models: str
    targets: str
    images: str
    selections: UsedSelections = UsedSelections({})
    caveats: Sequence[str] = ()
    precision: str = ""
    shown_models: str = ""
    is_incomplete: bool = False

    @classmethod
    def from_rows(cls, scored_rows: ScoredRows, included: Container[str], subset: str) -> Self:
        """Describe the rows of the `included` fingerprints. Only counted rows matter."""
        groups = scored_rows.find_groups(included)
        fingerprints = [group.fingerprint for group in groups]
        stored_rows = scored_rows.stored_rows
        image_N = stored_rows.image_N[scored_rows.mark_counted_rows(groups)]
        n_images = count_distinct(image_N)
        selections = stored_rows.selection_history.find_selections(
            fingerprints, lambda: stored_rows.get_image_names(np.unique(image_N))
        )
        images = format_count(n_images, SUBSET_NOUNS.get(subset, "images"))
        all_datasets = {str(group.labels.dataset) for group in scored_rows.groups}
        if len(all_datasets) > 1 or not all(map(GENERIC_NAME.fullmatch, all_datasets)):
            images += f" of {join_words([_name_dataset(str(x.labels.dataset)) for x in groups])}"
        if is_incomplete := bool(list_gaps(stored_rows.run)):
            images += " (incomplete)"
        attribute, _, value = subset.rpartition(":")
        images += f" whose {attribute} is {value}" if attribute else ""
        caveats = selections.list_caveats(is_one_split=attribute.endswith("split"))
        precisions = {group.settings.stored.precision for group in groups}
        precision = join_words(list(map(describe_precision, sorted(precisions))), "or")
        return cls(
            models=join_words([group.name.model for group in groups]),
            targets=join_words([describe_target(group.settings.stored) for group in groups], "or"),
            images=images + "".join(f" ({_drop_advice(caveat)})" for caveat in caveats),
            selections=selections,
            caveats=caveats,
            precision=precision if precisions - {"fp32"} else "",
            shown_models=join_words([shorten_model(scored_rows, x.name.model) for x in groups]),
            is_incomplete=is_incomplete,
        )

    @property
    def text(self) -> str:
        """The sentence with which a caption begins."""
        precision = f", computed {self.precision}" if self.precision else ""
        models = self.shown_models
        return f"Results for {models}, explaining {self.targets}, on {self.images}{precision}."


def shorten_model(scored_rows: ScoredRows, model: str) -> str:
    """Name a model without the hash of its weights, if that or its file's name tells it apart."""
    files = {x.name.model: x.settings.stored.model.get("weights") for x in scored_rows.groups}
    plain = {name: WEIGHTS_HASH.sub("", name) for name in files}
    with_files = {
        name: f"{plain[name]} ({posixpath.basename(str(file).partition('?')[0])})"
        for name, file in files.items()
    }
    for names in (plain, with_files) if files[model] else (plain,):
        if list(names.values()).count(names[model]) == 1:
            return names[model]
    return model


def format_image_range(counts: Sequence[int]) -> str:
    """Return "16 to 24 images", or "24 images" if all counts are equal."""
    fewest, most = min(counts), max(counts)
    return f"{fewest:,} to " * (fewest < most) + format_count(most, "images")


def _name_dataset(name: str) -> str:
    return f"the data set named {name}" if GENERIC_NAME.fullmatch(name) else name


def _drop_advice(caveat: str) -> str:
    """Remove a caveat's last clause, which names a setting, and does not belong in a caption."""
    return caveat.rpartition("; ")[0] or caveat
