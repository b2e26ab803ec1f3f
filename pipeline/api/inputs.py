"""Convert a caller's model and images into a `Model` and its input tensors.

A plain module does not specify its input size or its normalisation. Both are inferred from the
first images, so the model and the images are prepared together.
"""

import copy
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from itertools import chain, islice
from typing import Any

import torch
from PIL import Image
from torch import Tensor, nn

from ..core.facts import GIVEN, OWN_TRANSFORM, TRANSFORM_KEY
from ..core.system.devices import choose_device
from ..errors import UsageError
from ..models import OUTPUT_KINDS, ImagePreprocessor, Model, OutputKind
from ..models.colours import Colours, Palette
from ..models.examination import UnreadableInputError
from ..models.exported import ExportedNetwork, is_exported_graph
from ..models.functions import FunctionOf
from ..models.inner_normalisation import find_inner_zero
from ..models.layers import get_module_device
from ..models.loading import complete_class_names, unwrap_module
from ..models.logits_adapter import LogitsOf
from ..models.saved_program import PROGRAM_PLUGIN, SavedProgram
from ..models.sources import OUTPUT_KEY
from ..models.text_models import is_multimodal_processor, wrap_text_model
from ..models.timm import read_preprocessing
from ..models.transformers import TransformersModel
from ..models.transformers_utils import is_transformers_model
from ..preflight.input_scale import IMAGENET_NORMALISATION, describe_other_normalisation
from .borrowing import borrow_module, use_full_precision, use_pytorch_defaults
from .caller_warnings import warn_caller
from .images import InputImage
from .module_files import find_config_source
from .modules import adapt_module, find_default_transform, get_module_class_names
from .own_weights import require_output_kind, require_preprocessing, require_trained_head
from .palettes import measure_palette, recognise_palette
from .presets import build_model_component
from .tensor_transforms import are_unit_pixels
from .transforms import (
    Transform,
    check_transform_is_deterministic,
    measure_channel_order,
    measure_normalisation,
    transform_images,
)

N_INSPECTED_IMAGES = 8
"""The number of images that are read before the model is first run on their size."""
MAX_DENORMALISED_VALUE = 20
"""A tensor is rejected if undoing the normalisation gives a larger pixel value. White is 1."""
IMAGENET_RANGE = (-2.12, 2.65)
MIN_IMAGENET_EXTENT = 1.5
"""Tensors within this range that fall so far below 0 have ImageNet's normalisation."""


def resolve_model(
    model: Any, transform: Any = None, *, uses_text: bool = False
) -> tuple[Model | nn.Module, AbstractContextManager[None]]:
    """Load a model that is given by name, or unwrap a module that the caller passed.

    Use the model only inside the returned context, which comes from `borrow_module`. For a model
    that reads text, `transform` may be the processor.
    """
    if isinstance(model, torch.export.ExportedProgram):
        model = model.module()
    if is_exported_graph(model):
        model = ExportedNetwork(model)
    is_component = hasattr(model, "load")
    if callable(model) and not is_component and not isinstance(model, nn.Module | Model):
        model = FunctionOf(model)
    if isinstance(model, nn.Module):
        module = _unwrap_caller_module(model)
        processor = transform if is_multimodal_processor(transform) else None
        text_model = wrap_text_model(module, processor, about_text=uses_text)
        return text_model or module, borrow_module(module)
    if not isinstance(model, Model):
        model = _load_model(model)
    return model, borrow_module(model.module)


def get_input_channels(model: Model | nn.Module) -> int:
    """Return the number of channels with which a model's images should be decoded.

    It is 3 unless the model's preprocessing or timm configuration gives another number.
    """
    if isinstance(model, Model):
        return model.preprocessing["input_size"][0]
    return read_preprocessing(model)["input_size"][0] if _has_timm_config(model) else 3


