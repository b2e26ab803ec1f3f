"""Let the caller's own objects compute the reference that the driver and the workers must match."""

import math
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.parallel import DistributedDataParallel
from torch.overrides import TorchFunctionMode

from ..core.system.logged_warnings import collect_warnings
from ..core.system.pipe_permission import allow_pipes
from ..data import Sample
from ..data.decoding.images import read_sample_image
from ..errors import UsageError
from ..models import ImagePreprocessor
from ..models.examination import translate_network_errors
from ..models.layers import get_module_dtype, replace_submodule
from ..models.loading import unwrap_module
from ..models.outputs import invert_sigmoid
from ..studies.base.work.reference import Reference, compute_outputs, count_mantissa_bits
from .dataset_objects import StoredDataset
from .dataset_paths import open_dataset, select_dataset_settings
from .images import iterate_images
from .input_files import N_OWN_INPUTS
from .module_files import place_inputs, try_out_module
from .transforms import Transform, apply_transform

MAX_TRIED_SAMPLES = 64
MAX_SIGMOID_LOGIT = 5.0
"""A larger logit cannot be recovered precisely from its probability in float32."""

Example = tuple[Sample, Tensor]
"""A sample as the command reads it, and the caller's input for it."""


def pair_own_inputs(stored: StoredDataset) -> list[Example]:
    """Read back the samples whose inputs a data set object has given."""
    samples = _read_samples(stored, (), stored.own_inputs)
    return [(sample, stored.own_inputs[position]) for position, sample in samples]


def transform_first_samples(
    stored: StoredDataset, settings: Sequence[str], transform: Transform
) -> list[Example]:
    """Apply a transform to the first readable images. The command reports any other image."""
    examples: list[Example] = []
    for _, sample in _read_samples(stored, settings, range(MAX_TRIED_SAMPLES)):
        with suppress(ValueError):
            if isinstance(transform, ImagePreprocessor):
                image = read_sample_image(sample, transform.channels)
            else:
                (image,) = iterate_images(read_sample_image(sample, 3))
            examples.append((sample, apply_transform(transform, image)))
        if len(examples) == N_OWN_INPUTS:
            break
    return examples


def compute_reference(
    model: nn.Module, adapted: nn.Module, samples: Sequence[Sample], inputs_BCHW: Tensor
) -> Reference:
    """Run the caller's module. `adapted` only finds the logits among its outputs."""
    module = unwrap_module(model)
    max_logit = MAX_SIGMOID_LOGIT if invert_sigmoid in getattr(adapted, "steps", ()) else math.inf
    with (
        try_out_module(model),
        translate_network_errors(inputs_BCHW.shape[1:]),
        _DtypeRecorder() as recorder,
    ):
        x_BCHW = place_inputs(inputs_BCHW, module)
        outputs = None
        if model is not module and not any(map(_is_costly_wrapper, model.modules())):
            path = next(path for path, part in adapted.named_modules() if part is module)
            with suppress(TypeError, RuntimeError):  # It may need other arguments or devices.
                outputs = compute_outputs(
                    replace_submodule(adapted, path, model), x_BCHW, max_logit
                )
        outputs = outputs or compute_outputs(adapted, x_BCHW, max_logit)
    dtypes = [get_module_dtype(module), outputs.logits_BK.dtype, *recorder.dtypes]
    return Reference(
        samples=samples,
        inputs_BCHW=inputs_BCHW,
        outputs=outputs,
        mantissa_bits=min(map(count_mantissa_bits, dtypes)),
        max_logit=max_logit,
    )


class _DtypeRecorder(TorchFunctionMode):
    """Collects the dtypes of all results, which reveal an autocast inside the network."""

    def __init__(self) -> None:
        super().__init__()
        self.dtypes: set[torch.dtype] = set()

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        if isinstance(result, Tensor):
            self.dtypes.add(result.dtype)
        return result


def _is_costly_wrapper(layer: nn.Module) -> bool:
    """Return whether a call would wait for other processes, or start a compiler."""
    return isinstance(layer, DistributedDataParallel) or hasattr(layer, "_orig_mod")


def _read_samples(
    stored: StoredDataset, settings: Sequence[str], positions: Collection[int]
) -> Iterator[tuple[int, Sample]]:
    """Yield the readable samples among some positions.

    A data set that cannot be opened yields none, because the command explains that better, or can
    open it with the model's classes or with a plugin.
    """
    own_settings = [*stored.settings, *select_dataset_settings(settings)]
    # The command prints the warnings about the data. With a handler, Python does not repeat them.
    with allow_pipes(stored.paths), suppress(UsageError), collect_warnings("pixel_quorum.data"):
        data = open_dataset(stored.paths, own_settings)
        for position, ref in enumerate(islice(data.index(), max(positions) + 1)):
            if position in positions:
                with suppress(ValueError):
                    yield position, data.read(ref)
