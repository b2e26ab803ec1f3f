"""Load models of timm by their name, hub repository or local directory."""

import logging
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from functools import cached_property
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import timm
import torch
import torchvision.models
from timm.data import resolve_model_data_config
from timm.layers.space_to_depth import SpaceToDepth
from torch import nn

from ..core.facts import GIVEN, Source
from ..core.system.error_messages import end_sentence, format_one_line
from ..core.system.torch_state import seed_host_generator
from ..data.classes.class_matching import N_IMAGENET_CLASSES
from ..errors import UsageError
from .downloads import describe_hub_error, silence_hub_requests
from .loading import count_last_outputs, hash_weights, prepare_model
from .model import Model
from .preprocessing import PREPROCESSING_KEYS
from .recorded_options import RecordedOptions, format_options, mark_architecture
from .settings import (
    ArchitectureSettings,
    Device,
    Plugins,
    check_class_count,
)
from .sources import CHANNEL_AVERAGE, OUTPUT_KEY, assign_sources, describe_release
from .timm_options import SHAPE_ARGUMENTS, find_recorded_release, read_recorded_kwargs
from .transformers_utils import drop_placeholder_names
from .weight_files.adapters import Adapter
from .weight_files.checkpoint_copies import CheckpointCopy
from .weight_files.loading_code import format_call
from .weight_files.release_files import HUB_WEIGHTS_FILES, FileRelease, find_file_release
from .weight_files.weight_matching import (
    WeightsMismatchError,
    has_all_tensors,
    load_matching_weights,
)
from .weight_files.weights import WEIGHT_PACKAGES, read_weights

logger = logging.getLogger(__name__)

UNMARKED_QUICKGELU_RELEASES = ("vit_base_patch16_clip_224.dfn2b",)
"""Releases that were trained with QuickGELU, although timm has no QuickGELU entry for them."""


