"""Convert what callers pass (model, images, classes, heat maps) to the pipeline's own types."""

import copy
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import partial
from itertools import chain, islice, repeat
from typing import Any

import numpy as np
import torch
from PIL import Image
from torch import Tensor, nn

from pipeline.answers.box import Box
from pipeline.api.images import InputImage, convert_transform_output
from pipeline.api.modules import (
    adapt_module,
    borrow_module,
    find_default_transform,
    get_module_class_names,
)
from pipeline.api.presets import build_model_component
from pipeline.data.class_matching import load_imagenet_spellings
from pipeline.errors import UsageError
from pipeline.models import OUTPUT_KINDS, ImagePreprocessor, Model, OutputKind
from pipeline.models.examination import UnreadableInputError, describe_internal_normalisation
from pipeline.models.functions import FunctionOf
from pipeline.models.layers import get_module_device
from pipeline.models.loading import unwrap_module
from pipeline.models.questions import LogitsOf, QuestionNetwork
from pipeline.models.text_models import is_multimodal_processor, wrap_text_model
from pipeline.models.timm import read_preprocessing
from pipeline.models.transformers import TransformersModel, is_transformers_model
from pipeline.studies import work
from pipeline.system.error_messages import format_one_line

Images = Any
"""An image, or several: see `explain`."""
Transform = Callable[[Any], Any]
AHEAD = 8
"""Images that are read before a model is tried on their size."""
AGAIN = 8
"""How often a transform is tried, which may turn an image one time in two."""
FAR = 20
"""Pixel value, of 0 to 1, that nobody's normalised image has."""


def resolve_model(
    model: Any, given: Any = None, *, about_text: bool = False
) -> tuple[Model | nn.Module, AbstractContextManager[None]]:
    """A model of ours, by name (of conf/model, timm or transformers) or as it is, or the bare
    module inside whatever wraps it; and the time for which the module is borrowed. `given`: the
    transform, which may be the processor that a model of texts needs; `about_text`: whether one is
    given."""
    if isinstance(model, torch.export.ExportedProgram):
        model = model.module()
    if not isinstance(model, str | nn.Module | Model) and not hasattr(model, "load"):
        model = FunctionOf(model) if callable(model) else model
    if isinstance(model, nn.Module):
        module = unwrap_module(model)
        if isinstance(module, LogitsOf) and is_transformers_model(module.network):
            module = module.network
        if any(weight.is_inference() for weight in module.parameters()):
            with torch.inference_mode(False):
                module = copy.deepcopy(module)  # weights of their own, which gradients can pass
        processor = given if is_multimodal_processor(given) else None
        found = wrap_text_model(module, processor, about_text=about_text)
        return found or module, borrow_module(module)
    if not isinstance(model, Model):
        device = "cuda" if torch.cuda.is_available() else "cpu"
        if isinstance(model, str):
            model = build_model_component(model)
        if not hasattr(model, "load"):
            raise UsageError(
                f"model: {type(model).__name__} is no model; give a torch.nn.Module, a name of "
                "conf/model or timm, a Model, or a function from a PIL image to a number"
            )
        own = isinstance(model, TransformersModel)
        model = model.load(device, "native") if own else model.load(device)
    return model, borrow_module(model.module)