def prepare_model_and_stream(
    model: Model | nn.Module,
    images: Iterator[InputImage],
    transform: Transform | None,
    output: OutputKind | None = None,
) -> tuple[Model, Iterator[Tensor]]:
    """Build a `Model` from the first few images, and transform the remaining images lazily.

    If the model cannot read the transformed RGB images, they are converted to grey and tried again.

    The iterator yields the input tensors (C, H, W) of all images, including the first few.
    """
    if is_multimodal_processor(transform):
        transform = None  # `resolve_model` has built the processor into the model.
    first_images = list(islice(images, N_INSPECTED_IMAGES))
    try:
        prepared_model, tensors = prepare_model_and_images(model, first_images, transform, output)
    except UnreadableInputError as rgb_error:
        if transform is None or not _has_pil_image(first_images):
            raise
        # The transform of a network with one channel usually expects a grey PIL image.
        transform = partial(_transform_as_grey, transform)
        try:
            prepared_model, tensors = prepare_model_and_images(
                model, first_images, transform, output
            )
        except UsageError:
            raise rgb_error from None
    if transform is None and _has_pil_image(first_images):
        require_preprocessing(prepared_model)
    require_trained_head(prepared_model)
    if output is None:
        require_output_kind(prepared_model, model)
    elif prepared_model.sources.get(OUTPUT_KEY) != GIVEN:
        sources = {**prepared_model.sources, OUTPUT_KEY: GIVEN}
        prepared_model = replace(prepared_model, sources=sources)
    _check_released_normalisation(prepared_model, first_images, transform, tensors)
    if transform is None and "interpolation" in prepared_model.preprocessing:
        transform = prepared_model.transform
    later_tensors = (_prepare_later_image(prepared_model, image, transform) for image in images)
    return prepared_model, chain(tensors, later_tensors)


def prepare_model_and_images(
    model: Model | nn.Module,
    images: Sequence[InputImage],
    transform: Transform | None,
    output: OutputKind | None = None,
) -> tuple[Model, list[Tensor]]:
    """Build a `Model`, and convert images into its input tensors (C, H, W) on the CPU.

    The input size of a bare module is the size of the transformed images. Its mean and std come
    from the caller's transform, from the image processor of a transformers module, or from a timm
    configuration.

    Float tensors are treated as already normalised.
    """
    if output not in (None, *OUTPUT_KINDS):
        raise UsageError(f"output={output!r}: Use one of {', '.join(OUTPUT_KINDS)}.")
    if transform is not None:
        check_transform_is_deterministic(transform, images)
    if not isinstance(model, Model):
        return _build_model_from_module(model, images, transform, output)
    if output not in (None, model.output):
        model = replace(model, output=output)
    tensors = transform_images(images, transform or model.transform)
    _check_input_size(tensors, model.preprocessing["input_size"])
    _check_tensor_range(images, model.preprocessing, "mean" in model.preprocessing)
    if _has_pil_image(images) and (channel_order := measure_channel_order(transform, images)):
        normalisation = measure_normalisation(transform, images)
        model = replace(model, preprocessing=model.preprocessing | normalisation | channel_order)
    return model, tensors


def zip_with_images(
    images: Iterable[Tensor], **arguments: Iterable[Any]
) -> Iterator[tuple[Any, ...]]:
    """Pair each image with its value of each per-image argument, and check their lengths.

    The number of images from a generator is known only at the end, so it is checked here.

    An iterator may be longer than `images`, but a sequence must have the same length.
    """
    iterators = {name: iter(values) for name, values in arguments.items()}
    exhausted = object()
    n_images = 0
    for image in images:
        image_values = []
        for name, iterator in iterators.items():
            value = next(iterator, exhausted)
            if value is exhausted:
                raise UsageError(
                    f"{name}: It has values for {n_images} images, but there are more images. Pass "
                    "one value for each image."
                )
            image_values.append(value)
        n_images += 1
        yield image, *image_values
    for name, values in arguments.items():
        if isinstance(values, Sequence) and len(values) != n_images:
            raise UsageError(
                f"{name}: It has values for {len(values)} images, but there are {n_images} images. "
                "Pass one value for each image."
            )