@dataclass(frozen=True, kw_only=True)
class TimmModel(ArchitectureSettings):
    """Loads any model that `timm.create_model` can create."""

    # A timm name, timm/<name>, hf-hub:<org>/<name> or local-dir:<path>.
    name: str
    # The source of the weights: hub (the released weights), a .safetensors or .pth file,
    # the directory of a LoRA adapter, package:<name> (a package that contains them), or random
    # (seeded, for tests).
    weights: str = "hub"

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Build the network and load its weights."""
        name, recorded, kwargs = self._read_options()
        module: Any = self._create_network(name, kwargs, plugins)
        check_class_count(getattr(module, "num_classes", None), self.output or "softmax")
        defaults = read_preprocessing(module, self._file_release)
        preprocessing = recorded.update_preprocessing(defaults)
        if "img_size" in self.kwargs and module.pretrained_cfg.get("fixed_input_size"):
            preprocessing["input_size"] = defaults["input_size"]
        source = find_preprocessing_source(module, self.name, self.weights)
        source = recorded.vouch_for(source, "timm")
        known = recorded.list_sources(defaults["input_size"][0])
        sources = assign_sources(
            source, self.preprocessing, _list_adapted_keys(module, self.kwargs, source, known)
        )
        weights_hash = hash_weights(module)
        label = self.label or self._build_default_label(module, weights_hash)
        has_imagenet_classes = self.has_imagenet_classes(module)
        variant = {key: value for key, value in kwargs.items() if key not in SHAPE_ARGUMENTS}
        mark_architecture(module, module.pretrained_cfg["architecture"], variant)
        # timm's configuration does not say whether a third party has trained with a softmax.
        is_foreign = ":" in self.name and not self.name.startswith("hf-hub:timm/")
        output_source = (
            source._replace(kind="assumed") if is_foreign and not has_imagenet_classes else source
        )
        model = prepare_model(
            module,
            name=label,
            weights_hash=weights_hash,
            preprocessing=preprocessing | dict(self.preprocessing),
            device=device,
            precision=precision,
            cam_layer=self.cam_layer,
            output=self.output or "softmax",
            class_names=recorded.class_names or read_label_names(module),
            has_imagenet_classes=has_imagenet_classes,
            is_trusted=type(module).__module__.startswith("timm."),
            sources=sources | {OUTPUT_KEY: self.choose_output_source(output_source)},
        )
        recorded.announce(model)
        model.recorded_kwargs.update(kwargs)
        return model

    def load_network(self, plugins: Plugins = ()) -> nn.Module:
        """Build the network with its weights, without fused layers or wrappers."""
        name, _, kwargs = self._read_options()
        return self._create_network(name, kwargs, plugins)

    def save_network(self, network: Any, directory: Path) -> tuple[str, Path]:
        """Write a state dict, which `timm.create_model` takes as its `checkpoint_path`.

        The file is named after the release that the weights come from, if there is one, because
        `load` takes the classes and the preprocessing from that name.

        It returns the name of the setting and its value, with which this loader loads the saved
        weights.
        """
        path = directory / f"{self._choose_file_stem(network)}.pth"
        torch.save(network.state_dict(), path)
        return "weights", path

    def prepare_checkpoint_copy(self, network: Any, directory: Path) -> CheckpointCopy | None:
        """Plan the copy of the user's checkpoint or folder, or return None if there is neither."""
        stem = self._choose_file_stem(network)
        if Adapter.find(self.weights):
            return None
        if self.weights != "hub" or not self.name.startswith("local-dir:"):
            return CheckpointCopy.plan(self.weights, directory, stem)
        folder = Path(self.name.removeprefix("local-dir:"))
        shutil.copyfile(folder / "config.json", directory / "config.json")
        file = next(filter(Path.is_file, (folder / name for name in HUB_WEIGHTS_FILES)), None)
        # timm may convert a folder's tensors while it loads them, such as for another image size.
        if not file or _read_shapes(read_weights(str(file))) != _read_shapes(network.state_dict()):
            return None
        if self.has_imagenet_classes(network):
            return CheckpointCopy.plan(str(file), directory, stem)
        return CheckpointCopy(file, "", directory / file.name)

    def format_loading(
        self, network: Any, directory: str, load_state: str, plugins: Plugins
    ) -> str:
        """Return a line of Python that builds `network` and then runs `load_state`."""
        name, _, recorded_kwargs = self._read_options()
        kwargs = recorded_kwargs | self.kwargs | {"num_classes": network.num_classes}
        if find_quickgelu_architecture(name):
            kwargs.setdefault("act_layer", "quick_gelu")
        create = format_call("timm.create_model", name, **kwargs)
        return f"import timm; network = {create}; {load_state}"

    @cached_property
    def _file_release(self) -> FileRelease | None:
        """The release whose file `weights` is."""
        return find_release_of_file(self.name, self.weights)

    def _read_options(self) -> tuple[str, RecordedOptions, dict[str, Any]]:
        """Return the release, the checkpoint's options, and the arguments that these add."""
        name = self.name.removeprefix("timm/")
        recorded = RecordedOptions.read(
            self.weights, None if ":" in name else name.split(".")[0], applies_buffers=True
        )
        name = find_release_name(find_recorded_release(name, recorded), self.weights)
        input_size = self.preprocessing.get("input_size")
        return name, recorded, read_recorded_kwargs(name, recorded, self.kwargs, input_size)

    def _create_network(
        self, name: str, recorded_kwargs: dict[str, Any], plugins: Plugins
    ) -> nn.Module:
        """Call `create_network`, and name the recorded arguments if it fails."""
        kwargs = recorded_kwargs | self.kwargs
        try:
            return create_network(
                name, self.weights, match=self.match, kwargs=kwargs, plugins=plugins
            )
        except UsageError as error:
            if not recorded_kwargs:
                raise
            raise UsageError(
                f"{error} The network was built with {format_options(recorded_kwargs)}, as the "
                "checkpoint records. To leave out an argument, add +model.kwargs.<name>=null."
            ) from None

    def _choose_file_stem(self, network: Any) -> str:
        """Name saved weights so that they get the classes and the preprocessing of the original."""
        config = network.pretrained_cfg
        if (release := self._file_release) and release.torchvision_weights:
            return Path(release.torchvision_weights.url).stem
        if config.get("tag") and self.has_imagenet_classes(network):
            return f"{config['architecture']}.{config['tag']}"
        name = self.name.removeprefix("timm/")
        release = find_release_name(name, self.weights)
        return "weights" if release == name else f"weights-{release}"

    def has_imagenet_classes(self, module: Any) -> bool:
        """Return whether the weights are those of an ImageNet release, or random ones in its place.

        A file counts only if `find_file_release` recognises it. A directory or repository outside
        timm's own counts if its configuration names a release.
        """
        config = module.pretrained_cfg
        has_release_head = module.num_classes == config.get("num_classes") == N_IMAGENET_CLASSES
        if not has_release_head or config.get("label_names"):
            return False
        if adapter := Adapter.find(self.weights):
            if any(len(tensor) == module.num_classes for tensor in adapter.replacements.values()):
                return False
        elif self.weights.startswith("package:"):
            return self.weights.removeprefix("package:") in WEIGHT_PACKAGES
        elif self.weights not in ("hub", "random"):
            release = find_file_release(self.weights, config["architecture"])
            return release is not None and release.n_classes == N_IMAGENET_CLASSES
        if ":" not in self.name or self.name.partition(":")[2].startswith("timm/"):
            return True
        release = f"{config['architecture']}.{config.get('tag')}"
        return release in timm.list_pretrained(release)

    def _build_default_label(self, module: Any, weights_hash: str) -> str:
        """Name the model. A hash is appended unless the name alone identifies the weights.

        The hash is omitted for weights from a package, and for a plain timm name with `weights=hub`
        and no `kwargs`.
        """
        scheme, _, location = self.name.rpartition(":")
        name = module.pretrained_cfg["architecture"]
        if scheme.startswith("hf") and self.weights == "hub":
            name = location.partition("@")[0]  # A branch can move, so the hash replaces it.
        elif not scheme and self.weights == "hub":
            name = ".".join(filter(None, (name, module.pretrained_cfg["tag"])))
            if not self.kwargs:
                return name
        elif self.weights.startswith("package:"):
            return name
        return f"{name}@{weights_hash[:8]}"


