"""Explaining images, and judging anybody's heat maps, from Python: no Ray, no Hydra, no files.

from pipeline.api import explain, judge

found = explain("resnet18", image, grid=7)      # a set game, MoXI by default
found.order, found.auc, found.heat_BHW; found.show()
judge(attributions_BHW, "resnet18", images).auc  # captum's, or anybody's, maps
"""

from collections.abc import Sequence
from itertools import repeat
from typing import Any, NamedTuple

import numpy as np
from torch import Tensor, nn

from pipeline.answers import Answer
from pipeline.api.images import collect_images
from pipeline.api.images import iterate_images as pictures_of
from pipeline.api.inputs import (
    Images,
    Transform,
    build_box_answer,
    find_class_names,
    get_input_channels,
    parse_heatmaps,
    parse_targets,
    prepare_model_and_stream,
    resolve_model,
    resolve_target_names,
    zip_with_images,
)
from pipeline.api.presets import resolve_component, select_answer
from pipeline.api.results import Curve, Explained
from pipeline.api.runner import ValueFunction, explain_stream, value_function
from pipeline.errors import UsageError
from pipeline.masking import Masking
from pipeline.methods import HeatMap, HeatmapCoroutine, Method
from pipeline.metrics import Judge
from pipeline.models import Model, OutputKind
from pipeline.players import Players

__all__ = ["Curve", "Explained", "ValueFunction", "explain", "judge", "value_function"]


def explain(
    model: str | nn.Module | Model,
    images: Images,
    target: int | str | Sequence[int | str] | None = None,
    method: str | Method = "moxi_fast",
    grid: int | None = None,
    *,
    players: Players | None = None,
    masking: str | Masking = "zero",
    by: str | Judge = "regions",
    transform: Transform | None = None,
    output: OutputKind | None = None,
    answer: str | Answer | None = None,
    box: Sequence[float] | None = None,
    prompt: str | None = None,
    phrase: str | None = None,
) -> Explained:
    """Explain images: which players carry the target, and how well the order does. Files and what
    a generator gives are read when their turn comes.

    `model`: what a command takes for `model=`, such as `resnet50` or a name of the hub, a Model, or
    any classifier module, which is left as it was. `images`: a folder, a pattern, or one, a list or
    a generator of files, PIL images, arrays (H, W, C) of uint8 or of 0 to 1, tensors: of integers
    pixels, of floats normalised, (C, H, W) or (B, C, H, W), or batches of a DataLoader, of which
    the labels are left alone. `target`: a class by index or name, one an image, or None for the
    prediction. `method`, `masking`: names of conf/methods and
    conf/masking, or objects. `grid`: patches a side, None for 7 or what is nearest and divides the
    model's input. `players`: instead of patches. `by`: what judges, a name of conf/judge or an
    object. `transform`: PIL image to normalised tensor, for modules that do not say. `output`: what
    the model gives, `softmax` (logits or probabilities of classes), `sigmoid` (of labels; a single
    one is class 1 for yes, 0 for no), `scalar` (a number).
    `answer`: of a model that is no classifier, what is explained, a name of conf/answer or an
    object; None for what it gives, such as a detector's surest box. `box`: another one, left, top,
    right, bottom in pixels of the image, which is explained as what the detector sees in it, or as
    `target`. `prompt`, `phrase`: what a
    vision-language model is asked, and the part of its answer that is explained, None for all; with
    CLIP and its kin, the text that the image is near to. The processor of such models is that of
    the folder or repository, or else `transform`.

    Raises UsageError for what does not fit, ValueError for an image that cannot be explained.
    """
    found, words = resolve_component("methods", method), {"prompt": prompt, "phrase": phrase}
    given, count = collect_images(images)  # before a model is loaded for none
    classes = parse_targets(target, count)
    asked = found.each(count) if isinstance(found, _HeatMaps) else repeat(found)
    near = answer == "similarity" or bool(getattr(answer, "text", "") or prompt)
    loading, lent = resolve_model(model, transform, about_text=near)
    with lent:
        read = pictures_of(given, get_input_channels(loading))
        if box is not None:
            if count != 1:
                raise UsageError("box: it lies in one image, so give one")
            picture = next(read)
            read, answer = iter([picture]), build_box_answer(answer, box, picture)
        loaded, images_CHW = prepare_model_and_stream(loading, read, transform, output)
        names = find_class_names(model, loaded)
        each = zip_with_images(
            images_CHW, target=resolve_target_names(classes, names), attributions_BHW=asked
        )
        asked_for = select_answer(loaded, answer, words)
        return explain_stream(loaded, each, count, grid, players, masking, by, asked_for, names)


def judge(
    attributions_BHW: Tensor | np.ndarray | Sequence[Any],
    model: str | nn.Module | Model,
    images: Images,
    target: int | str | Sequence[int | str] | None = None,
    grid: int | None = None,
    *,
    players: Players | None = None,
    masking: str | Masking = "zero",
    by: str | Judge = "regions",
    transform: Transform | None = None,
    output: OutputKind | None = None,
    answer: str | Answer | None = None,
) -> Explained:
    """Judge heat maps (B, H, W), one an image at the model's input size: players are ranked by
    their mean heat, and inserted and deleted in that order, as in a run's rows. Attributions of
    channels (B, C, H, W), as captum gives them, are summed over these.

    The other arguments are those of `explain`.
    """
    return explain(
        model,
        images,
        target,
        _HeatMaps(attributions_BHW),  # type: ignore[arg-type]
        grid,
        players=players,
        masking=masking,
        by=by,
        transform=transform,
        output=output,
        answer=answer,
    )


class _HeatMaps(NamedTuple):
    """Of all images, in the place of a method."""

    given_BHW: Any

    def each(self, count: int | None) -> list[Any]:
        """A method for each image."""
        return [_Given(heat_HW) for heat_HW in parse_heatmaps(self.given_BHW, count)]


class _Given(HeatMap):
    """A method whose heat map is there already."""

    forwards = 0

    def __init__(self, heat_HW: Tensor):
        self.heat_HW = heat_HW

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        yield from ()
        if self.heat_HW.shape != image_CHW.shape[1:]:
            raise UsageError(
                f"attributions_BHW: maps of {tuple(self.heat_HW.shape)} pixels, the model's input "
                f"has {tuple(image_CHW.shape[1:])}; interpolate them"
            )
        return self.heat_HW
