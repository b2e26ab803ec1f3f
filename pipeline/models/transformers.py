"""Models of Hugging Face's transformers, an optional package, by hub name or folder."""

import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from inspect import signature
from pathlib import Path
from typing import Any

import torch
from torch import nn

from pipeline.components import compute_fingerprint
from pipeline.errors import UsageError
from pipeline.models import (
    PREPROCESSING_KEYS,
    Device,
    Model,
    OutputKind,
    Plugins,
    build_resize_config,
)
from pipeline.models.loading import check_model_settings, hash_weights, prepare_model
from pipeline.models.transformers_tasks import (
    CLASSIFICATION_TASK,
    LANGUAGE_TASK,
    Task,
    find_config_task,
)
from pipeline.models.weight_matching import load_transformers_weights
from pipeline.models.weights import describe_offline_error, hold_process_lock, read_weights
from pipeline.system.error_messages import format_one_line

OUTPUTS: dict[str | None, OutputKind] = {
    "single_label_classification": "softmax",
    "multi_label_classification": "sigmoid",
    "regression": "scalar",
}
"""What `problem_type` of a configuration says of the logits."""
INTERPOLATE = "interpolate_pos_encoding"
SAME = ("_name_or_path", "architectures", "dtype", "id2label", "label2id", "transformers_version")
"""Of a configuration, what changes no number."""


