"""Ask in one message for all that neither the settings nor a model's files state about it.

Accuracy cannot decide between two preprocessings, because both may be equally accurate and still
give other curves. A value is therefore left open only if it changes no image.
"""

import json
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import islice

from ..core.storage import RunDir
from ..core.storage.provenance import StoredSettings
from ..data.classes.label_sets import OTHER_LABELS_MEMBER
from ..data.decoding.images import has_transparent_pixels, read_image_size
from ..data.named_subjects import ask_for_subjects
from ..data.samples import Sample
from ..data.shards import Shards
from ..errors import UsageError
from ..models import Model
from ..models.missing_settings import ask_for_missing, ask_for_resized_side
from ..models.sources import has_own_head
from ..studies.base import load_row_kinds
from ..studies.base.work import match_dataset
from .options import CheckOptions
from .sampling import draw_from_all_classes, survey_classes

N_MEASURED_IMAGES = 64
N_INSPECTED_LABELS = 512


def require_statements(options: CheckOptions, model: Model, data: Shards) -> bool:
    """Raise UsageError for all that is missing, and return whether only unused defaults remain.

    A resumed run keeps what it has recorded. A command that judges the model looks for subjects by
    its own evidence.
    """
    if options.mode == "skip" or not model.has_network:
        return False
    is_trained, has_classes = not options.is_untrained, options.matching.explains_classes
    keys = _list_needed_keys(model, data) if is_trained else []
    asks_output = is_trained and has_classes and _is_output_open(options, model, data)
    question = ask_for_missing(model, keys, asks_output=asks_output) or ask_for_resized_side(model)
    if is_trained:
        question = f"{question} {_ask_about_transparency(model, data)}".strip()
    stored = iter_stored_setups(options.out, model, data) if question else ()
    if any((setup.model.get("output") or "softmax") == options.output for setup in stored):
        question = ""
    n_classes = model.n_classes if has_classes else 0
    subjects = "" if options.judges_model else ask_for_subjects(data, n_classes)
    if question or subjects:
        raise UsageError(f"{question} {subjects}".strip())
    return is_trained and not keys and bool(model.list_unstated_keys())


def iter_stored_setups(out: str, model: Model, data: Shards) -> Iterator[StoredSettings]:
    """Yield the settings of the stored rows with the same weights, preprocessing and data set."""
    setup = (model.weights_hash, json.loads(json.dumps(model.preprocessing)), data.name)
    for kind in load_row_kinds():
        for stored in RunDir(out, kind).read_stored_settings():
            if (stored.weights_hash, stored.preprocessing, stored.dataset.get("name")) == setup:
                yield stored


def _list_needed_keys(model: Model, data: Shards) -> list[str]:
    """Return the unstated keys of the preprocessing that would change some of the images."""
    keys = model.list_unstated_keys()
    if not keys or "input_size" in keys:
        return keys
    n_channels, input_height, input_width = model.preprocessing["input_size"]
    sizes, unneeded = set(), set()
    for sample in _iter_samples(data):
        with suppress(ValueError):  # The run stores this error in the row of the image.
            sizes.add(read_image_size(sample.encoded, exif=sample.exif, channels=n_channels))
    if all(height * input_width == width * input_height for height, width in sizes):
        unneeded |= {"crop_mode"}
    if sizes <= {model.input_hw} and model.preprocessing["crop_pct"] == 1:
        unneeded |= {"crop_pct", "interpolation"}
    return [key for key in keys if key not in unneeded]


def _ask_about_transparency(model: Model, data: Shards) -> str:
    is_own = has_own_head(model.sources) and not model.has_imagenet_classes
    if data.transparency or not is_own or model.preprocessing["input_size"][0] not in (1, 3):
        return ""
    samples = _iter_samples(data, skipped=("jpg", "jpeg"))
    key = next((x.key for x in samples if has_transparent_pixels(x.encoded)), "")
    return key and (
        f'The image {key} has transparent pixels. Add "dataset.transparency=ignore" if your '
        "training used ImageFolder or Pillow's convert, or the value white if it composited them."
    )


def _iter_samples(data: Shards, skipped: Collection[str] = ()) -> Iterator[Sample]:
    """Read some random images, except those with a skipped extension."""
    for drawn in islice(draw_from_all_classes(data, n_classes=0), N_MEASURED_IMAGES):
        if not any(name.lower() in skipped for name in drawn.ref.members):
            with suppress(ValueError):
                yield data.read(replace(drawn.ref, keeps_download=True))


def _is_output_open(options: CheckOptions, model: Model, data: Shards) -> bool:
    """Check whether the logits may be independent, although they would get a softmax.

    Labels rule that out if every image has only one, and if they cover most of the outputs.
    """
    activation = model.facts.get("activation")
    is_guess = activation and activation.is_assumed and model.output == "softmax"
    if not is_guess or model.has_imagenet_classes:
        return False
    data, model, classes = match_dataset(options.matching, data, model)
    sizes, drawn = survey_classes(data, model.n_classes)
    members = (image.ref.members for image in islice(drawn, N_INSPECTED_LABELS))
    is_one_field = str(data.label).startswith("json.")
    if not is_one_field and any(OTHER_LABELS_MEMBER in names for names in members):
        return True
    labels = {*sizes, *range(len(data.own_class_names))}
    indices = {index for label in labels for index in data.list_classes_of(label)}
    outputs = {output for index in indices for output in classes.get_outputs(index)}
    return has_own_head(model.sources) and len(outputs) <= model.n_classes / 2