def prepare_model_and_images(
    model: Model | nn.Module,
    found: Sequence[InputImage],
    given: Transform | None,
    output: OutputKind | None = None,
) -> tuple[Model, list[Tensor]]:
    """A model of ours and the images (C, H, W) on the host as it reads them.

    Tensors of floats are taken to be normalised. A module's input size is that of its images; mean
    and std are those of its timm configuration, or of the transform that is `given` with it or that
    a module of transformers was saved with.
    """
    if output not in (None, *OUTPUT_KINDS):
        raise UsageError(f"output={output!r}: use one of {', '.join(OUTPUT_KINDS)}")
    if given is not None:
        _check_transform(given, found)
    if isinstance(model, Model):
        if output not in (None, model.output):
            model = replace(model, output=output)
        tensors = _tensors(found, given or model.transform)
        _check_size(tensors, model.preprocessing["input_size"])
        _check_range(found, model.preprocessing, "mean" in model.preprocessing)
        return model, tensors
    if given is None:
        given = find_default_transform(model, any(isinstance(one, Image.Image) for one in found))
    stated = isinstance(getattr(model, "pretrained_cfg", None), Mapping) and given is None
    known = read_preprocessing(model) if stated else {}
    tensors = _tensors(found, ImagePreprocessor(known) if stated else given)
    known = {**(known or _measured(given, found)), "input_size": tuple(tensors[0].shape)}
    _check_size(tensors, known["input_size"])
    _check_range(found, known, stated or given is not None)
    module, output = adapt_module(model, known["input_size"], output, tensors[0])
    if said := describe_internal_normalisation(module, tensors[0], known["mean"]):
        warnings.warn(said, stacklevel=4)
    made = Model(
        module=module,
        preprocessing=known,
        device=get_module_device(model),
        name=type(model).__name__,
        output=output,
        class_names=get_module_class_names(model),
    )
    return made, tensors


def get_input_channels(model: Model | nn.Module) -> int:
    """How many a model reads, as far as it says so; 3 for others, whose `transform` is told."""
    if isinstance(model, Model):
        return model.preprocessing["input_size"][0]
    stated = isinstance(getattr(model, "pretrained_cfg", None), Mapping)
    return read_preprocessing(model)["input_size"][0] if stated else 3


def prepare_model_and_stream(
    model: Model | nn.Module,
    found: Iterator[InputImage],
    given: Transform | None,
    output: OutputKind | None = None,
) -> tuple[Model, Iterator[Tensor]]:
    """What `load` makes of a model and the first images; the others are made when their turn comes,
    so that only a few are in memory."""
    given, first = None if is_multimodal_processor(given) else given, list(islice(found, AHEAD))
    try:
        loaded, tensors = prepare_model_and_images(model, first, given, output)
    except UnreadableInputError as refused:
        if given is None or not any(isinstance(one, Image.Image) for one in first):
            raise
        given = partial(_of_grey, given)  # as networks of one channel are trained
        try:
            loaded, tensors = prepare_model_and_images(model, first, given, output)
        except UsageError:
            raise refused from None
    if given is None and "interpolation" in loaded.preprocessing:
        given = loaded.transform
    return loaded, chain(tensors, (_following(loaded, one, given) for one in found))


def _following(model: Model, one: InputImage, given: Transform | None) -> Tensor:
    (tensor,) = _tensors([one], given)
    _check_size([tensor], model.preprocessing["input_size"])
    if isinstance(one, Tensor) and max(model.preprocessing["mean"]) > 0:
        _check_normalised(float(one.max()), model.preprocessing)
    return tensor


def zip_with_images(images: Iterable[Tensor], **given: Iterable[Any]) -> Iterator[tuple[Any, ...]]:
    """Each image with what is given for it. Raises UsageError where a generator has another number
    of images."""
    held = {name: iter(one) for name, one in given.items()}
    missing, count = object(), 0
    for count, image in enumerate(images, 1):
        beside = {name: next(one, missing) for name, one in held.items()}
        for name, one in beside.items():
            if one is missing:
                raise UsageError(f"{name}: given for {count - 1} images, and there are more")
        yield image, *beside.values()
    for name, one in given.items():
        if isinstance(one, Sequence) and len(one) != count:
            raise UsageError(f"{name}: given for {len(one)} images, and there are {count}")


def parse_targets(target: Any, count: int | None) -> Iterable[int | str | None]:
    """A class for each image, None for its prediction; `count`: None where a generator knows."""
    alone = target is None or isinstance(target, str) or np.ndim(_on_host(target)) == 0
    if alone:
        one = None if target is None else _class(target)
        return repeat(one) if count is None else [one] * count
    found = [None if one is None else _class(one) for one in _on_host(target)]
    if count is not None and len(found) != count:
        raise UsageError(f"target: {len(found)} classes for {count} images; give one each, or one")
    return found


def _on_host(target: Any) -> Any:
    return target.detach().cpu().numpy() if isinstance(target, Tensor) else target