@dataclass(frozen=True, kw_only=True)
class TransformersModel:
    """How to obtain a model: any image classifier, and what `pipeline.models.transformers_tasks`
    lists besides. No code of a repository is run."""

    # <org>/<name> of the Hugging Face hub, optionally @<revision> | a folder with config.json
    name: str
    # hub: safetensors of the name | pickled: its .bin file | <file>.safetensors | <file>.pth |
    # random
    weights: str = "hub"
    label: str | None = None  # name in rows and figures; null: <name>@<start of the weights' hash>
    # layer that CAM methods read; null: the last feature map, or a ViT's last block
    cam_layer: str | None = None
    # over the model's configuration, such as {num_labels: 200}
    kwargs: dict[str, Any] = field(default_factory=dict)
    # over the image processor's, in timm's words: mean, std, crop_pct, interpolation, ...
    preprocessing: dict[str, Any] = field(default_factory=dict)
    # softmax | sigmoid | scalar; null: as the model's configuration says (problem_type)
    output: OutputKind | None = None

    def __post_init__(self):
        output = self.output or "softmax"
        check_model_settings(match="name", preprocessing=self.preprocessing, output=output)

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Build the module, fit the weights, make it ready; `plugins` may ship weights.

        `precision`: one of PRECISIONS, or `native`: bf16 for a language model whose file holds 16
        bits a weight, on a GPU that computes in it, else fp32; never fp16, which overflows.

        Raises UsageError for an unknown model, weights that do not fit, and images that are
        prepared in a way that cannot be followed.
        """
        fetching = nullcontext() if self._is_folder else hold_process_lock()
        with use_transformers(self.name) as package, fetching:
            task, network = self._network(package, plugins)
            processor, prepared = self._prepared(package, network.config, task)
            made_as = describe_architecture(network)
            if precision == "native":
                config = package.AutoConfig.from_pretrained(self._source[0], **self._source[1])
                precision = choose_native_precision(config, task, torch.device(device))
        digest = hash_weights(network)
        if task is CLASSIFICATION_TASK and "input_size" in self.preprocessing:
            enable_position_interpolation(network)
        module: Any = task.wrap_network(network, processor)
        if task is LANGUAGE_TASK:
            made_as += f" {module.inputs.fingerprint}"
        module.pretrained_cfg = {"architecture": made_as}
        name = network.config.model_type if self._is_folder else self._source[0]
        return prepare_model(
            module,
            name=self.label or f"{name}@{digest[:8]}",
            weights_hash=digest,
            preprocessing=prepared | dict(self.preprocessing),
            device=device,
            precision=precision,
            cam_layer=self.cam_layer and f"network.{self.cam_layer.removeprefix('network.')}",
            output=self.output or read_output_kind(network) or "softmax",
            class_names=read_class_names(network.config),
        )

    def class_names(self) -> list[str]:
        """Names by class index; none where nobody has given them. Raises UsageError as `load`."""
        place, safely = self._source
        with use_transformers(self.name) as package, self._failing():
            config = package.AutoConfig.from_pretrained(place, **safely)
            return read_class_names(self._config(config))

    def _network(self, package: Any, plugins: Plugins) -> tuple[Task, Any]:
        """What it is for, and transformers' own module, in float32."""
        place, safely = self._source
        with self._failing():
            config = package.AutoConfig.from_pretrained(place, **safely)
            if config.model_type == "timm_wrapper":
                source = "local-dir" if self._is_folder else "hf-hub"
                raise UsageError(
                    f"model.name={self.name!r} is a model of timm: give model=timm "
                    f"model.name={source}:{self.name}"
                )
            task = find_config_task(package, config, self.name)
            auto, config = getattr(package, task.auto_class), self._config(config)
            if self.weights in ("hub", "pickled"):
                network, found = auto.from_pretrained(
                    place,
                    config=config,
                    use_safetensors=self.weights == "hub",
                    dtype=torch.float32,
                    output_loading_info=True,
                    **safely,
                )
                if missing := sorted(found["missing_keys"]):  # which are drawn at random
                    raise UsageError(
                        f"model.name={self.name!r}: it is no trained classifier, its file has no "
                        f"{', '.join(missing[:3])}; name one that is, or use model=dual_encoder"
                    )
                return task, network
            with torch.random.fork_rng(devices=[]):
                torch.manual_seed(0)
                network = auto.from_config(config, trust_remote_code=False, dtype=torch.float32)
        if self.weights != "random":
            load_transformers_weights(network, read_weights(self.weights, plugins), self.weights)
        return task, network

    def _config(self, config: Any) -> Any:
        """The model's configuration with `kwargs`."""
        if unknown := [key for key in self.kwargs if key[0] == "_" or not hasattr(config, key)]:
            raise UsageError(f"model.kwargs: {type(config).__name__} has no {', '.join(unknown)}")
        changed = config.to_dict() | dict(self.kwargs)
        changed |= {"architectures": config.architectures or [], "return_dict": True}
        if "num_labels" in self.kwargs:
            del changed["id2label"], changed["label2id"]
        return type(config)(**changed)

    def _prepared(self, package: Any, config: Any, task: Task) -> tuple[Any, dict[str, Any]]:
        """The model's processor, None for classifiers without one, and what it does to images where
        the settings do not say it all."""
        stated = set(PREPROCESSING_KEYS) <= set(self.preprocessing)
        reads_words = task.processor_class == "AutoProcessor"
        if stated and not reads_words:
            return None, {}
        place, safely = self._source
        try:
            processor = getattr(package, task.processor_class).from_pretrained(place, **safely)
        except Exception as error:
            if reads_words:
                raise UsageError(
                    f"model.name={self.name!r}: no processor turns prompts into tokens "
                    f"({format_one_line(error)}); save it there, by processor.save_pretrained"
                ) from None
            if self.weights == "random" or {"mean", "std"} <= set(self.preprocessing):
                return None, build_default_preprocessing(config)
            raise UsageError(
                f"model.name={self.name!r}: no image processor says how images are normalised "
                f"({format_one_line(error)}); save it there, or give model.preprocessing.mean and .std"
            ) from None
        return processor, {} if stated else task.read_preprocessing(processor)

    @property
    def _is_folder(self) -> bool:
        return Path(self.name).is_dir()

    @property
    def _source(self) -> tuple[str, dict[str, Any]]:
        """Where a configuration, weights and an image processor are, and how they are read."""
        place, _, revision = (self.name, "", "") if self._is_folder else self.name.partition("@")
        return place, {"trust_remote_code": False, "revision": revision or "main"}

    @contextmanager
    def _failing(self) -> Iterator[None]:
        """What fails is said in one line."""
        try:
            yield
        except UsageError:
            raise
        except Exception as error:
            place = self._source[0]
            if said := describe_offline_error(error, place, "model.name=<folder>"):
                raise UsageError(f"model.name={self.name!r}: {said}") from None
            said = format_one_line(error)
            if "trust_remote_code" in str(error):
                said = "it needs code from its repository, which is never run"
            elif self.weights == "hub" and "safetensors" in str(error):
                said += "; if it has a .bin file, model.weights=pickled takes that"
            raise UsageError(
                f"model.name={self.name!r}, model.weights={self.weights}: {said}"
            ) from None


