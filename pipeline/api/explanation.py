"""The functions `explain` and `evaluate_heatmaps`."""

from collections.abc import Callable, Sequence
from itertools import repeat
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from ..attribution.methods import HeatMap, HeatmapCoroutine, Method
from ..attribution.methods.heatmap_alignment import is_grid_of_input
from ..attribution.methods.heatmaps import check_is_finite
from ..attribution.metrics import Metric
from ..errors import UsageError
from ..inference.answers import Answer
from ..inference.masking import Masking
from ..inference.players import Players
from ..models import OutputKind
from .images import Images, collect_images, iterate_images
from .inputs import (
    get_input_channels,
    prepare_model_and_stream,
    resolve_model,
    zip_with_images,
)
from .model_argument import ModelLike, unpack_model_arguments
from .presets import build_box_answer, resolve_component, select_answer
from .results import Explained
from .runner import explain_stream
from .targets import find_class_names, parse_targets, resolve_target_names
from .transforms import Transform

DEFAULT_METRIC = "regions"


def explain(
    model: ModelLike,
    images: Images,
    target: int | str | Sequence[int | str] | None = None,
    method: str | Method | Callable[..., Any] = "moxi_fast",
    grid: int | None = None,
    *,
    players: Players | None = None,
    masking: str | Masking = "zero",
    metric: str | Metric | Callable[..., Any] = DEFAULT_METRIC,
    transform: Transform | None = None,
    output: OutputKind | None = None,
    answer: str | Answer | None = None,
    box: Sequence[float] | None = None,
    prompt: str | None = None,
    phrase: str | None = None,
    precision: str = "fp32",
) -> Explained:
    """Rank the regions of images by their importance for a model's output, and score the ranking.

    Each image is divided into regions, such as patches. The method ranks them, and the metric
    measures how the model's output changes as they are revealed or hidden in that order. Files and
    generators are read lazily, so only a few input images are in memory at a time.

    Args:
        model: The model to explain. It is one of:

            - A name that `model=` accepts on the command line, such as `"resnet50"`, a
              repository on the Hugging Face hub, a model's or LoRA adapter's directory, or a .pt2
              file.
            - A pipeline of transformers, or a program of `torch.export`.
            - A `torch.nn.Module`. It is used in eval mode on its own device, and its state is
              restored afterwards.
            - A `Model`, or a model component such as `TimmModel(name="resnet18")`.
            - A function from a PIL image to a number.
        images: A directory, a glob pattern, one image, or a list or generator of images. An image
            is one of:

            - A file path, the bytes of an image file, an open file or a PIL image.
            - An array (H, W, C) of uint8 pixels or of floats from 0 to 1.
            - An integer tensor (C, H, W) or (B, C, H, W), which holds pixels from 0 to 255.
            - A float tensor (C, H, W) or (B, C, H, W), which must be normalised already.
            - A batch from a `DataLoader`. Its labels are ignored.
        target: The class to explain, as an index, a name, or a rank such as `"rank2"` for the
            runner-up. Pass one class for all images, or a sequence with a class for each image.
            None explains the predicted class.
        method: The attribution method, as a name from `conf/methods`, a method object, or a
            function `(model, images, targets) -> heatmaps`.
        grid: The number of patches along each side of the image. None chooses 7, or the nearest
            number from 4 to 14 that divides the model's input size if there is such a number.
        players: Another way to divide the image, such as superpixels. It replaces `grid`.
        masking: The rule that fills in hidden regions, as a name from `conf/masking` or as a
            masking object.
        metric: The metric that scores the ranking, as a name from `conf/metrics`, a function or a
            metric object. The default, `"regions"`, computes insertion and deletion curves.
        transform: A function from a PIL image to a normalised tensor (C, H, W). A module needs it
            unless the module has a timm configuration or a saved image processor. For a
            vision-language model or CLIP, pass the processor here if it cannot be loaded from the
            model's directory or repository.
        output: The meaning of the model's output. None detects it, and raises `UsageError` for
            your own trained weights if they return logits that may be independent.

            - `"softmax"`: Logits or probabilities of classes that exclude each other.
            - `"sigmoid"`: Logits or probabilities of independent labels. With a single label,
              class 1 means yes and class 0 means no.
            - `"scalar"`: Any single number.
        answer: The part of the output to explain if the model is not a classifier, as a name from
            `conf/answer` or as an answer object. None chooses the usual answer of the model, such
            as the most confident box of a detector.
        box: For a detector, the box to explain, as (left, top, right, bottom) in pixels of the
            image. The explained class is `target`, or else the class that the detector finds in
            the box. This argument requires a single image.
        prompt: For a vision-language model, the question about the image. For CLIP and similar
            models, the text whose similarity to the image is explained.
        phrase: The part of a vision-language model's reply to explain. None explains all of it.
        precision: With `"mixed"`, masked images are computed in fp16 on a GPU and in bf16 on a CPU,
            after a comparison with fp32 on the first images. `"fp32"` leaves the model as it is.

    Returns:
        The ranking, the curves and the prediction for each image.

    Raises:
        UsageError: If an argument is invalid, or does not fit the model or the other arguments.
        ValueError: If an image cannot be explained, for example because its heatmap is not finite.

    Example:
        Explain the prediction of a pretrained model:

        >>> result = explain("resnet18", "cat.jpg")
        >>> result.describe()
        'Egyptian cat: 4 of 49 patches are enough (probability 0.31; whole image 0.62)'
        >>> result.show()

        Explain a chosen class of your own module with Grad-CAM:

        >>> result = explain(module, "images/", target=3, method="gradcam", transform=preprocess,
        ...                  output="softmax")
        >>> result.heatmaps_BHW.shape
        (8, 224, 224)

        Explain one word in the reply of a vision-language model:

        >>> result = explain(vlm, "cat.jpg", prompt="What is this?", phrase="cat")
        >>> result.answer_details[0]["reply"]
    """
    method = resolve_component("methods", method)
    # The images are checked first, because loading a model can take a long time.
    image_source, n_images = collect_images(images)
    targets = parse_targets(target, n_images)
    if isinstance(method, PrecomputedHeatmaps):
        methods = list(map(_FixedHeatmap, _parse_heatmaps(method.attributions, n_images)))
    else:
        methods = repeat(method)

    uses_text = answer == "similarity" or bool(getattr(answer, "text", "") or prompt)
    model, transform, output = unpack_model_arguments(model, transform, output)
    network, borrow_context = resolve_model(model, transform, uses_text=uses_text)
    with borrow_context:
        input_images = iterate_images(image_source, get_input_channels(network))
        if box is not None:
            if n_images != 1:
                raise UsageError("box: A box belongs to a single image. Pass exactly one image.")
            image = next(input_images)
            input_images = iter([image])
            answer = build_box_answer(answer, box, image)
        prepared_model, tensors = prepare_model_and_stream(network, input_images, transform, output)
        class_names = find_class_names(model, prepared_model)
        # The keywords are the names of the user's arguments, which the error messages quote.
        items = zip_with_images(
            tensors, target=resolve_target_names(targets, class_names), attributions_BHW=methods
        )
        answer = select_answer(prepared_model, answer, {"prompt": prompt, "phrase": phrase})
        return explain_stream(
            prepared_model,
            items,
            n_images,
            grid,
            players,
            masking,
            metric,
            answer,
            class_names,
            precision,
        )


