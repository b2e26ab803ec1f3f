"""Load classifiers, detectors and segmenters of torchvision by their name."""

import re
from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from difflib import get_close_matches
from functools import cached_property
from pathlib import Path
from typing import Any

import torch
import torchvision
from torch import nn
from torchvision.models import WeightsEnum, get_model, get_model_weights, list_models

from ..core.system.error_messages import end_sentence, format_one_line
from ..core.system.torch_state import seed_host_generator
from ..data.classes.class_matching import N_IMAGENET_CLASSES
from ..errors import UsageError
from .classifier_head import find_classifier_path
from .downloads import hold_process_lock
from .loading import hash_weights, prepare_model
from .model import Model
from .preprocessing import build_resize_config
from .questions import QuestionNetwork
from .recorded_options import RecordedOptions
from .settings import (
    ArchitectureSettings,
    Device,
    Plugins,
)
from .sources import FIXED_SIZE_SOURCES, OUTPUT_KEY, assign_sources, describe_release
from .tasks.segmenters import Segmenter
from .tasks.torchvision_detectors import TorchvisionDetector
from .weight_files.checkpoint_copies import CheckpointCopy
from .weight_files.loading_code import format_call
from .weight_files.release_files import (
    RENORMALISING_NETWORKS,
    FileRelease,
    find_file_release,
    read_torchvision_preprocessing,
)
from .weight_files.weight_matching import WeightsMismatchError, load_matching_weights
from .weight_files.weights import read_weights

ZERO_EPSILON_RELEASES = [
    f"{detector}_resnet50_fpn.COCO_V1"
    for detector in ("fasterrcnn", "keypointrcnn", "maskrcnn", "retinanet")
]
"""Releases that were trained with batch norms whose epsilon is zero."""