def parse_heatmaps(given: Any, count: int | None) -> list[Tensor]:
    """Maps (H, W), one an image, of whatever holds them; channels (B, C, H, W) are summed. `count`:
    None where a generator knows."""
    if isinstance(given, list | tuple):
        given = torch.stack([torch.as_tensor(one).detach().cpu().float() for one in given])
    maps = torch.as_tensor(given).detach().cpu().float()
    if maps.ndim == 2 or (maps.ndim == 3 and count == 1 and len(maps) in (3, 4)):
        maps = maps[None]
    if maps.ndim == 4:
        maps = maps.sum(1)
    if maps.ndim != 3:
        raise UsageError(f"attributions_BHW: {tuple(maps.shape)} are no maps (B, H, W)")
    if count is not None and len(maps) != count:
        raise UsageError(f"attributions_BHW: {len(maps)} maps for {count} images")
    return list(maps)


def build_box_answer(answer: Any, box: Sequence[float], picture: InputImage) -> Box:
    """The answer about a box in pixels of a picture. Raises UsageError for what is none."""
    if isinstance(picture, Image.Image):
        width, height = picture.size
    else:
        height, width = picture.shape[-2:] if isinstance(picture, Tensor) else picture.shape[:2]
    if len(box) != 4:
        raise UsageError(f"box={box}: give left, top, right, bottom in pixels")
    shares = [float(x) / side for x, side in zip(box, 2 * (width, height), strict=True)]
    known = answer if isinstance(answer, Box) else Box()
    return replace(known, at=[min(1.0, max(0.0, share)) for share in shares])


def find_class_names(given: Any, model: Model) -> Sequence[str]:
    """By index: the model's own, or ImageNet's for a network of timm or torchvision with as many;
    none where nobody says."""
    if model.class_names or isinstance(model.module, QuestionNetwork) or model.output != "softmax":
        return model.class_names
    theirs = not isinstance(given, nn.Module)
    theirs = theirs or type(unwrap_module(given)).__module__.startswith(("timm.", "torchvision."))
    known = [same[0] for same in load_imagenet_spellings()] if theirs else []
    return known if known and model.n_classes == len(known) else ()


def resolve_target_names(
    classes: Iterable[int | str | None], names: Sequence[str]
) -> Iterable[int | None]:
    """Classes by index, of which some are named. Raises UsageError for a name of none."""
    found = (_called(one, names) if isinstance(one, str) else one for one in classes)
    return list(found) if isinstance(classes, Sequence) else found


def _called(name: str, names: Sequence[str]) -> int:
    try:
        return work.resolve_target_setting({"target": name}, names)
    except UsageError as error:
        hint = str(error).partition("; ")[2] if names else "the model names none"
        said = f"target: {name!r} is no class; {hint or 'there is none like it'}"
        raise UsageError(f"{said}, or give its index, from 0") from None


def _class(given: Any) -> int | str:
    """Of a number of Python, NumPy or torch, alone in its array or not; or a name."""
    if isinstance(given, str):
        return given
    try:
        number = given.item() if hasattr(given, "item") else given
        if int(number) == number and number >= 0:
            return int(number)
    except (TypeError, ValueError, RuntimeError):
        pass
    raise UsageError(
        f"target: {given!r} is no class; give its index, from 0, its name, or None"
    ) from None


def _tensors(found: Sequence[InputImage], given: Transform | None) -> list[Tensor]:
    if given is None and not all(isinstance(one, Tensor) for one in found):
        raise UsageError(
            "model: a plain module needs transform=<PIL image to normalised tensor>, such as "
            "ResNet18_Weights.DEFAULT.transforms() of torchvision"
        )
    return [one if isinstance(one, Tensor) else _made(given, one) for one in found]


def _of_grey(given: Transform, image: Any) -> Any:
    return given(image.convert("L") if isinstance(image, Image.Image) else image)