def choose_native_precision(config: Any, task: Task, device: torch.device) -> str:
    """One of PRECISIONS: see `TransformersModel.load`; `config` as it was saved."""
    saved = getattr(config, "dtype", None) or getattr(config.get_text_config(), "dtype", None)
    is_half = str(saved).removeprefix("torch.") in ("bfloat16", "float16")
    if task is not LANGUAGE_TASK or not is_half or device.type != "cuda":
        return "fp32"
    return "bf16" if torch.cuda.is_bf16_supported(including_emulation=False) else "fp32"


def enable_position_interpolation(network: Any) -> None:
    """Let a Vision Transformer interpolate its positions where an image has another size than it
    was trained on, as timm's do. It refuses such images unless each call says so."""
    embeddings = getattr(network.base_model, "embeddings", None)
    if embeddings is not None and INTERPOLATE in signature(embeddings.forward).parameters:
        embeddings.register_forward_pre_hook(_interpolating, with_kwargs=True)


def _interpolating(_: nn.Module, given: Any, named: dict[str, Any]) -> tuple[Any, dict[str, Any]]:
    return given, named | {INTERPOLATE: True}


def is_transformers_model(module: nn.Module) -> bool:
    """Whether a module is one of transformers."""
    package: Any = sys.modules.get("transformers")
    return package is not None and isinstance(module, package.PreTrainedModel)


def read_output_kind(network: Any) -> OutputKind | None:
    """What the configuration of a module of transformers says of its logits, if anything."""
    return OUTPUTS.get(network.config.problem_type)


def load_image_processor(network: Any) -> Any:
    """That of the folder or repository from which a module of transformers was loaded; None where
    there is none."""
    import huggingface_hub

    place = network.config.name_or_path
    if not place:
        return None
    is_cached = huggingface_hub.try_to_load_from_cache
    if not Path(place).is_dir() and not is_cached(place, "config.json"):
        return None  # a folder that is gone is no name of the hub
    try:
        with use_transformers(place) as package:
            return package.AutoImageProcessor.from_pretrained(place, trust_remote_code=False)
    except Exception:  # what is there is of no use: the caller says so
        return None


def build_default_preprocessing(config: Any) -> dict[str, Any]:
    """The usual way to prepare images, where nobody says another: resized to what the model was
    made for, from -1 to 1."""
    seen = getattr(config, "vision_config", config)
    size, channels = getattr(seen, "image_size", 224), getattr(seen, "num_channels", 3)
    height, width = (size, size) if isinstance(size, int) else size
    return build_resize_config((channels, height, width), 0.5, 0.5)


def read_class_names(config: Any) -> list[str]:
    """By index; none where nobody has given them."""
    names = [str(config.id2label.get(i, "")) for i in range(config.num_labels)]
    return [] if all(name == f"LABEL_{i}" for i, name in enumerate(names)) else names


def describe_architecture(network: Any) -> str:
    """The class, and a hash of all that its configuration changes: one network in several folders
    is the same, and equal weights may compute something else."""
    config = network.config
    changed = _changes(config.to_dict(), type(config)().to_dict())
    return f"{type(network).__name__} {compute_fingerprint(changed)}"


def _changes(given: Mapping[str, Any], default: Mapping[str, Any]) -> dict[str, Any]:
    """Values that differ from their defaults, at every depth, as later releases may add some."""
    return {
        key: _changes(value, default[key])
        if isinstance(value, dict) and isinstance(default.get(key), dict)
        else value
        for key, value in given.items()
        if key not in SAME and value != default.get(key)
    }


@contextmanager
def use_transformers(name: str) -> Iterator[Any]:
    """transformers, which tells nobody what it loads. Raises UsageError where it is missing."""
    try:
        import transformers
        from transformers.utils import logging
    except ImportError:
        raise UsageError(
            f"model.name={name!r} needs transformers: pip install 'pixel-quorum[transformers]'"
        ) from None
    # else a bot of the hub is asked to add such files to repositories that have no safetensors
    os.environ.setdefault("DISABLE_SAFETENSORS_CONVERSION", "1")
    level, has_bars = logging.get_verbosity(), logging.is_progress_bar_enabled()
    logging.set_verbosity_error()
    logging.disable_progress_bar()
    try:
        yield transformers
    finally:
        logging.set_verbosity(level)
        if has_bars:
            logging.enable_progress_bar()