def evaluate_heatmaps(
    attributions_BHW: Tensor | np.ndarray | Sequence[Any],
    model: ModelLike,
    images: Images,
    target: int | str | Sequence[int | str] | None = None,
    grid: int | None = None,
    *,
    players: Players | None = None,
    masking: str | Masking = "zero",
    metric: str | Metric | Callable[..., Any] = DEFAULT_METRIC,
    transform: Transform | None = None,
    output: OutputKind | None = None,
    answer: str | Answer | None = None,
) -> Explained:
    """Score existing heatmaps, such as the attributions that captum computes.

    The regions of each image are ranked by the mean of the heatmap over their pixels. They are then
    inserted and deleted in that order, exactly as in `pixel-quorum run`.

    Args:
        attributions_BHW: One heatmap for each image, at the model's input size. It is a tensor or
            array of shape (B, H, W), or a list of heatmaps. Attributions of shape (B, C, H, W) are
            summed over their channels.
        model: The model that the heatmaps explain, in any form that `explain` accepts.
        images: The images, in the order of the heatmaps and in any form that `explain` accepts.
        target: The class that the heatmaps explain, as an index or a name. Pass one class for all
            images, or a sequence with a class for each image. None uses the predicted class.
        grid: The number of patches along each side of the image. None chooses 7, or the nearest
            number from 4 to 14 that divides the model's input size if there is such a number.
        players: Another way to divide the image, such as superpixels. It replaces `grid`.
        masking: The rule that fills in hidden regions, as a name from `conf/masking` or as a
            masking object.
        metric: The metric that scores the heatmaps, as a name from `conf/metrics`, a function or a
            metric object. The default, `"regions"`, computes insertion and deletion curves.
        transform: A function from a PIL image to a normalised tensor (C, H, W). See `explain`.
        output: The meaning of the model's output: `"softmax"`, `"sigmoid"` or `"scalar"`. None
            detects it.
        answer: The part of the output that the heatmaps explain, if the model is not a classifier.
            See `explain`.

    Returns:
        The ranking and the curves for each image. `auc` holds the insertion AUCs, and `curves`
        also holds the deletion curves.

    Raises:
        UsageError: If the number or size of the heatmaps does not match the images, or if another
            argument is invalid.
        ValueError: If a heatmap cannot rank the regions, for example because it is not finite.

    Example:
        >>> from captum.attr import Saliency
        >>> attributions = Saliency(module).attribute(images_BCHW, target=labels)
        >>> result = evaluate_heatmaps(
        ...     attributions, module, images_BCHW, target=labels, transform=preprocess
        ... )
        >>> insertion_auc = result.auc
        >>> deletion_auc = [curves["deletion"].auc_probability for curves in result.curves]
    """
    return explain(
        model,
        images,
        target,
        PrecomputedHeatmaps(attributions_BHW),  # type: ignore[arg-type]
        grid,
        players=players,
        masking=masking,
        metric=metric,
        transform=transform,
        output=output,
        answer=answer,
    )