def _check_transform(given: Transform, found: Sequence[InputImage]) -> None:
    """Refuse one for training, by which each call would explain another part of the image."""
    image = next((one.copy() for one in found if isinstance(one, Image.Image)), None)
    if image is not None:
        image.thumbnail((1024, 1024))
        first, *others = (_made(given, image) for _ in range(AGAIN))
        if any(one.shape != first.shape or not torch.equal(one, first) for one in others):
            raise UsageError(
                "transform: it makes something else of an image each time, as for training; give "
                "the one for evaluation"
            )


def _made(given: Any, image: Image.Image | np.ndarray) -> Tensor:
    try:
        made = given(image)
    except UsageError:
        raise
    except Exception as error:
        known = image.size if isinstance(image, Image.Image) else image.shape
        said = "a PIL image" if isinstance(image, Image.Image) else "an array"
        size = " x ".join(map(str, known))
        raise UnreadableInputError(
            f"transform: it fails on {said} of {size}: {format_one_line(error)}"
        ) from None
    return convert_transform_output(made)


def _measured(given: Transform | None, found: Sequence[InputImage]) -> dict[str, Any]:
    """Mean and std by which a transform normalises, seen in what it makes of black, white and a
    grey: black and pictures depend on it. 0 and 1 where there is none, or it does more."""
    channels = next((len(one) for one in found if isinstance(one, Tensor)), 3)
    plain = {"mean": (0.0,) * channels, "std": (1.0,) * channels}
    if given is None:
        return plain
    like = next((one for one in found if not isinstance(one, Tensor)), None)
    size = like.size if isinstance(like, Image.Image) else (256, 256)

    def centre(level: int) -> Tensor:
        plain = Image.new("RGB", size, (level,) * 3)
        banded = isinstance(like, np.ndarray)
        made = _made(given, np.full_like(like, level / 255) if banded else plain)
        return made[:, made.shape[1] // 2, made.shape[2] // 2].double()

    black_C, grey_C, white_C = centre(0), centre(51), centre(255)
    wide_C = white_C - black_C
    if not (wide_C > 0).all() or not torch.allclose(grey_C, black_C + wide_C / 5, atol=1e-2):
        return {"mean": (0.0,) * len(black_C), "std": (1.0,) * len(black_C)}
    mean, std = (-black_C / wide_C).tolist(), (1 / wide_C).tolist()
    return {"mean": tuple(round(x, 6) for x in mean), "std": tuple(round(x, 6) for x in std)}


def _check_size(tensors: Sequence[Tensor], size: Sequence[int]) -> None:
    for one in tensors:
        if tuple(one.shape) != tuple(size):
            raise UnreadableInputError(
                f"images: one has the shape {tuple(one.shape)}, which does not fit the model's "
                f"input {tuple(size)}; resize it, in `transform` or before"
            )


def _check_range(found: Sequence[InputImage], known: Mapping[str, Any], stated: bool) -> None:
    """Refuse or doubt tensors that can hardly be normalised as the model wants it, and say where
    nobody has `stated` how they are."""
    tensors = [one for one in found if isinstance(one, Tensor)]
    if not tensors:
        return
    low, high = min(float(x.min()) for x in tensors), max(float(x.max()) for x in tensors)
    mean, std = max(known["mean"]), max(known["std"])
    inside = low >= 0 and high <= 1
    if stated:
        _check_normalised(high, known)
    if not stated and not inside:
        doubt = (
            "how these tensors are normalised is not known: pictures, superpixels and "
            "masking=black take them as 0 to 1; say it by transform="
        )
    elif stated and inside and high - low > 0.9 and mean > 0:
        doubt = (
            f"these tensors fill 0 to 1, as before Normalize; the model expects mean {mean:.3g} "
            f"and std {std:.3g} taken out"
        )
    else:
        return
    warnings.warn(f"images: {doubt}", stacklevel=5)  # whoever calls `explain`


def _check_normalised(high: float, known: Mapping[str, Any]) -> None:
    mean, std = max(known["mean"]), max(known["std"])
    if high * std + mean > FAR:
        raise UsageError(
            f"images: a tensor with values up to {high:g} is not normalised (the model's mean is "
            f"{mean:.3g}, std {std:.3g}); hand over pixels as uint8, or normalise them"
        )
