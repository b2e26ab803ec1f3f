"""Recognise a caller's module, and adapt it to the interface that the engine expects."""

from collections.abc import Sequence

from torch import Tensor, nn

from ..core.facts import Source
from ..errors import UsageError
from ..models import ImagePreprocessor, OutputKind, functions, transformers_utils
from ..models.examination import examine_network
from ..models.functions import FunctionOf, resize_for_patch_grids
from ..models.layers import make_example_image
from ..models.questions import QuestionNetwork
from ..models.tasks import torchvision_detectors
from ..models.tasks.transformers_tasks import CLASSIFICATION_TASK, find_network_task
from ..models.timm import read_label_names
from ..models.torchvision import read_detector_preprocessing
from .transforms import Transform

MODULE_CONFIG = Source("assumed", "the module's pretrained_cfg")
"""A module of timm keeps the values of its release, however it has been trained since."""


def adapt_module(
    module: nn.Module,
    input_size: Sequence[int],
    output: OutputKind | None,
    image_CHW: Tensor | None = None,
) -> tuple[nn.Module, OutputKind]:
    """Wrap a module so that it returns logits, or the value of a box, region or other output.

    Detectors, segmenters and similar models become a `QuestionNetwork`. All other modules are run
    on an image to find their logits; see `examine_network`.

    `input_size` is (C, H, W). The output kind is detected if `output` is None, and is always
    "softmax" for a `QuestionNetwork`.
    """
    if image_CHW is None:
        image_CHW = make_example_image(input_size)[0]
    if isinstance(module, FunctionOf):
        return functions.wrap_function_module(module, image_CHW, output)
    question_network = wrap_non_classifier(module)
    if question_network is not None:
        return question_network, "softmax"
    if output is None and transformers_utils.is_transformers_model(module):
        output = transformers_utils.read_output_kind(module)
    return examine_network(module, image_CHW, output)


def wrap_non_classifier(module: nn.Module) -> QuestionNetwork | None:
    """Wrap a torchvision detector, or a transformers model that is not a classifier.

    A `QuestionNetwork` is returned unchanged. Classifiers and unknown modules give None.
    """
    if isinstance(module, QuestionNetwork):
        return module
    if isinstance(module, torchvision_detectors.DETECTOR_CLASSES):
        return torchvision_detectors.TorchvisionDetector(module)
    task = find_network_task(module) if transformers_utils.is_transformers_model(module) else None
    if task is None:
        return None
    wrapped = task.wrap_network(module, None)
    return wrapped if isinstance(wrapped, QuestionNetwork) else None


def get_module_class_names(module: nn.Module) -> Sequence[str]:
    """Return the class names in the configuration of a module of transformers or timm.

    The result is empty for modules from other libraries.
    """
    if not transformers_utils.is_transformers_model(module):
        return read_label_names(module)
    return transformers_utils.read_class_names(module.config)


def find_default_transform(module: nn.Module, has_pil_images: bool) -> Transform | None:
    """Find the preprocessing that belongs to a module, for a caller who passed no transform.

    It is the resizing of a torchvision detector or a plain function, or the image processor of a
    transformers module. A missing processor raises UsageError. Without PIL
    images, only a saved processor is returned. All other modules give None.
    """
    if isinstance(module, torchvision_detectors.DETECTOR_CLASSES):
        return ImagePreprocessor(read_detector_preprocessing(module)) if has_pil_images else None
    if isinstance(module, FunctionOf):
        return resize_for_patch_grids if has_pil_images else None
    if transformers_utils.is_transformers_model(module):
        return _find_transformers_transform(module, has_pil_images)
    return None


def _find_transformers_transform(module: nn.Module, has_pil_images: bool) -> Transform | None:
    """Return the module's saved image processor, or raise UsageError.

    For a task other than classification, the result is a transform that reproduces the processor.
    Without a processor and without PIL images, the result is None.
    """
    processor = transformers_utils.load_image_processor(module, is_needed=has_pil_images)
    if processor is not None:
        task = find_network_task(module)
        if task is None or task == CLASSIFICATION_TASK:
            return processor
        return ImagePreprocessor(task.read_preprocessing(processor))
    if not has_pil_images:
        return None
    raise UsageError(
        "model: The model has no saved image processor, so its preprocessing is unknown. Pass "
        "transform=<the image processor of its training>."
    )
