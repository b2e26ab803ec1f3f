"""Wrap any classifier module (compiled, wrapped, in training mode) so that it returns logits.

They are borrowed: whatever happens, they are given back in the mode in which they were.
"""

import warnings
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from threading import Condition, get_ident
from typing import Any

import torch
from torch import Tensor, nn

from pipeline.models import (
    ImagePreprocessor,
    OutputKind,
    functions,
    torchvision_detectors,
    transformers,
)
from pipeline.models.examination import examine_network
from pipeline.models.functions import FunctionOf, resize_for_patch_grids
from pipeline.models.layers import make_example_image, override_attribute
from pipeline.models.loading import set_training_mode
from pipeline.models.questions import QuestionNetwork
from pipeline.models.torchvision import read_detector_preprocessing
from pipeline.models.transformers_tasks import CLASSIFICATION_TASK, find_network_task

_BUSY: dict[int, int] = {}
"""Modules and weights that are borrowed, by identity, and the thread that has them."""
_RETURNED = Condition()
SMALL = 2**16
"""Numbers in a buffer that may be a statistic."""


@contextmanager
def _taking_turns(parts: Iterable[Any]) -> Iterator[None]:
    """Other threads wait for networks that share a part with this one: a call changes modes, and
    methods listen to layers."""
    me, ids = get_ident(), {id(part) for part in parts}
    with _RETURNED:
        _RETURNED.wait_for(lambda: all(_BUSY.get(one, me) == me for one in ids))
        new = ids - _BUSY.keys()
        _BUSY.update(dict.fromkeys(new, me))
    try:
        yield
    finally:
        with _RETURNED:
            for one in new:
                del _BUSY[one]
            _RETURNED.notify_all()


@contextmanager
def borrow_module(module: nn.Module) -> Iterator[None]:
    """Eval mode, no gradients of weights, no compiled calls, which pass hooks by; in the block
    gradients can be had even where the caller has switched them off. Other threads wait."""
    parts, weights = list(module.modules()), list(module.parameters())
    with ExitStack() as stack:
        stack.enter_context(_taking_turns([*parts, *weights]))
        stack.enter_context(torch.inference_mode(False))
        stack.enter_context(torch.enable_grad())
        if torch.get_default_device().type != "cpu":
            stack.enter_context(torch.device("cpu"))  # what is made on the host is meant to be
        modes = [(part, part.training) for part in parts if hasattr(part, "training")]
        statistics = [(b.data, b.clone()) for b in module.buffers() if b.numel() <= SMALL]
        compiled = [part for part in parts if getattr(part, "_compiled_call_impl", None)]
        stack.enter_context(override_attribute(compiled, "_compiled_call_impl", None))
        stack.enter_context(override_attribute(weights, "requires_grad", False))
        try:
            set_training_mode(module, False)
            yield
        finally:
            if any(training for _, training in modes):
                set_training_mode(module, True)
            for part, training in modes:
                part.training = training
            for buffer, before in statistics:
                buffer.copy_(before)


def get_module_class_names(module: nn.Module) -> Sequence[str]:
    """Of its classes, where it says so."""
    return (
        transformers.read_class_names(module.config)
        if transformers.is_transformers_model(module)
        else ()
    )


def find_default_transform(module: nn.Module, has_pictures: bool) -> Callable[[Any], Any] | None:
    """How a detector of torchvision resizes; the image processor of a module of transformers; where
    none was saved with it and there are pictures, the usual preparation, with a warning. None for
    other modules."""
    if isinstance(module, torchvision_detectors.DETECTOR_CLASSES):
        return ImagePreprocessor(read_detector_preprocessing(module)) if has_pictures else None
    if isinstance(module, FunctionOf):
        return resize_for_patch_grids if has_pictures else None
    if not transformers.is_transformers_model(module):
        return None
    processor = transformers.load_image_processor(module)
    if processor is not None and (task := find_network_task(module)) not in (
        None,
        CLASSIFICATION_TASK,
    ):
        return ImagePreprocessor(task.read_preprocessing(processor))  # type: ignore[union-attr]
    if processor is not None or not has_pictures:
        return processor
    known = transformers.build_default_preprocessing(module.config)
    height, width = known["input_size"][1:]
    warnings.warn(
        f"model: no image processor was saved with it, so images are resized to {height} x {width} "
        "and go from -1 to 1; if it learnt otherwise, give transform=<its image processor>",
        stacklevel=5,
    )
    return ImagePreprocessor(known)


def wrap_non_classifier(module: nn.Module) -> QuestionNetwork | None:
    """A module that is no classifier, as what can be asked; None for others."""
    if isinstance(module, QuestionNetwork):
        return module
    if isinstance(module, torchvision_detectors.DETECTOR_CLASSES):
        return torchvision_detectors.TorchvisionDetector(module)
    task = find_network_task(module) if transformers.is_transformers_model(module) else None
    made = task and task.wrap_network(module, None)
    return made if isinstance(made, QuestionNetwork) else None


def adapt_module(
    module: nn.Module,
    size: Sequence[int],
    output: OutputKind | None,
    image_CHW: Tensor | None = None,
) -> tuple[nn.Module, OutputKind]:
    """What can be asked of a module that is no classifier; of others see `examined`. `image_CHW`:
    one that it is going to read, None for noise of `size`."""
    image_CHW = make_example_image(size)[0] if image_CHW is None else image_CHW
    if isinstance(module, FunctionOf):
        return functions.wrap_function_module(module, image_CHW, output)
    if (asked := wrap_non_classifier(module)) is not None:
        return asked, "softmax"
    if output is None and transformers.is_transformers_model(module):
        output = transformers.read_output_kind(module)
    return examine_network(module, image_CHW, output)
