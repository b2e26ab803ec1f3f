"""Let a model's classes decide how the labels of nested folders, or of one column, are read."""

from dataclasses import replace

from ....data.classes.class_matching import (
    expand_class_spellings,
    load_imagenet_spellings,
    match_class_names,
)
from ....data.folders.class_levels import choose_class_level
from ....data.shards import Shards
from ....data.unpacked import Images
from ....errors import UsageError
from ....models import Model


def fit_class_level(data: Shards, model: Model, *, needs_labels: bool = False) -> Shards:
    """Set `class_level` of a dataset whose folders have several levels that could be classes.

    `dataset.class_names` stands in for the model's class names. If several levels fit the model
    about equally well, `UsageError` is raised. With `needs_labels`, even a single folder is a class
    if the model has a class of that name.
    """
    layout = data.get_folder_layout() if data.class_level is None else None
    levels = layout.class_levels if layout else []
    is_single = needs_labels and len(levels) == 1 and len(set(levels[0].names)) == 1
    if model.output == "scalar" or not (len(levels) > 1 or is_single):
        return data
    names = (data.names() if data.class_names else None) or list(model.class_names)
    if not all(name.isdecimal() for name in names):
        known = expand_class_spellings(names)
    else:
        known = load_imagenet_spellings() if model.has_imagenet_classes else []
    if is_single and not any(match_class_names(levels[0].names, known)):
        return data
    return replace(data, class_level=choose_class_level(levels, known, model.n_classes))


def fit_label_column(data: Shards, model: Model) -> Shards:
    """Keep the 0 and 1 of a column from being taken for the model's first two outputs."""
    column = data.label
    if model.output != "sigmoid" or not isinstance(data, Images) or not isinstance(column, str):
        return data
    if column == "cls" or column.startswith("json.") or data.class_outputs is not None:
        return data
    names = (data.names() if data.class_names else None) or model.class_names
    if any(match_class_names([column], expand_class_spellings(names))):
        return replace(data, label=[column])
    whole = replace(data, keys=None, limit=None, per_class=None, seed=None, slice=None)
    if model.n_classes > 2 and not data.names() and whole.read_labels().max(initial=0) <= 1:
        raise UsageError(
            f"dataset.label={column}: This column says yes or no, but none of the multi-label "
            f"model's {model.n_classes} outputs has its name. Write 'dataset.label=[{column}]' "
            "'dataset.class_outputs=[<the number of its output>]'."
        )
    return data