@dataclass(frozen=True, kw_only=True)
class TorchvisionModel(ArchitectureSettings):
    """Loads any classifier, detector or segmenter of `torchvision.models.get_model`."""

    # The name of the architecture, such as resnet50.
    name: str
    # The source of the weights: default, a release such as IMAGENET1K_V2, a .safetensors or .pth
    # file, package:<name>, or random.
    weights: str = "default"

    def __post_init__(self):
        super().__post_init__()
        known_names = [
            *list_models(torchvision.models),
            *list_models(torchvision.models.detection),
            *list_models(torchvision.models.segmentation),
        ]
        if self.name not in known_names:
            similar = ", ".join(get_close_matches(self.name, known_names, 3, 0.4))
            raise UsageError(
                f"model.name={self.name!r}: torchvision has no such model. Use a name from "
                f"torchvision.models.list_models(). Similar names: {similar or 'none'}."
            )

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Build the network and load its weights."""
        releases: Any = get_model_weights(self.name)
        release, file_release = self._find_releases()
        network, n_classes = self._create_network_with_weights(release, plugins)
        if file_release and f"{self.name}.{file_release.name}" in ZERO_EPSILON_RELEASES:
            for layer in network.modules():
                if isinstance(layer, nn.BatchNorm2d):
                    layer.eps = 0.0
        closest_release = file_release or releases.DEFAULT

        weights_hash = hash_weights(network)
        module = self._wrap_for_task(network)
        preprocessing = _read_release_preprocessing(release or closest_release, module)
        has_release = bool(release or file_release or self.weights == "random")
        release_name = f"{self.name}.{(release or closest_release).name}"
        if (timm_release := self._file_release) and not file_release:
            has_release, release_name = True, timm_release.name
            preprocessing |= timm_release.read_preprocessing()
        source = describe_release(release_name, has_its_weights=has_release)
        is_classifier = not isinstance(module, QuestionNetwork)
        recorded = RecordedOptions.read(self.weights if is_classifier else None, self.name)
        source = recorded.vouch_for(source, "torchvision")
        if isinstance(module, TorchvisionDetector):  # It resizes and normalises its images itself.
            source = source._replace(kind="recorded")
        known = recorded.list_sources(preprocessing["input_size"][0])
        if not is_classifier:
            known = FIXED_SIZE_SOURCES
        sources = assign_sources(source, self.preprocessing, known)
        names = () if is_classifier else closest_release.meta["categories"]
        model = prepare_model(
            module,
            name=self.label or self._build_default_label(release, weights_hash),
            weights_hash=weights_hash,
            preprocessing=recorded.update_preprocessing(preprocessing) | dict(self.preprocessing),
            device=device,
            precision=precision,
            cam_layer=self.cam_layer,
            output=self.output or "softmax",
            class_names=recorded.class_names or (names if n_classes == len(names) else ()),
            has_imagenet_classes=is_classifier and n_classes == N_IMAGENET_CLASSES and has_release,
            sources=sources | {OUTPUT_KEY: self.choose_output_source(source)},
        )
        recorded.announce(model)
        return model

    def load_network(self, plugins: Plugins = ()) -> nn.Module:
        """Build the network with its weights, without fused layers or wrappers."""
        release, _ = self._find_releases()
        network, _ = self._create_network_with_weights(release, plugins)
        return network

    def save_network(self, network: Any, directory: Path) -> tuple[str, Path]:
        """Write a state dict for the network's `load_state_dict`.

        The file is named after the release that the weights come from, if there is one, because
        `load` takes the classes and the preprocessing from that name.

        It returns the name of the setting and its value, with which this loader loads the saved
        weights.
        """
        path = directory / f"{self._choose_file_stem()}.pth"
        torch.save(network.state_dict(), path)
        return "weights", path

    def prepare_checkpoint_copy(self, network: Any, directory: Path) -> CheckpointCopy | None:
        """Plan the copy of the user's checkpoint, or return None if there is no checkpoint."""
        return CheckpointCopy.plan(self.weights, directory, self._choose_file_stem())

    def format_loading(
        self, network: Any, directory: str, load_state: str, plugins: Plugins
    ) -> str:
        """Return a line of Python that builds `network` and then runs `load_state`."""
        kwargs = {"num_classes": network.get_submodule(find_classifier_path(network)).out_features}
        if self.name in RENORMALISING_NETWORKS:
            kwargs |= {name: getattr(network, name) for name in ("transform_input", "aux_logits")}
            kwargs["init_weights"] = False
        if hasattr(network, "image_size"):  # The releases of a Vision Transformer differ in size.
            kwargs["image_size"] = network.image_size
        create = format_call("torchvision.models.get_model", self.name, **kwargs | self.kwargs)
        return f"import torchvision; network = {create}; {load_state}"

    def _choose_file_stem(self) -> str:
        """Name saved weights after the release that they come from, if there is one."""
        release = next(filter(None, self._find_releases()), None)
        if release:
            return Path(release.url).stem
        return self._file_release.name if self._file_release else "weights"

    @cached_property
    def _file_release(self) -> FileRelease | None:
        """The classifier's release, of either library, whose file `weights` is."""
        return find_file_release(self.weights, self.name)

    def _find_releases(self) -> tuple[Any, Any]:
        """Return the release that `weights` names, and the release whose file it is, or None."""
        releases: Any = get_model_weights(self.name)
        is_default = self.weights == "default"
        release = releases.DEFAULT if is_default else releases.__members__.get(self.weights)
        if self._file_release:
            return release, self._file_release.torchvision_weights
        file_name = Path(self.weights).name
        return release, next((item for item in releases if Path(item.url).name == file_name), None)

    def _create_network_with_weights(
        self, release: WeightsEnum | None, plugins: Plugins
    ) -> tuple[nn.Module, int]:
        """Build the network with a release's, random or a file's weights, and count its classes."""
        releases: Any = get_model_weights(self.name)
        default_count = len((release or releases.DEFAULT).meta["categories"])
        n_classes = self.kwargs.get("num_classes") or default_count
        if release or self.weights == "random":
            return self._create_network(release), n_classes
        state = read_weights(self.weights, plugins)
        state = _drop_stale_auxiliary_heads(state) if self.name in RENORMALISING_NETWORKS else state
        inferred_kwargs = self._infer_inception_kwargs(state)
        if self.name.startswith("vit_") and (file_release := self._find_releases()[1]):
            inferred_kwargs["image_size"] = file_release.meta["min_size"][0]
        if any("aux_classifier." in name for name in state):
            inferred_kwargs["aux_loss"] = True
        network = self._create_network(None, inferred_kwargs)
        try:
            load_matching_weights(network, state, match=self.match, source=self.weights)
        except WeightsMismatchError as error:
            n_classes = error.infer_class_count(n_classes)
            if n_classes is None or "num_classes" in self.kwargs:
                raise
            network = self._create_network(None, inferred_kwargs | {"num_classes": n_classes})
            load_matching_weights(network, state, match=self.match, source=self.weights)
        return network, n_classes

    def _create_network(
        self, release: WeightsEnum | None, inferred_kwargs: Mapping[str, Any] | None = None
    ) -> nn.Module:
        """Call `get_model` with a fixed seed. The user's `kwargs` override `inferred_kwargs`.

        Raises UsageError if the arguments do not fit the network, or if its weights cannot be
        loaded.
        """
        kwargs = {**(inferred_kwargs or {}), **self.kwargs}
        if not release and self.name not in list_models(torchvision.models):
            # Detectors and segmenters would otherwise download a pretrained backbone.
            kwargs.setdefault("weights_backbone", None)
        try:
            lock = hold_process_lock() if release else nullcontext()
            with lock, seed_host_generator(0):
                network: Any = get_model(self.name, weights=release, **kwargs)
        except (TypeError, ValueError) as error:
            raise UsageError(
                f"model.kwargs do not fit {self.name}: {end_sentence(format_one_line(error))} "
                "Correct or remove that argument."
            ) from None
        except (OSError, RuntimeError) as error:
            raise UsageError(
                f"model.name={self.name!r}, model.weights={self.weights}: "
                f"{end_sentence(format_one_line(error))} If the weights cannot be downloaded into "
                "TORCH_HOME, set model.weights=<file>."
            ) from None
        if kwargs.get("transform_input") and "transform_input" not in self.kwargs:
            # No setting records this choice, so the architecture carries it into the fingerprint.
            network.pretrained_cfg = {"architecture": f"{self.name}, transform_input"}
        return network

    def _infer_inception_kwargs(self, state: Mapping[str, Any]) -> dict[str, Any]:
        """Return the arguments of a GoogLeNet or Inception release that a weights file lacks.

        The auxiliary classifiers are built only if the file has their weights. Other networks need
        no such arguments.
        """
        if self.name not in RENORMALISING_NETWORKS:
            return {}
        return {
            "transform_input": self._find_input_transform(),
            "aux_logits": any("aux1." in name or "AuxLogits." in name for name in state),
            "init_weights": False,
        }

    def _find_input_transform(self) -> bool:
        """Return whether the network normalises its input again, or raise UsageError if unknown."""
        if "transform_input" in self.kwargs:
            return self.kwargs["transform_input"]
        recorded = RecordedOptions.read(self.weights, self.name)
        if (transforms_input := recorded.find_typed(["transform_input"], bool)) is not None:
            return transforms_input
        if self._file_release:
            return self._file_release.torchvision_weights is not None
        raise UsageError(
            f"model.weights={self.weights}: The file does not record whether {self.name} "
            "normalises its input a second time. Add +model.kwargs.transform_input=true if your "
            "training built the network with torchvision's pretrained weights, and "
            "+model.kwargs.transform_input=false if it built the network without weights."
        )

    def _wrap_for_task(self, network: nn.Module) -> nn.Module:
        """Wrap a detector or segmenter in its `QuestionNetwork`. A classifier needs no wrapper."""
        if self.name in list_models(torchvision.models.detection):
            return TorchvisionDetector(network)
        if self.name in list_models(torchvision.models.segmentation):
            segmenter = Segmenter(network)
            segmenter.max_trial_side = 256  # These networks read images of any size.
            return segmenter
        return network

    def _build_default_label(self, release: WeightsEnum | None, weights_hash: str) -> str:
        """Name the model. A hash is appended unless the name alone identifies the weights."""
        name = f"{self.name}.{release.name}" if release else self.name
        if (release and not self.kwargs) or self.weights.startswith("package:"):
            return name
        return f"{name}@{weights_hash[:8]}"


