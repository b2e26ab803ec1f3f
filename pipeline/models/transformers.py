"""Load models of the optional Hugging Face package transformers, from the hub or a directory."""

import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

import torch
from torch import nn

from ..core.facts import GIVEN, Source
from ..core.system.devices import has_fast_bfloat16
from ..core.system.error_messages import end_sentence, format_one_line
from ..core.system.torch_state import seed_host_generator
from ..errors import UsageError
from .downloads import describe_hub_error
from .image_processors import read_channel_order
from .loading import hash_weights, prepare_model
from .model import Model
from .preprocessing import PREPROCESSING_KEYS
from .recorded_options import RecordedOptions
from .settings import Device, OutputKind, Plugins, advise_on_keys, check_model_settings
from .sources import FIXED_SIZE_SOURCES, IMAGE_PROCESSOR, NO_PROCESSOR, OUTPUT_KEY, assign_sources
from .tasks.transformers_tasks import CLASSIFICATION_TASK, LANGUAGE_TASK, Task, find_config_task
from .transformers_utils import (
    build_default_preprocessing,
    describe_architecture,
    enable_position_interpolation,
    load_pretrained,
    read_class_names,
    read_declared_dtype,
    read_output_kind,
    read_stored_dtypes,
    use_transformers,
)
from .weight_files.adapters import Adapter
from .weight_files.checkpoint_copies import CheckpointCopy
from .weight_files.checkpoint_files import INDEX_SUFFIX
from .weight_files.loading_code import format_call
from .weight_files.weight_matching import WeightsMismatchError, load_transformers_weights
from .weight_files.weights import read_weights

WEIGHTS_FILE_BY_SOURCE = {"hub": "model.safetensors", "pickled": "pytorch_model.bin"}
PROCESSOR_FILES = ("preprocessor_config.json", "processor_config.json")


