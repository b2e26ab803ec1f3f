"""Load a network that was saved together with its computation, by torch.export."""

import hashlib
import json
import os
import zipfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch
from torch import nn
from torch.export.passes import move_to_device_pass

from ..core.facts import GIVEN, Source
from ..core.system.error_messages import translate_errors
from ..core.system.foreign_models import explain_trainer_file
from ..core.system.torch_files import detect_torch_file_kind
from ..data.classes.label_sets import parse_literal
from ..errors import MultilineUsageError, UsageError
from .exported import ExportedNetwork
from .loading import prepare_model
from .model import Model
from .own_preprocessing import DEFAULT_PREPROCESSING, remove_imagenet_crop
from .recorded_options import RecordedOptions
from .settings import Device, OutputKind, Plugins, check_model_settings
from .sources import OUTPUT_KEY, UNSTATED_OUTPUT
from .weight_files.checkpoint_entries import iter_sections

PROGRAM_PLUGIN = "torch"
"""The entry of `plugins` that allows a saved program to be loaded."""
SAVED_FILE = Source("recorded", "the model's file")
ULTRALYTICS_PREPROCESSING = {
    "interpolation": "bilinear",
    "mean": [0.0],
    "std": [1.0],
    "crop_pct": 1.0,
    "crop_mode": "center",
}
"""Its classifiers read the central square with values from 0 to 1, which exports do not state."""
MAX_METADATA_BYTES = 1 << 24


@dataclass(frozen=True, kw_only=True)
class GraphFile:
    """The settings and the last step of the loaders whose file holds a whole computation."""

    # The path of the file.
    name: str
    # The model's name in rows and figures. null gives <file name>@<start of the file's hash>.
    label: str | None = None
    # The input_size, mean, std, crop_pct, crop_mode and interpolation of the training. A run asks
    # for each key that the file does not record, unless the key changes no image.
    preprocessing: dict[str, Any] = field(default_factory=dict)
    # The meaning of the logits: softmax (exclusive classes), sigmoid (independent labels) or scalar
    # (one number). null infers it from the outputs and the labels, or else a run asks for it.
    output: OutputKind | None = None

    def __post_init__(self):
        check_model_settings(self.preprocessing, self.output)

    def _prepare(
        self,
        network: nn.Module,
        file_hash: str,
        input_size: tuple[int, ...] | None,
        metadata: Mapping[str, Any],
        device: Device,
        precision: str,
    ) -> Model:
        """Prepare the file's network like any other, with the options that its metadata records."""
        recorded = _interpret_export_metadata(self.name, metadata)
        preprocessing, sources = _complete_preprocessing(self.preprocessing, input_size, recorded)
        model = prepare_model(
            network,
            name=self.label or f"{Path(self.name).stem}@{file_hash[:8]}",
            weights_hash=file_hash,
            preprocessing=preprocessing,
            device=device,
            precision=precision,
            output=self.output,
            class_names=recorded.class_names,
            sources=sources | {OUTPUT_KEY: GIVEN if self.output else UNSTATED_OUTPUT},
        )
        recorded.announce(model)
        return model