def _unwrap_caller_module(wrapped: nn.Module) -> nn.Module:
    """Return the module inside wrappers such as `DataParallel`.

    The result is a deep copy if the weights were created in inference mode.
    """
    module = unwrap_module(wrapped)
    if isinstance(module, LogitsOf) and is_transformers_model(module.network):
        module = module.network
    if any(weight.is_inference() for weight in module.parameters()):
        # Gradients cannot pass through weights that were created in inference mode.
        with torch.inference_mode(False):
            module = copy.deepcopy(module)
    return module


@use_pytorch_defaults()
def _load_model(name_or_component: Any) -> Model:
    """Load a model from its name or component, onto the GPU if one is available.

    Raises UsageError if the name is unknown, or if the object has no `load` method.
    """
    device = choose_device()
    component = name_or_component
    if isinstance(component, str):
        component = build_model_component(component)
    if not hasattr(component, "load"):
        raise UsageError(
            f"model: An object of type {type(component).__name__} is not a model. Pass a "
            "torch.nn.Module, a name from conf/model or timm, a Model, or a function from a PIL "
            "image to a number."
        )
    with use_full_precision(device):
        if isinstance(component, TransformersModel):
            return component.load(device, "native")
        if isinstance(component, SavedProgram):  # The caller named the file, and so trusts it.
            return component.load(device, plugins=[PROGRAM_PLUGIN])
        return component.load(device)


def _build_model_from_module(
    module: nn.Module,
    images: Sequence[InputImage],
    transform: Transform | None,
    output: OutputKind | None,
) -> tuple[Model, list[Tensor]]:
    """Infer the preprocessing and output of a bare module. Return its `Model` and input tensors.

    Raises UsageError if the tensors differ in shape, are clearly not normalised, or cannot be read
    by the module.
    """
    if transform is None:
        transform = find_default_transform(module, _has_pil_image(images))
    uses_timm_config = transform is None and _has_timm_config(module)
    source = find_config_source(module) if uses_timm_config else OWN_TRANSFORM
    if uses_timm_config:
        preprocessing = read_preprocessing(module)
        tensors = transform_images(images, ImagePreprocessor(preprocessing))
    else:
        tensors = transform_images(images, transform)
        preprocessing = measure_normalisation(transform, images)
        preprocessing |= measure_channel_order(transform, images)
    input_size = tuple(tensors[0].shape)
    preprocessing = {**preprocessing, "input_size": input_size}
    _check_input_size(tensors, input_size)
    _check_tensor_range(images, preprocessing, uses_timm_config or transform is not None)

    palette = None if uses_timm_config else _find_palette(transform, images, tensors, preprocessing)

    adapted_module, output = adapt_module(module, input_size, output, tensors[0])
    model = Model(
        module=adapted_module,
        inner_zero=find_inner_zero(adapted_module, preprocessing),
        preprocessing=preprocessing,
        palette=palette,
        device=get_module_device(module),
        name=type(module).__name__,
        output=output,
        sources=dict.fromkeys(
            [*preprocessing, *([] if uses_timm_config else [TRANSFORM_KEY])], source
        ),
        class_names=complete_class_names(get_module_class_names(module), adapted_module),
    )
    return model, tensors


def _find_palette(
    transform: Transform | None,
    images: Sequence[InputImage],
    tensors: Sequence[Tensor],
    preprocessing: Mapping[str, Any],
) -> Palette | None:
    """Return the colours of the inputs, or None if the measured mean and std give them."""
    palette = measure_palette(transform, images[0], tensors) if transform else None
    if palette is None:
        palette = recognise_palette(tensors)
        if not palette and (any(preprocessing["mean"]) or are_unit_pixels(tensors)):
            return None
    return palette if Colours(preprocessing, palette).list_surprises() else None


def _prepare_later_image(model: Model, image: InputImage, transform: Transform | None) -> Tensor:
    """Transform and check an image that was not among the first, inspected images."""
    (image_CHW,) = transform_images([image], transform)
    _check_input_size([image_CHW], model.preprocessing["input_size"])
    if isinstance(image, Tensor) and max(model.preprocessing["mean"]) > 0:
        _check_is_normalised(float(image.max()), model.preprocessing)
    return image_CHW