def create_network(
    name: str, weights: str, *, match: str, kwargs: Mapping[str, Any], plugins: Plugins = ()
) -> nn.Module:
    """Create a timm network and load its weights, without preparing it as a `Model`."""
    _check_model_name(name)
    source = resolve_weights_source(weights)
    missing_package = weights.removeprefix("package:") if source != weights else None
    quickgelu_architecture = None
    if source != "random" and "act_layer" not in kwargs:
        quickgelu_architecture = find_quickgelu_architecture(name)
    if quickgelu_architecture:
        logger.info(
            "model.name=%s: These weights were trained with QuickGELU, so the network is built as "
            "%s.",
            name,
            quickgelu_architecture,
        )
        kwargs = {"act_layer": "quick_gelu"} | dict(kwargs)

    adapter = Adapter.find(source)
    base_source = "hub" if adapter else source
    is_download = base_source == "hub"

    def create(**head_kwargs: int) -> Any:
        """Call timm with a fixed seed, and translate its errors."""
        try:
            options = {**kwargs, **head_kwargs}
            with silence_hub_requests(), seed_host_generator(0):
                return timm.create_model(name, pretrained=is_download, **options)
        except Exception as error:
            message = _describe_creation_error(error, name, base_source, missing_package)
            raise UsageError(message) from None

    if source in ("hub", "random"):
        module = create()
    else:
        load = adapter.merge_into if adapter else _build_file_loader(source, match, plugins)
        module = create()
        try:
            load(module)
        except WeightsMismatchError as error:
            n_classes = _infer_class_count(module, error)
            if n_classes is None or kwargs.get("num_classes") is not None:
                raise
            module = create(num_classes=n_classes)
            load(module)

    if missing_package:
        logger.info(
            "The weights of %s come from the hub, because their package is not installed. To "
            "continue a run that started with the package, run `pip install %s`.",
            name,
            missing_package,
        )
    if quickgelu_architecture:
        module.pretrained_cfg = {**module.pretrained_cfg, "architecture": quickgelu_architecture}
    return module


def load_image_encoder(
    name: str, weights: str, **options: Any
) -> tuple[nn.Module, dict[str, Any], Source]:
    """Return a result of `create_network` in eval mode, its data config and its source."""
    release = find_release_of_file(name, weights)
    encoder = create_network((release and release.timm_name) or name, weights, **options).eval()
    source = find_preprocessing_source(encoder, name, weights)
    return encoder, read_preprocessing(encoder, release), source


def _build_file_loader(source: str, match: str, plugins: Plugins) -> Callable[[Any], None]:
    """Read a checkpoint, and return a function that loads it into a network of timm."""
    state = read_weights(source, plugins)

    def load(module: Any) -> None:
        """Load the checkpoint, or point to torchvision if its names belong to that library."""
        try:
            load_matching_weights(module, state, match=match, source=source)
        except WeightsMismatchError:
            architecture = module.pretrained_cfg["architecture"]
            if has_all_tensors(module, state) or not _fits_torchvision(architecture, state):
                raise
            raise UsageError(
                f"model.weights={source!r} holds torchvision's {architecture}, which differs from "
                f"timm's. Give model=torchvision model.name={architecture} model.weights={source}."
            ) from None

    return load