def _read_release_preprocessing(
    release: WeightsEnum, module: nn.Module | None = None
) -> dict[str, Any]:
    """Translate the transforms of a release into a timm data config.

    If `module` is a detector, its own transform is read instead. A segmenter's images are squashed
    to a square, and all other images are cropped at the centre.
    """
    if isinstance(module, TorchvisionDetector):
        return read_detector_preprocessing(module.network)
    if not isinstance(module, Segmenter):
        return read_torchvision_preprocessing(release)
    preset: Any = release.transforms()
    (side,) = preset.resize_size
    config = build_resize_config((3, side, side), interpolation=preset.interpolation.value)
    return config | {"mean": tuple(preset.mean), "std": tuple(preset.std)}


def read_detector_preprocessing(network: Any) -> dict[str, Any]:
    """Build the data config for a torchvision detector, which normalises its input itself.

    Detectors accept any image size, but only images of the same size can share a batch.

    It returns a data config that only resizes: to the detector's fixed size if it has one, and
    otherwise to the size that the detector would give a square image.
    """
    transform = network.transform
    side = min(transform.min_size[-1], transform.max_size)
    width, height = transform.fixed_size or (side, side)
    return build_resize_config((3, height, width), interpolation="bilinear")


def _drop_stale_auxiliary_heads(state: Mapping[str, Any]) -> Mapping[str, Any]:
    """Remove the auxiliary classifiers if only `fc` got new classes. Eval mode skips them."""
    auxiliary = {name for name in state if re.search(r"(^|\.)(aux[12]|AuxLogits)\.", name)}
    n_outputs = {len(x) for name, x in state.items() if name.endswith(("fc.bias", "fc2.bias"))}
    return {name: x for name, x in state.items() if name not in auxiliary or len(n_outputs) < 2}