def _has_timm_config(module: nn.Module) -> bool:
    """Return whether a module describes its preprocessing in a timm `pretrained_cfg`."""
    return isinstance(getattr(module, "pretrained_cfg", None), Mapping)


def _has_pil_image(images: Sequence[InputImage]) -> bool:
    """Return whether any of the images is a PIL image."""
    return any(isinstance(image, Image.Image) for image in images)


def _transform_as_grey(transform: Transform, image: Any) -> Any:
    """Apply a transform, after converting a PIL image to a single grey channel."""
    return transform(image.convert("L") if isinstance(image, Image.Image) else image)


def _check_input_size(tensors: Sequence[Tensor], input_size: Sequence[int]) -> None:
    """Raise an `UnreadableInputError` if a tensor does not have the model's input size."""
    for tensor in tensors:
        if tuple(tensor.shape) != tuple(input_size):
            raise UnreadableInputError(
                f"images: An image has the shape {tuple(tensor.shape)}, but the model's input has "
                f"the shape {tuple(input_size)}. You must resize the image, in `transform` or "
                "before the call."
            )


def _check_tensor_range(
    images: Sequence[InputImage], preprocessing: Mapping[str, Any], is_normalisation_known: bool
) -> None:
    """Raise or warn if the caller's float tensors do not look normalised as the model expects.

    If the normalisation is known, far too large values raise UsageError, and so do values that span
    0 to 1 if the model subtracts a mean. If it is unknown, values outside 0 to 1 cause a warning.
    Images that are not tensors are ignored.
    """
    tensors = [image for image in images if isinstance(image, Tensor)]
    if not tensors:
        return
    low = min(float(tensor.min()) for tensor in tensors)
    high = max(float(tensor.max()) for tensor in tensors)
    is_in_unit_range = low >= 0 and high <= 1
    if not is_normalisation_known:
        if not is_in_unit_range:
            warn_caller(
                "images: The normalisation of these tensors is unknown, so figures treat their "
                "values as pixels from 0 to 1. Pass transform= to specify the normalisation."
            )
        return
    _check_is_normalised(high, preprocessing)
    mean, std = ([round(x, 4) for x in preprocessing[key]] for key in ("mean", "std"))
    if is_in_unit_range and high - low > 0.9 and max(mean) > 0:
        raise UsageError(
            "images: The values of these tensors span 0 to 1, as they do before Normalize. "
            f"Normalise them with the model's mean {mean} and std {std}. If your "
            "module takes such values, pass transform=torchvision.transforms.ToTensor()."
        )


def _check_released_normalisation(
    model: Model, images: Sequence[InputImage], transform: Transform | None, tensors: list[Tensor]
) -> None:
    """Refuse a transform, or tensors, whose normalisation contradicts released weights."""
    low, high = map(float, torch.stack(tensors).aminmax())
    if transform is not None:
        used = measure_normalisation(transform, images)
        is_known = any(used["mean"]) or low >= 0
    else:
        used = IMAGENET_NORMALISATION
        is_known = IMAGENET_RANGE[0] < low < -MIN_IMAGENET_EXTENT and high < IMAGENET_RANGE[1]
        is_known = is_known and isinstance(images[0], Tensor)
    if is_known and (problem := describe_other_normalisation(model, used)):
        raise UsageError(f"images: {problem}")


def _check_is_normalised(max_value: float, preprocessing: Mapping[str, Any]) -> None:
    """Raise a `UsageError` if a tensor's maximum is far too large for a normalised image."""
    mean, std = max(preprocessing["mean"]), max(preprocessing["std"])
    if max_value * std + mean > MAX_DENORMALISED_VALUE:
        raise UsageError(
            f"images: A float tensor with values up to {max_value:g} is not normalised (the "
            f"model's mean is {mean:.3g} and its std is {std:.3g}). Normalise it, or pass the "
            "pixels as uint8."
        )