def _read_shapes(state: Mapping[str, Any]) -> dict[str, torch.Size]:
    """Return the shape of each tensor of a state dict."""
    return {name: tensor.shape for name, tensor in state.items()}


def _fits_torchvision(architecture: str, state: Mapping[str, Any]) -> bool:
    """Return whether torchvision has a classifier of this name whose tensors are in `state`."""
    if architecture not in torchvision.models.list_models(torchvision.models):
        return False
    with torch.random.fork_rng(devices=[]):
        return has_all_tensors(torchvision.models.get_model(architecture), state)


def _infer_class_count(module: Any, error: WeightsMismatchError) -> int | None:
    """Return the classes of a file's head, even if the architecture has no head by default."""
    if module.num_classes:
        return error.infer_class_count(module.num_classes)
    head_shape = error.file_shapes.get(f"{module.pretrained_cfg.get('classifier')}.weight")
    return head_shape[0] if head_shape else None


def read_label_names(module: Any) -> list[str]:
    """Read the class names that timm saves as `label_names` in a model's configuration.

    It returns the names by class index. The list is empty if the module has no such names, or if
    its head has been replaced by a head for another number of classes.
    """
    config = getattr(module, "pretrained_cfg", None)
    names = config.get("label_names") if isinstance(config, Mapping) else None
    if not names or not hasattr(module, "get_classifier"):
        return []
    n_classes = count_last_outputs(module)
    if isinstance(names, Mapping):  # JSON turns the indices into text, and some may be left out.
        name_by_index = {str(index): name for index, name in names.items()}
        names = [name_by_index.pop(str(index), "") for index in range(n_classes)]
        if name_by_index:
            return []
    return drop_placeholder_names(list(map(str, names))) if len(names) == n_classes else []


def _check_model_name(name: str) -> None:
    """Raise UsageError with suggestions if a plain name is not an architecture of timm."""
    if ":" in name or timm.is_model(name.partition(".")[0]):
        return
    similar = get_close_matches(name, timm.list_models(), 3, 0.4)
    raise UsageError(
        f"model.name={name!r}: timm has no such model. Use a name from timm.list_models(), "
        f"hf-hub:<org>/<name> or local-dir:<path>. Similar names: {', '.join(similar) or 'none'}."
    )


def _describe_creation_error(
    error: Exception, name: str, source: str, missing_package: str | None
) -> str:
    """Return the message for an exception from `timm.create_model`."""
    cause = end_sentence(format_one_line(error))
    if isinstance(error, TypeError):
        return f"model.kwargs do not fit {name}: {cause} Correct or remove that argument."
    if missing_package:
        # A directory from the hub is not suggested: a run that started with the package could not
        # continue with it.
        return (
            f"model.weights=package:{missing_package} is not installed, and the weights could not "
            f"be downloaded from the hub: {cause} Run `pip install {missing_package}`."
        )
    repository = _get_hub_repository(name)
    if advice := describe_hub_error(error, repository, "model.name=local-dir:<directory>"):
        return f"model.name={name!r}: {advice}"
    if source == "hub":
        fix = "If the weights cannot be downloaded into HF_HOME, set model.weights=<file>."
    else:
        fix = "Check model.name and model.kwargs."
    return f"model.name={name!r}, model.weights={source}: {cause} {fix}"


def read_preprocessing(module: nn.Module, release: FileRelease | None = None) -> dict[str, Any]:
    """Return timm's data config, corrected for the size and channels that a network was built for.

    If the release has another number of channels, each channel gets its average mean and std.
    `release` is the release whose file the network has loaded.
    """
    config = resolve_model_data_config(module)
    if release and release.torchvision_weights:  # timm records the size of their training.
        config |= release.read_preprocessing()
    release_channels, *release_hw = config["input_size"]
    channels = _read_input_channels(module, release_channels)
    if channels != len(config["mean"]):
        for key in ("mean", "std"):
            average = round(sum(config[key]) / len(config[key]), 6)
            config[key] = (average,) * channels
    config["input_size"] = (channels, *_read_input_hw(module, release_hw))
    return {key: config[key] for key in PREPROCESSING_KEYS}


def find_preprocessing_source(module: Any, name: str, weights: str) -> Source:
    """Return the source of the data config of a network that was built from these settings."""
    if release := find_release_of_file(name, weights):
        return describe_release(release.name, has_its_weights=True)
    config = module.pretrained_cfg
    has_its_weights = weights in ("hub", "random", *(f"package:{x}" for x in WEIGHT_PACKAGES))
    if ":" in name:
        return Source("recorded" if has_its_weights else "assumed", "the model's config.json")
    release_name = ".".join(filter(None, (config["architecture"], config.get("tag"))))
    return describe_release(release_name, has_its_weights=has_its_weights)


