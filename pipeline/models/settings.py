"""Types and checks of the settings that all model loaders share."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal, get_args

import torch

from ..core.facts import GIVEN, RELEASE_CHOICE, Source
from ..core.system.counts import join_words
from ..errors import UsageError
from .colours import COLOURS_KEY
from .preprocessing import CHANNELS_KEY, PREPROCESSING_KEYS, check_input_size

PRECISION_DTYPES = {"fp32": torch.float32, "bf16": torch.bfloat16}
"""The precisions in which weights are loaded. `engine.precision=mixed` loads them in fp32."""

Device = torch.device | str

Plugins = Collection[str]
"""The user's packages that may be imported to build a network or to find its weights."""

OutputKind = Literal["softmax", "sigmoid", "scalar"]
"""The meaning of the logits: mutually exclusive classes, independent labels, or a single number."""

OUTPUT_KINDS: tuple[OutputKind, ...] = get_args(OutputKind)


def check_model_settings(
    preprocessing: Mapping[str, Any], output: str | None = None, match: str = "name"
) -> None:
    """Reject settings that are invalid for every model, before any weights are loaded."""
    if output and output not in OUTPUT_KINDS:
        raise UsageError(f"model.output={output!r}: Use one of {', '.join(OUTPUT_KINDS)}.")
    if match not in ("name", "order"):
        raise UsageError(f"model.match={match!r}: Use 'name' or 'order'.")
    if unknown_keys := set(preprocessing) - {*PREPROCESSING_KEYS, CHANNELS_KEY}:
        raise UsageError(
            f"model.preprocessing: The keys {sorted(unknown_keys)} are unknown. The valid keys are "
            f"{', '.join(PREPROCESSING_KEYS)}, {CHANNELS_KEY}."
        )
    check_input_size(preprocessing)


def remove_input_notes(model_settings: Mapping[str, Any]) -> dict[str, Any]:
    """Remove the palette and the choice of the release, which change no input of an image."""
    settings = dict(model_settings)
    if isinstance(given := settings.get("preprocessing"), Mapping):
        notes = (COLOURS_KEY, RELEASE_CHOICE)
        settings["preprocessing"] = {key: given[key] for key in given if key not in notes}
    return settings


def advise_on_keys(keys: Collection[str]) -> str:
    """Return a clause that asks for each of these keys of `model.preprocessing`."""
    return f"set {join_words([f'model.preprocessing.{key}' for key in keys])}"


def check_class_count(count: Any, output: str = "softmax", *, is_setting: bool = False) -> None:
    """Check that a number of model outputs suits the output kind.

    A softmax needs at least two outputs, a sigmoid at least one, and a scalar exactly one.

    A count of None always passes. `is_setting` means that it is `model.kwargs.num_classes`.
    """
    if count is None:
        return
    is_positive = isinstance(count, int) and count > 0
    if is_setting and not is_positive:
        raise UsageError(
            f"model.kwargs.num_classes={count!r}: Log-odds need at least two classes. Give an "
            "integer of 2 or more."
        )
    if not is_positive:
        raise UsageError(
            "model: The network has no classifier head, so it has no classes to explain. Give a "
            "checkpoint with a head as model.weights, or use model=dual_encoder for an encoder."
        )
    if output == "scalar" and count != 1:
        raise UsageError(
            f"model.output=scalar: The model has {count} outputs, but a scalar model must have "
            "exactly one. Use softmax or sigmoid for a classifier."
        )
    if output == "softmax" and count == 1:
        subject = "model.kwargs.num_classes=1" if is_setting else "model"
        raise UsageError(
            f"{subject}: Log-odds need at least two classes, but the network has one output. Set "
            "model.output=sigmoid if it is the logit of yes (class 1) against no (class 0), or "
            "model.output=scalar if it is a plain number. In Python, the argument is `output`."
        )


@dataclass(frozen=True, kw_only=True)
class ArchitectureSettings:
    """The settings of the loaders that build a library's network by its name."""

    name: str
    weights: str
    # How tensors of the weights are paired with the network: by name, or by order if they have
    # different names.
    match: str = "name"
    # The model's name in rows and figures. null gives <name>.<release> for released weights, as in
    # resnet18.a1_in1k or resnet50.IMAGENET1K_V2, and <name>@<start of the hash> for other weights.
    label: str | None = None
    # The layer that CAM methods read. null selects the last feature map, or the last block of a
    # Vision Transformer.
    cam_layer: str | None = None
    # Keyword arguments for timm.create_model or torchvision.models.get_model, such as {in_chans: 1}
    # for timm. The number of classes is read from the weights.
    kwargs: dict[str, Any] = field(default_factory=dict)
    # Overrides of the release's input_size, mean, std, crop_pct, crop_mode or interpolation.
    # For other weights, a run asks for the keys that the checkpoint does not record, and
    # model.preprocessing=release chooses the release's values for them.
    preprocessing: dict[str, Any] = field(default_factory=dict)
    # The meaning of the logits: softmax (exclusive classes), sigmoid (independent labels) or scalar
    # (one number). null is softmax for a release, or if the labels show that the classes are
    # exclusive. Otherwise a run asks for it.
    output: OutputKind | None = None

    def __post_init__(self):
        check_model_settings(self.preprocessing, self.output, self.match)
        check_class_count(self.kwargs.get("num_classes"), self.output or "softmax", is_setting=True)
        for key in ("img_size", "image_size"):  # A transformer has weights for each of its patches.
            if size := self.kwargs.get(key):
                sides = [size, size] if isinstance(size, int) else size
                check_input_size({"input_size": [1, *sides]}, f"model.kwargs.{key}={size}")

    def choose_output_source(self, weights_source: Source) -> Source:
        """Return the source of `output`. A release has a softmax, which is also the default."""
        return GIVEN if self.output else weights_source
