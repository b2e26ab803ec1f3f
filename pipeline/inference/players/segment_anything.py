"""Use the masks of Segment Anything (Kirillov et al., ICCV 2023) as players.

The masks are made disjoint as in SMDL-Attribution.
"""

import os
import threading
from dataclasses import dataclass
from functools import cache
from pathlib import PurePath
from typing import Any, ClassVar, Literal

import numpy as np
import torch
from torch import Tensor
from torchvision.transforms.functional import to_pil_image

from ...core.components import format_with_changed_settings
from ...core.components.limits import Component, at_least, setting
from ...core.system.command_caches import cache_for_command
from ...core.system.devices import choose_device
from ...core.system.error_messages import format_one_line
from ...errors import UsageError
from ...models.downloads import describe_hub_error
from ...models.transformers_utils import load_pretrained, use_transformers
from ...models.weight_files.legacy_format import load_tensors
from .regions import build_placeholder_regions, convert_masks_to_regions
from .view import View

POINTS_PER_BATCH = {"cuda": 64, "cpu": 2}
"""Each point has three masks of 1,024 x 1,024 values, so a CPU worker takes few at once."""

_generator_lock = threading.Lock()
"""A mask generator stores the image that it works on, so only one thread may use it at a time."""


@dataclass(frozen=True, kw_only=True)
class SegmentAnything(Component, place="players"):
    """Players that are the masks for a grid of prompt points, plus one for all other pixels.

    The model's input is segmented, whereas SMDL-Attribution segments the file at its own
    resolution. The network is loaded once per process, on the GPU if there is one. Its forward
    passes are not counted, and the result rows store its regions. The network's name or path is
    part of a row's fingerprint.
    """

    component_id: ClassVar[str] = "pipeline.players.segment_anything.SegmentAnything"

    # A hub name or a directory of transformers. SMDL's authors use the size of
    # facebook/sam-vit-huge.
    name: str = setting("facebook/sam-vit-base", later=True)
    # Meta's .pth file, such as /models/sam_vit_h_4b8939.pth, to load instead of the name. It needs
    # the extra segment-anything.
    checkpoint: str | None = None
    # The checkpoint's architecture: vit_h | vit_l | vit_b
    network: Literal["vit_h", "vit_l", "vit_b"] = "vit_h"
    stability_score_thresh: float = 0.8  # Masks with a lower stability score are dropped.
    # The prompt points along each side. Fewer points are faster, but miss small objects.
    points_per_side: int = setting(32, at_least(1), later=True)

    kept: ClassVar[bool] = True

    def __post_init__(self):
        """Validate the settings, and raise UsageError if one of them would be ignored."""
        super().__post_init__()
        if self.checkpoint is not None and self.name != SegmentAnything.name:
            raise UsageError(
                f"players.name={self.name}: players.checkpoint also chooses the weights. Set only "
                "one of the two."
            )
        if self.checkpoint is None and self.network != SegmentAnything.network:
            raise UsageError(
                f"players.network={self.network}: This setting describes players.checkpoint, which "
                "is not set. Set it, or choose a network as in players.name=facebook/sam-vit-large."
            )

    def __str__(self) -> str:
        name = PurePath(self.name).name if self.checkpoint is None else f"sam_{self.network}"
        return format_with_changed_settings(self, name, omit=("name", "checkpoint", "network"))

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Return the segment of each pixel, (H, W), on the CPU.

        For a blank view, no weights are loaded, and the result is a placeholder grid.

        Raises:
            UsageError: If the package or the weights are missing, or the weights do not fit.
        """
        if view.blank:
            self._check_network_exists()
            return build_placeholder_regions(view)
        with _generator_lock:
            masks_MHW = np.array(self._generate_masks(np.ascontiguousarray(view.pixels_HWC)), bool)
        # Reshaping gives the array its three axes even if there is no mask.
        return convert_masks_to_regions(masks_MHW.reshape(-1, *view.image_CHW.shape[-2:]))

    def _check_network_exists(self) -> None:
        """Raise UsageError for a wrong name or path, or for a missing package."""
        if self.checkpoint is None:
            _check_name(self.name)
        else:
            _import_segment_anything()
            if not os.path.isfile(self.checkpoint):
                raise UsageError(
                    f"players.checkpoint={self.checkpoint}: There is no such file. Download "
                    f"Segment Anything's {self.network} weights and give the path of the .pth file."
                )

    def _generate_masks(self, pixels_HWC: np.ndarray) -> list[np.ndarray]:
        """Return the masks (H, W), which may overlap."""
        self._check_network_exists()
        if self.checkpoint is not None:
            segments = _load_generator(self).generate(pixels_HWC)
            return [segment["segmentation"] for segment in segments]
        result = _load_pipeline(self.name)(
            to_pil_image(pixels_HWC),
            points_per_crop=self.points_per_side,
            points_per_batch=POINTS_PER_BATCH[_choose_generator_device()],
            stability_score_thresh=self.stability_score_thresh,
        )
        return [np.asarray(mask_HW) for mask_HW in result["masks"]]


def _choose_generator_device() -> str:
    """Return `cuda` or `cpu`, because other devices may lack float64 for the prompt points."""
    return "cuda" if choose_device() == "cuda" else "cpu"


def _load_named(class_name: str, name: str, **options: Any) -> Any:
    """Load one part of a named network with a class of transformers, or raise UsageError."""
    with use_transformers(name, "players.name") as transformers:
        try:
            library_class = getattr(transformers, class_name)
            return load_pretrained(library_class, name, trust_remote_code=False, **options)
        except Exception as error:  # The type depends on the file that is missing or damaged.
            advice = describe_hub_error(error, name, "players.name=<directory>") or (
                f"The network cannot be loaded ({format_one_line(error)}). Give a name such as "
                f"{SegmentAnything.name}, or set players.checkpoint for a .pth file."
            )
            raise UsageError(f"players.name={name}: {advice}") from None


@cache
def _check_name(name: str) -> None:
    """Raise UsageError unless the named configuration is that of Segment Anything."""
    model_type = _load_named("AutoConfig", name).model_type
    if model_type != "sam":
        raise UsageError(
            f"players.name={name}: The model has the type {model_type}, not sam. Give a name such "
            f"as {SegmentAnything.name}."
        )


@cache_for_command
def _load_pipeline(name: str) -> Any:
    """Return the mask generator of transformers, which all threads share."""
    network, loading_info = _load_named(
        "SamModel", name, use_safetensors=True, dtype=torch.float32, output_loading_info=True
    )
    if missing := sorted(loading_info["missing_keys"]):
        raise UsageError(
            f"players.name={name}: The weights lack {missing[0]}. Give a complete model, such as "
            f"{SegmentAnything.name}."
        )
    with use_transformers(name, "players.name") as transformers:
        return transformers.MaskGenerationPipeline(
            model=network,
            image_processor=_load_named("AutoImageProcessor", name),
            device=_choose_generator_device(),
        )


@cache_for_command
def _load_generator(players: SegmentAnything) -> Any:
    """Load the checkpoint, and return Meta's mask generator for it.

    The generator is on the CUDA device if this process has one. It is cached and shared by all
    threads.

    Raises:
        UsageError: If the weights do not fit the network.
    """
    sam = _import_segment_anything()
    assert players.checkpoint is not None
    network = sam.sam_model_registry[players.network]()
    try:
        with open(players.checkpoint, "rb") as file:
            network.load_state_dict(load_tensors(file))
    except Exception as error:  # The file may be no checkpoint at all, or that of another network.
        raise UsageError(
            f"players.checkpoint={players.checkpoint}: The file holds no weights of "
            f"{players.network}, or cannot be read ({format_one_line(error)}). Set players.network "
            "to the network of this checkpoint (vit_h, vit_l or vit_b), or give another file."
        ) from None
    return sam.SamAutomaticMaskGenerator(
        network.to(_choose_generator_device()),
        points_per_side=players.points_per_side,
        stability_score_thresh=players.stability_score_thresh,
    )


def _import_segment_anything() -> Any:
    """Return the optional package `segment_anything`, or raise UsageError if it is missing."""
    try:
        import segment_anything  # type: ignore[import-not-found]
    except ImportError as error:
        raise UsageError(
            f"players: Segment Anything is not installed or cannot be imported ({error}). Run "
            "`pip install 'pixel-quorum[segment-anything]'`."
        ) from None
    return segment_anything