def _list_adapted_keys(
    module: Any, kwargs: Mapping[str, Any], release: Source, recorded: Mapping[str, Source]
) -> dict[str, Source]:
    """Add the sources of the keys that `read_preprocessing` adapts to the user's `kwargs`."""
    config, sources = module.pretrained_cfg, dict(recorded)
    is_averaged = _read_input_channels(module, config["input_size"][0]) != len(config["mean"])
    if is_averaged and release.kind == "recorded":
        sources = dict.fromkeys(("mean", "std"), CHANNEL_AVERAGE) | sources
    if "img_size" in kwargs and config.get("fixed_input_size"):
        sources["input_size"] = GIVEN
    return sources


def _read_input_hw(module: Any, release_hw: list[int]) -> Any:
    """Return the (height, width) that a fixed-size network was built for, or else `release_hw`."""
    if not module.pretrained_cfg.get("fixed_input_size"):
        return release_hw
    patch_embed: Any = getattr(module, "patch_embed", None)
    if getattr(patch_embed, "strict_img_size", False):
        size = patch_embed.img_size
    else:
        size = getattr(module, "img_size", None)
    size = size or release_hw
    return (size, size) if isinstance(size, int) else size


def _read_input_channels(module: Any, release_channels: int) -> int:
    """Return the number of image channels that the network's first layer was built for.

    The result is based on `release_channels` if the first layer cannot be found.
    """
    first_conv_path = module.pretrained_cfg.get("first_conv")
    if isinstance(first_conv_path, tuple | list):
        first_conv_path = next(iter(first_conv_path), None)
    first_conv = dict(module.named_modules()).get(first_conv_path) if first_conv_path else None
    channels = getattr(first_conv, "in_channels", release_channels)
    for layer in module.modules():
        if isinstance(layer, SpaceToDepth):  # It turns pixels into channels before the first layer.
            channels //= layer.bs**2
    return channels


def find_release_of_file(name: str, weights: str) -> FileRelease | None:
    """Return the release of a name's architecture whose file `weights` is, whatever the tag is."""
    architecture = name.rpartition("/")[2].partition("@")[0].partition(".")[0]
    is_own_repository = ":" in name and not name.partition(":")[2].startswith("timm/")
    return None if is_own_repository else find_file_release(weights, architecture)


def find_release_name(name: str, weights: str) -> str:
    """Return the release whose preprocessing the weights get, such as `resnet18.a1_in1k`.

    A release's own file overrules the tag of `name`. Any other path that contains the name of a
    release completes a bare architecture.
    """
    if (release := find_release_of_file(name, weights)) and release.timm_name:
        return release.timm_name
    is_path = "/" in weights or "." in weights
    if not is_path or "." in name or ":" in name:
        return name
    path = Path(weights).as_posix()
    return next((x for x in timm.list_pretrained(f"{name}.*") if x in path), name)


def find_quickgelu_architecture(name: str) -> str | None:
    """Detect weights that were trained with QuickGELU, although timm builds them with GELU.

    OpenAI's CLIP and some other releases are affected, and lose accuracy with GELU.

    It returns the name of the matching QuickGELU architecture, or None if timm builds the right
    one.
    """
    release = name.rpartition(":")[2].partition("@")[0].rpartition("/")[2]
    architecture, _, tag = release.partition(".")
    if not tag or "_clip_" not in architecture or "quickgelu" in architecture:
        return None
    variant = architecture.replace("_clip_", "_clip_quickgelu_")
    if release in UNMARKED_QUICKGELU_RELEASES:
        return variant
    return variant if f"{variant}.{tag}" in timm.list_pretrained(f"{variant}.*") else None


def _get_hub_repository(name: str) -> str:
    """Return the `<org>/<name>` of the hub repository from which timm loads a model."""
    if ":" in name:
        return name.partition(":")[2]
    try:
        release = timm.get_pretrained_cfg(name)
    except RuntimeError:  # The architecture has no release with this tag.
        release = None
    return (release.hf_hub_id if release else None) or f"timm/{name}"


def resolve_weights_source(source: str) -> str:
    """Fall back to the hub if one of the known weight packages is not installed."""
    if not source.startswith("package:"):
        return source
    package = source.removeprefix("package:")
    return "hub" if package in WEIGHT_PACKAGES and find_spec(package) is None else source