@dataclass(frozen=True, kw_only=True)
class SavedProgram(GraphFile):
    """Loads a .pt2 file of `torch.export.save`.

    Such a file can run code when it is opened. It is therefore loaded only if the command line
    names it, or if `plugins` contains torch.
    """

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Load the program, and prepare it like any other network.

        `plugins` must include `PROGRAM_PLUGIN`, because the file can run code.
        """
        if PROGRAM_PLUGIN not in plugins:
            raise UsageError(
                f"model.name={self.name!r}: A saved program can run code when it is opened. If you "
                f"trust the file, allow it with plugins=[{PROGRAM_PLUGIN}]."
            )
        network: Any = self.load_network(device)
        with open(self._path, "rb") as file:
            file_hash = hashlib.file_digest(file, "sha256").hexdigest()
        # The hash covers the computation, so the fingerprint need not depend on the file's path.
        network.pretrained_cfg = {"architecture": "saved program"}
        metadata = _read_program_metadata(self._path)
        return self._prepare(network, file_hash, network.input_size, metadata, device, precision)

    def load_network(self, device: Device = "cpu") -> nn.Module:
        """Open the file, which the caller must trust."""
        prefix = f"model.name={self.name!r}"
        if not os.path.isfile(self._path):
            raise UsageError(f"{prefix}: There is no such file. Give the path of a .pt2 file.")
        if advice := explain_trainer_file(self._path):
            raise MultilineUsageError(f"{prefix}: {advice}")
        if detect_torch_file_kind(self._path) != "export":
            raise UsageError(
                f"{prefix}: The file holds no program of torch.export.save. For a checkpoint, name "
                f"the architecture, as in model=resnet50 model.weights={self.name}."
            )
        with translate_errors(
            f"{prefix}: PyTorch {torch.__version__} cannot load this program",
            "Export the network again with this version, on the CPU.",
        ):
            with open(self._path, "rb") as file:
                program = move_to_device_pass(torch.export.load(file), torch.device(device))
            return ExportedNetwork(program.module())

    @property
    def _path(self) -> str:
        """The path of the file, with a leading `~` expanded."""
        return os.path.expanduser(self.name)


def _complete_preprocessing(
    overrides: dict[str, Any],
    input_size: tuple[int, ...] | None,
    recorded: RecordedOptions,
) -> tuple[dict[str, Any], dict[str, Source]]:
    """Return a saved network's data config and its sources.

    `input_size` is the size (C, H, W) of the graph's input, in which 0 stands for any length.
    """
    stated = (
        recorded.n_channels or 3,
        *(recorded.size or DEFAULT_PREPROCESSING["input_size"])[-2:],
    )
    size = tuple(fixed or side for fixed, side in zip(input_size or stated, stated, strict=True))
    preprocessing = DEFAULT_PREPROCESSING | {"input_size": size}
    n_channels = overrides.get("input_size", preprocessing["input_size"])[0]
    if n_channels != 3:
        for key in ("mean", "std"):
            preprocessing[key] = (round(sum(preprocessing[key]) / 3, 6),) * n_channels
    known = recorded.update_preprocessing({"input_size": size}) | {"input_size": size} | overrides
    sources = dict.fromkeys(recorded.list_sources(size[0]), SAVED_FILE)
    if input_size and all(input_size[1:]):
        sources["input_size"] = SAVED_FILE
    sources |= dict.fromkeys(overrides, GIVEN)
    return remove_imagenet_crop(preprocessing | known, sources)


def _interpret_export_metadata(path: str, metadata: Mapping[str, Any]) -> RecordedOptions:
    """Read the keys of checkpoints and of Ultralytics. Its other tasks raise UsageError."""
    entries = {key: _parse_value(value) for key, value in metadata.items()}
    entries.setdefault("class_names", entries.get("names"))
    if entries.get("author") == "Ultralytics":
        if entries.get("task", "classify") != "classify":
            raise UsageError(
                f"model={path}: This export of Ultralytics has the task {entries['task']}, but "
                "only its classifiers can be read. Give a model of the task classify."
            )
        entries = ULTRALYTICS_PREPROCESSING | {"in_chans": entries.get("channels")} | entries
    return RecordedOptions(list(iter_sections(entries)))


def _read_program_metadata(path: str) -> dict[str, Any]:
    """Return the JSON object in a program's extra file `config.txt`, if there is one."""
    with zipfile.ZipFile(path) as archive, suppress(ValueError):
        for name in archive.namelist():
            if name.endswith("/extra/config.txt"):
                with archive.open(name) as file:
                    content = json.loads(file.read(MAX_METADATA_BYTES))
                return content if isinstance(content, dict) else {}
    return {}


def _parse_value(value: Any) -> Any:
    """Restore a list or dictionary from the text that ONNX stores."""
    with suppress(ValueError):
        return parse_literal(value)
    return value