@dataclass(frozen=True, kw_only=True)
class TransformersModel:
    """Loads an image classifier, or a model for another task of `transformers_tasks`.

    Code in a model's repository is never run.
    """

    # <org>/<name> on the Hugging Face hub, optionally with @<revision>, or a directory that
    # contains config.json or a LoRA adapter.
    name: str
    # The source of the weights: hub (the repository's safetensors), pickled (its .bin file), a
    # .safetensors or .pth file, the directory of a LoRA adapter, or random.
    weights: str = "hub"
    # The model's name in rows and figures. null gives <name>@<start of the weights' hash>.
    label: str | None = None
    # The layer that CAM methods read. null selects the last feature map, or the last block of a
    # Vision Transformer.
    cam_layer: str | None = None
    # Overrides of the model's configuration, such as {image_size: 384}. The number of classes is
    # read from the weights.
    kwargs: dict[str, Any] = field(default_factory=dict)
    # Overrides of the image processor, with timm's keys: input_size, mean, std, crop_pct, crop_mode
    # or interpolation.
    preprocessing: dict[str, Any] = field(default_factory=dict)
    # The meaning of the logits: softmax (exclusive classes), sigmoid (independent labels) or scalar
    # (one number). null follows problem_type in the model's configuration.
    output: OutputKind | None = None

    def __post_init__(self):
        check_model_settings(self.preprocessing, self.output)

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Build the network, load its weights, and wrap it for its task."""
        with use_transformers(self.name) as transformers:
            task, saved_config = self._find_task(transformers)
            if precision == "native":
                precision = choose_native_precision(saved_config, task, torch.device(device))
            network = self._load_network(transformers, task, saved_config, precision, plugins)
            processor, preprocessing = self._load_processor(transformers, network.config, task)
            architecture = describe_architecture(network)
        recorded = self._recorded if task is CLASSIFICATION_TASK else RecordedOptions()
        defaults = preprocessing | dict(self.preprocessing)
        preprocessing = recorded.update_preprocessing(defaults)
        is_resized = (
            "input_size" in self.preprocessing
            or preprocessing["input_size"] != defaults["input_size"]
        )
        network.hub_revision = self._hub_options["revision"]  # A tokenizer may be loaded later.
        weights_hash = hash_weights(network, widen=True)
        if precision == "bf16":  # Batch norms are folded in float32 first, and rounded afterwards.
            has_norms = any(isinstance(layer, nn.BatchNorm2d) for layer in network.modules())
            network.to(torch.float32 if has_norms else torch.bfloat16)
        if task is CLASSIFICATION_TASK and is_resized:
            enable_position_interpolation(network)
        module: Any = task.wrap_network(network, processor)
        if task is LANGUAGE_TASK:
            architecture += f" {module.inputs.fingerprint}"
        module.pretrained_cfg = {"architecture": architecture}
        name = network.config.model_type if self._is_directory else self._location
        model = prepare_model(
            module,
            name=self.label or f"{name}@{weights_hash[:8]}",
            weights_hash=weights_hash,
            preprocessing=preprocessing | dict(self.preprocessing),
            device=device,
            precision=precision,
            cam_layer=self.cam_layer and f"network.{self.cam_layer.removeprefix('network.')}",
            output=self.output or read_output_kind(network) or "softmax",
            class_names=read_class_names(network.config),
            sources=self._list_sources(task, processor, recorded, preprocessing["input_size"][0]),
        )
        recorded.announce(model)
        return model

    def load_network(self, plugins: Plugins = ()) -> torch.nn.Module:
        """Build the network with its weights, without fused layers or wrappers."""
        with use_transformers(self.name) as transformers:
            task, saved_config = self._find_task(transformers)
            network = self._load_network(transformers, task, saved_config, "fp32", plugins)
        return network

    def save_network(self, network: Any, directory: Path) -> tuple[str, Path]:
        """Write the network and its image processor as a directory for `from_pretrained`.

        It returns the name of the setting and its value, with which this loader loads the saved
        weights.
        """
        with use_transformers(self.name) as transformers:
            network.save_pretrained(directory)
            self._save_processor(transformers, network.config, directory)
        path = directory / "model.safetensors"
        # An adapter as the name would be merged in place of the file. A large model has several.
        is_file_enough = path.is_file() and not Adapter.find(self.name)
        return ("weights", path) if is_file_enough else ("name", directory)

    def prepare_checkpoint_copy(self, network: Any, directory: Path) -> CheckpointCopy | None:
        """Plan the copy of the user's checkpoint or folder, and write the configuration for it."""
        if self._has_weights_file:
            with use_transformers(self.name) as transformers:
                network.config.save_pretrained(directory)
                self._save_processor(transformers, network.config, directory)
            copy = CheckpointCopy.plan(self.weights, directory, "model")
            if copy and copy.original.name in WEIGHTS_FILE_BY_SOURCE.values():
                return copy._replace(target=directory / copy.original.name)
            return copy
        if self._adapter or not self._is_directory or self.weights == "random":
            return None
        folder, name = Path(self._location), WEIGHTS_FILE_BY_SOURCE[self.weights]
        processor_files = Path(self._locate_processor()).glob("*processor_config.json")
        for file in {*folder.glob("*config.json"), *processor_files}:
            shutil.copyfile(file, directory / file.name)
        with use_transformers(self.name) as transformers:
            if self._load_saved_config(transformers).num_labels != network.config.num_labels:
                network.config.save_pretrained(directory)  # The saved file describes an older head.
        name = name if (folder / name).is_file() else name + INDEX_SUFFIX
        return CheckpointCopy(folder / name, "", directory / name)

    def format_loading(
        self, network: Any, directory: str, load_state: str, plugins: Plugins
    ) -> str:
        """Return a line of Python that loads `network` from the directory of the saved files."""
        auto_class = f"transformers.{CLASSIFICATION_TASK.auto_class}"
        if self._has_weights_file:
            config = format_call("transformers.AutoConfig.from_pretrained", directory)
            create = f"{auto_class}.from_config({config}); {load_state}"
        else:
            create = format_call(f"{auto_class}.from_pretrained", directory, **self.kwargs)
        return f"import transformers; network = {create}"

    def class_names(self) -> list[str]:
        """Read the class names from the model's configuration, without loading its weights.

        It returns the names by class index. The list is empty if the classes have only placeholder
        names.
        """
        with use_transformers(self.name) as transformers, self._translate_errors():
            return read_class_names(self._apply_kwargs(self._load_saved_config(transformers)))

    @cached_property
    def _adapter(self) -> Adapter | None:
        """The LoRA adapter that `name` or `weights` refers to."""
        return Adapter.find(self.name) or Adapter.find(self.weights)

    @cached_property
    def _recorded(self) -> RecordedOptions:
        """The options of the checkpoint that `weights` names."""
        return RecordedOptions.read(
            self.weights if self._has_weights_file else None, applies_buffers=True
        )

    @cached_property
    def _base_name(self) -> str:
        """`name`, or the base model if `name` is an adapter."""
        adapter = Adapter.find(self.name)
        return adapter.locate_base_model() if adapter else self.name

    @property
    def _has_weights_file(self) -> bool:
        """Whether `weights` names a checkpoint that replaces the model's own weights."""
        return not self._adapter and self.weights not in (*WEIGHTS_FILE_BY_SOURCE, "random")

    @property
    def _is_directory(self) -> bool:
        """Whether the model is in a local directory."""
        return Path(self._base_name).is_dir()

    @property
    def _location(self) -> str:
        """The directory, or the name of the repository without its revision."""
        return self._base_name if self._is_directory else self._base_name.partition("@")[0]

    @property
    def _hub_options(self) -> dict[str, Any]:
        """The keyword arguments for every `from_pretrained` call."""
        revision = "" if self._is_directory else self._base_name.partition("@")[2]
        return {"trust_remote_code": False, "revision": revision or "main"}

    def _locate(self, *file_names: str) -> str:
        """Return the adapter's directory if it has one of these files, or else the model's own."""
        adapter = self._adapter
        if adapter and any((adapter.directory / name).is_file() for name in file_names):
            return str(adapter.directory)
        return self._location

    def _locate_processor(self) -> str:
        """Return the location of the processor that was saved closest to the weights."""
        location = self._locate(*PROCESSOR_FILES)
        for folder in (*(file.parent for file in self._recorded.files), Path(location)):
            # Training scripts often save the processor only above the Trainer's checkpoints.
            parents = [folder.parent] if re.fullmatch(r"checkpoint-\d+", folder.name) else []
            for candidate in (folder, *parents):
                if any((candidate / name).is_file() for name in PROCESSOR_FILES):
                    return str(candidate)
        return location

    def _list_sources(
        self, task: Task, processor: Any, recorded: RecordedOptions, n_channels: int
    ) -> dict[str, Source]:
        """Return the source of each key of the data config, and of the output's kind."""
        has_other_weights = self._has_weights_file or self._adapter is not None
        source = IMAGE_PROCESSOR
        if processor is None:
            source = NO_PROCESSOR
        elif has_other_weights and not self._is_processor_beside_weights():
            source = Source("assumed", "the image processor of the base model")
        known = recorded.list_sources(n_channels)
        if task is not CLASSIFICATION_TASK:
            known = FIXED_SIZE_SOURCES
        output = Source("assumed" if has_other_weights else "recorded", "the model's config.json")
        sources = assign_sources(source, self.preprocessing, known)
        return sources | {OUTPUT_KEY: GIVEN if self.output else output}

    def _is_processor_beside_weights(self) -> bool:
        """Return whether the processor was saved together with a checkpoint or an adapter."""
        weights = self._adapter.directory if self._adapter else Path(self.weights).parent
        return Path(self._locate_processor()).resolve() in (
            weights.resolve(),
            weights.resolve().parent,
        )

    def _load_saved_config(self, transformers: Any) -> Any:
        """Return the model's configuration as it was saved, without `kwargs`."""
        location = self._locate("config.json")
        return load_pretrained(transformers.AutoConfig, location, **self._hub_options)

    def _find_task(self, transformers: Any) -> tuple[Task, Any]:
        """Return the model's task and its saved configuration.

        Raises UsageError for a model of timm, an unsupported task or an unreadable configuration.
        """
        with self._translate_errors():
            saved_config = self._load_saved_config(transformers)
            if saved_config.model_type == "timm_wrapper":
                scheme = "local-dir" if self._is_directory else "hf-hub"
                weights = f" model.weights={self._adapter.directory}" if self._adapter else ""
                raise UsageError(
                    f"model.name={self.name!r} is a model of timm. Use model=timm "
                    f"model.name={scheme}:{self._base_name}{weights}."
                )
            return find_config_task(transformers, saved_config, self.name), saved_config

    def _load_network(
        self, transformers: Any, task: Task, saved_config: Any, precision: str, plugins: Plugins
    ) -> Any:
        """Return the library's module with its exact weights. Raises UsageError if they fail.

        For `bf16`, weights that were saved in 16 bits stay so. All others are in float32. With
        `weights=random`, the weights come from a fixed seed.
        """
        dtype = read_declared_dtype(saved_config) if precision == "bf16" else torch.float32
        with self._translate_errors():
            auto_class = getattr(transformers, task.auto_class)
            config = self._apply_kwargs(saved_config)
        state = read_weights(self.weights, plugins) if self._has_weights_file else None
        try:
            return self._build_network(auto_class, config, state, dtype)
        except WeightsMismatchError as error:
            n_classes = error.infer_class_count(config.num_labels)
            if n_classes is None or "num_labels" in self.kwargs:
                raise
        config = self._apply_kwargs(saved_config, num_labels=n_classes)
        return self._build_network(auto_class, config, state, dtype)

    def _build_network(
        self, auto_class: Any, config: Any, state: dict[str, Any] | None, dtype: torch.dtype
    ) -> Any:
        """Build the network with the tensors of `state`, or else as `weights` says."""
        with self._translate_errors(), seed_host_generator(0):
            if state is None and self.weights != "random":
                return self._load_exact_weights(auto_class, config, dtype)
            network = auto_class.from_config(config, trust_remote_code=False, dtype=torch.float32)
        if state is not None:
            load_transformers_weights(network, state, self.weights)
            names = self._recorded.class_names
            if len(names) == config.num_labels and "id2label" not in self.kwargs:
                network.config.id2label = dict(enumerate(names))
                network.config.label2id = {name: index for index, name in enumerate(names)}
        return network

    def _load_exact_weights(self, auto_class: Any, config: Any, dtype: torch.dtype) -> Any:
        """Load the repository's weights in `dtype` if that rounds nothing, and else in float32.

        Rounded weights would have another hash, so stored rows would no longer be found.
        """
        if dtype != torch.float32 and self.weights == "hub" and not self._adapter:
            network = self._load_pretrained(auto_class, config, dtype)
            if read_stored_dtypes(self._location, self._hub_options["revision"]) == {dtype}:
                return network
            del network
        return self._load_pretrained(auto_class, config, torch.float32)

    def _load_pretrained(self, auto_class: Any, config: Any, dtype: torch.dtype) -> Any:
        """Load the repository's weights and any adapter. Raises UsageError if a tensor is unset."""
        network, loading_info = load_pretrained(
            auto_class,
            self._location,
            config=config,
            use_safetensors=self.weights != "pickled",
            dtype=dtype,
            output_loading_info=True,
            ignore_mismatched_sizes=True,
            **self._hub_options,
        )
        missing = sorted(loading_info["missing_keys"])
        if self._adapter:
            resized = [name for name, *_ in loading_info["mismatched_keys"]]
            self._adapter.merge_into(network, untrained=[*missing, *resized])
        elif mismatched := sorted(loading_info["mismatched_keys"]):
            name, saved_shape, built_shape = mismatched[0]
            raise WeightsMismatchError(
                f"model.name={self.name!r}: The weights have {name} of shape {tuple(saved_shape)}, "
                f"not {tuple(built_shape)}. Check the model's config.json and model.kwargs.",
                {name: torch.empty(shape) for name, _, shape in mismatched},
                {name: torch.empty(shape) for name, shape, _ in mismatched},
            )
        elif missing:
            raise UsageError(
                f"model.name={self.name!r}: This is not a trained classifier, because its weights "
                f"lack {', '.join(missing[:3])}. Choose a trained classifier, or use "
                "model=dual_encoder for an encoder."
            )
        return network

    def _apply_kwargs(self, config: Any, **head_kwargs: int) -> Any:
        """Return a copy of a configuration with the user's `kwargs` and `head_kwargs` applied.

        Setting `num_labels` drops the class names. Raises UsageError for an unknown or private key.
        """
        unknown = [key for key in self.kwargs if key[0] == "_" or not hasattr(config, key)]
        if unknown:
            raise UsageError(
                f"model.kwargs: {type(config).__name__} has no {', '.join(unknown)}. Use the keys "
                "of the model's config.json."
            )
        values = config.to_dict() | dict(self.kwargs) | head_kwargs
        values |= {"architectures": config.architectures or [], "return_dict": True}
        if "num_labels" in self.kwargs | head_kwargs:
            del values["id2label"], values["label2id"]
        return type(config)(**values)

    def _load_processor(
        self, transformers: Any, config: Any, task: Task
    ) -> tuple[Any, dict[str, Any]]:
        """Return the model's processor and the data config that reproduces it.

        The processor is None if a model without text input does not have one. The data config
        has at most the order of the channels if `preprocessing` already sets every other key.

        If no processor loads, a default config is used for random weights or if `preprocessing`
        sets the mean and std. Otherwise, and always for a model with text input, UsageError is
        raised.
        """
        is_fully_specified = set(PREPROCESSING_KEYS) <= set(self.preprocessing)
        try:
            processor_class = getattr(transformers, task.processor_class)
            location = self._locate_processor()
            processor = load_pretrained(processor_class, location, **self._hub_options)
        except Exception as error:
            if task.reads_text:
                raise UsageError(
                    f"model.name={self.name!r}: The model has no processor to turn prompts into "
                    f"tokens, or it fails to load ({format_one_line(error)}). If it is missing, "
                    "save the processor next to the model with processor.save_pretrained."
                ) from None
            if is_fully_specified:
                return None, {}
            if self.weights == "random" or {"mean", "std"} <= set(self.preprocessing):
                return None, build_default_preprocessing(config)
            missing_keys = [key for key in PREPROCESSING_KEYS if key not in self.preprocessing]
            raise UsageError(
                f"model.name={self.name!r}: The model has no image processor that loads, so its "
                f"normalisation, resizing and crop are unknown ({format_one_line(error)}). Save "
                "the processor of its training next to the model with processor.save_pretrained, "
                f"or {advise_on_keys(missing_keys)}."
            ) from None
        if is_fully_specified:
            return processor, {} if task.reads_text else read_channel_order(processor)
        return processor, task.read_preprocessing(processor)

    def _save_processor(self, transformers: Any, config: Any, directory: Path) -> None:
        """Write the classifier's image processor, if it has one."""
        processor, _ = self._load_processor(transformers, config, CLASSIFICATION_TASK)
        if processor is not None:
            processor.save_pretrained(directory)

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        """Re-raise any exception of the library in the block as a one-line `UsageError`."""
        try:
            yield
        except UsageError:
            raise
        except Exception as error:
            raise UsageError(self._describe_error(error)) from None

    def _describe_error(self, error: Exception) -> str:
        """Return the message for an exception of the library, with a fix for known causes."""
        if advice := describe_hub_error(error, self._location, "model.name=<directory>"):
            return f"model.name={self.name!r}: {advice}"
        prefix = f"model.name={self.name!r}, model.weights={self.weights}"
        if "trust_remote_code" in str(error):
            return (
                f"{prefix}: The model needs code from its repository, which is never run. If you "
                "trust that code, load the model in a function of your own and use model=module."
            )
        if not self._is_directory and "model_type" in str(error):
            fix = "If the repository holds a LoRA adapter, download it and give its directory."
        elif self.weights == "hub" and "safetensors" in str(error):
            fix = "If the repository has a .bin file, load that with model.weights=pickled."
        else:
            fix = "Check that model.name is a hub repository or a directory with config.json."
        return f"{prefix}: {end_sentence(format_one_line(error))} {fix}"


def choose_native_precision(config: Any, task: Task, device: torch.device) -> str:
    """Choose the precision in which a model was meant to run.

    It returns `bf16` for a language model that was saved in 16 bits, on a GPU that supports
    bfloat16, and otherwise `fp32`. It is never fp16, in which language models overflow.
    """
    if task is not LANGUAGE_TASK or read_declared_dtype(config) == torch.float32:
        return "fp32"
    return "bf16" if has_fast_bfloat16(device) else "fp32"