class PrecomputedHeatmaps(NamedTuple):
    """The heatmaps of all images, which `evaluate_heatmaps` passes on instead of a method."""

    attributions: Any


def _parse_heatmaps(attributions: Any, n_images: int | None) -> list[Tensor]:
    """Convert a caller's attributions into one float heatmap (H, W) on the CPU for each image.

    The input has the shape (B, H, W) or (B, C, H, W), and channels are summed. The shape (H, W) is
    one heatmap. So is (C, H, W), but only if `n_images` is 1 and C is 3 or 4. `n_images` is None
    for a generator. The results may share their memory with `attributions`.
    """
    if isinstance(attributions, list | tuple):
        attributions = torch.stack([torch.as_tensor(x).cpu().float() for x in attributions])
    heatmaps = torch.as_tensor(attributions).detach().cpu().float()
    is_single_colour_heatmap = heatmaps.ndim == 3 and n_images == 1 and len(heatmaps) in (3, 4)
    if heatmaps.ndim == 2 or is_single_colour_heatmap:
        heatmaps = heatmaps[None]
    if heatmaps.ndim == 4:
        heatmaps = heatmaps.sum(1)
    if heatmaps.ndim != 3:
        raise UsageError(
            f"attributions_BHW: The shape {tuple(heatmaps.shape)} is not valid for heatmaps. Pass "
            "the shape (B, H, W) or (B, C, H, W)."
        )
    if n_images is not None and len(heatmaps) != n_images:
        raise UsageError(
            f"attributions_BHW: There are {len(heatmaps)} heatmaps for {n_images} images. Pass one "
            "heatmap for each image."
        )
    return list(heatmaps)


class _FixedHeatmap(HeatMap):
    """A method that returns an existing heatmap and runs no forward pass."""

    forwards = 0
    is_stored = True

    def __init__(self, heatmap_HW: Tensor):
        self.heatmap_HW = heatmap_HW

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Return the stored heatmap, or raise UsageError if it may not show the model's input."""
        yield from ()
        size, input_hw = tuple(self.heatmap_HW.shape), tuple(image_CHW.shape[1:])
        if not is_grid_of_input(size, input_hw):
            raise UsageError(
                f"attributions_BHW: The heatmaps have {size} pixels, but the model's input has "
                f"{input_hw}. Resize and crop them like the images, to at most that size."
            )
        advice = "Check whether its method divides by zero."
        check_is_finite(self.heatmap_HW, "attributions_BHW: The heatmap", advice)
        return self.heatmap_HW
