"""Unpack the forms of `model` that also determine the transform or the meaning of the output."""

import sys
from dataclasses import fields, is_dataclass, replace
from os import PathLike
from types import SimpleNamespace
from typing import Any

from ..core.system.devices import choose_device
from ..models import OUTPUT_KINDS, ImagePreprocessor, OutputKind
from ..models.onnx_file import OnnxFile
from ..models.saved_program import SavedProgram
from ..models.tasks.transformers_tasks import CLASSIFICATION_TASK, find_network_task
from .borrowing import use_pytorch_defaults
from .presets import build_model_component

ModelLike = Any
"""A name, path, module, `Model`, model component, pipeline, exported program or function."""


@use_pytorch_defaults()
def unpack_model_arguments(
    model: Any, transform: Any, output: OutputKind | None
) -> tuple[Any, Any, OutputKind | None]:
    """Turn a name into a component, and a pipeline of transformers into its module and processor.

    The caller's transform takes precedence over that of a pipeline. A component gets `output` as
    its setting, because a network with a single output cannot be loaded without it. The
    result is the model, the transform and the output, of which the last two may be None.
    """
    pipelines: Any = sys.modules.get("transformers.pipelines.base")
    if pipelines and isinstance(model, pipelines.Pipeline):
        function = model._postprocess_params.get("function_to_apply")
        output = output or (function if function in OUTPUT_KINDS else None)
        return model.model, transform or _get_pipeline_transform(model), output
    if isinstance(model, str | PathLike):
        model = build_model_component(str(model))
    if isinstance(model, OnnxFile) and transform is not None:
        return model.load_network(), transform, output or model.output
    if isinstance(model, SavedProgram) and transform is not None:
        # The transform says more about the normalisation than the component's defaults do.
        network = model.load_network(choose_device())
        return network, transform, output or model.output
    is_component = is_dataclass(model) and hasattr(model, "load")
    settings = {item.name for item in fields(model)} if is_component else ()
    if output in OUTPUT_KINDS and "output" in settings:
        component: Any = model
        return replace(component, output=output), transform, None
    return model, transform, output


def _get_pipeline_transform(pipeline: Any) -> Any:
    """Return the pipeline's processor in the form that `transform` takes for the model's task."""
    task = find_network_task(pipeline.model)
    processor = pipeline.image_processor
    if task is not None and task.reads_text:
        return pipeline.processor or SimpleNamespace(
            tokenizer=pipeline.tokenizer, image_processor=processor
        )
    if task is None or task is CLASSIFICATION_TASK or processor is None:
        return processor
    return ImagePreprocessor(task.read_preprocessing(processor))
