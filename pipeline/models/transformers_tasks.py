"""What a model of transformers is for: classes, boxes, ...; and what makes it answer (`asked`)."""

import sys
from collections.abc import Callable
from typing import Any, NamedTuple

from torch import nn

from pipeline.errors import UsageError
from pipeline.models import image_processors, language_inputs
from pipeline.models.detectors import PromptedDetector, TransformersDetector
from pipeline.models.embedders import Embedder, build_text_embedder, build_transformers_text_encoder
from pipeline.models.language import LanguageModel
from pipeline.models.questions import LogitsOf
from pipeline.models.segmenters import Segmenter


class Task(NamedTuple):
    """`auto`: transformers' class that loads such models; `module`: around a network and its
    processor, what gives logits; `prepared`: timm's data config of that processor, which is of the
    class `processor`."""

    auto_class: str
    wrap_network: Callable[[Any, Any], nn.Module]
    read_preprocessing: Callable[[Any], dict[str, Any]]
    processor_class: str = "AutoImageProcessor"


def get_logits(given: Any) -> Any:
    """Of what a model of transformers returns."""
    return given.logits


def _near_texts(network: Any, processor: Any) -> Embedder:
    text = build_text_embedder(
        build_transformers_text_encoder(network, processor.tokenizer), network.device
    )
    return Embedder(network, text, "get_image_features")


CLASSIFICATION_TASK = Task(
    "AutoModelForImageClassification",
    lambda network, _: LogitsOf(network, [get_logits]),
    image_processors.translate_processor,
)
LANGUAGE_TASK = Task(
    "AutoModelForImageTextToText",
    LanguageModel,
    language_inputs.translate_language_processor,
    "AutoProcessor",
)
TASKS = (
    CLASSIFICATION_TASK,
    Task(
        "AutoModelForObjectDetection",
        lambda network, _: TransformersDetector(network),
        image_processors.translate_processor_to_fixed_size,
    ),
    LANGUAGE_TASK,
    Task(
        "AutoModelForZeroShotObjectDetection",
        lambda network, _: PromptedDetector(network),
        image_processors.translate_processor_to_fixed_size,
    ),
    Task(
        "AutoModelForSemanticSegmentation",
        lambda network, _: Segmenter(network),
        image_processors.translate_processor_to_fixed_size,
    ),
    Task(
        "AutoModelForZeroShotImageClassification",
        _near_texts,
        lambda processor: image_processors.translate_processor(processor.image_processor),
        "AutoProcessor",
    ),
)


def find_network_task(network: Any) -> Task | None:
    """What a module of transformers is for; None where it is none of TASKS."""
    package = sys.modules["transformers"]
    fitting = (one for one in TASKS if isinstance(network, _known(package, one, network.config)))
    return next(fitting, None)


def find_config_task(package: Any, config: Any, name: str) -> Task:
    """What a configuration's own class is for, or else the first task that its kind can be trained
    for. Raises UsageError where there is none."""
    stated = (config.architectures or [""])[0]
    kinds = {task: [kind.__name__ for kind in _known(package, task, config)] for task in TASKS}
    fitting = [task for task in TASKS if kinds[task]]
    if not fitting:
        raise UsageError(
            f"model.name={name!r}: transformers has no image classifier of the kind "
            f"{config.model_type}; use model=timm or model=dual_encoder"
        )
    return next((task for task in fitting if stated in kinds[task]), fitting[0])


def _known(package: Any, task: Task, config: Any) -> tuple[type, ...]:
    """Classes of transformers for a task, of the kind that a configuration is of."""
    found = getattr(package, task.auto_class)._model_mapping.get(type(config), ())
    return tuple(found) if isinstance(found, list | tuple) else (found,)
