"""Interpret what a checkpoint records about its training: preprocessing, classes and network.

A user's settings override the recorded options, which override the defaults of the architecture.
"""

import logging
import os
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, Self

from timm.data import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD

from ..core.facts import Source
from ..core.system.command_caches import cache_for_command
from ..core.system.training_files import ARCHITECTURE_KEYS, read_options_beside, remove_hub_prefix
from ..data.classes.label_sets import parse_literal
from ..errors import UsageError
from .image_processors import compute_crop_pct
from .model import Model
from .preprocessing import NO_ANTIALIAS
from .settings import advise_on_keys
from .sources import CHECKPOINT, Sources
from .transformers_utils import drop_placeholder_names
from .weight_files.checkpoint_entries import (
    BUFFERS_KEY,
    Unreadable,
    is_readable,
    iter_sections,
    read_checkpoint_entries,
)
from .weight_files.weights import split_source

logger = logging.getLogger(__name__)

CROP_KEYS = ("val_crop_size", "crop_size")
IMAGE_SIZE_KEYS = ("input_size", "img_size", "image_size", "imgsz")
"""Beside a smaller crop, these keys give the size to which an image is resized first."""
SIZE_KEYS = (*CROP_KEYS, *IMAGE_SIZE_KEYS)
RESIZE_KEYS = ("val_resize_size", "resize_size")
CHANNEL_KEYS = ("in_chans", "in_channels", "num_channels")
NORMALISATION_PREFIXES = ("", "image_", "img_", "norm_", "normalize_")
CLASS_INDEX_KEYS = ("class_to_idx", "idx_to_class", "id2label", "label2id", "label_to_idx")
CLASS_LIST_KEYS = ("class_names", "classes", "label_names")
INTERPOLATIONS = ("nearest", "bilinear", "bicubic", "box", "hamming", "lanczos", NO_ANTIALIAS)
CROP_MODES = ("center", "squash", "border")
SCRIPT_ARGUMENTS = {
    "timm": {"model", "train_interpolation", "hflip", "reprob"},
    "torchvision": {"model", "val_resize_size", "val_crop_size", "interpolation"},
}
"""These identify a library's training script, which has exclusive classes."""
HEAD_KEYS = ("output_size", "hidden_layers", "hidden_units")
MIN_FEATURES = 512
"""Beside one of `HEAD_KEYS`, an `input_size` from this number on counts a head's features."""
DOUBTFUL_SIDES = range(641, 2049)
"""Any other `input_size` in this range can be either. A larger one counts features."""
MAX_UNIT_STD = 2
"""A larger standard deviation refers to pixel values from 0 to 255."""
TRAINING_ARGUMENT = re.compile(
    r"(^|_)(lr|learning|decay|momentum|batch_size|epochs?|warmup|optimizer|scheduler|smoothing|seed"
    r"|pretrained|checkpoint|dir|device|dtype|freeze|drop)(_|$)"
)
"""Matches the names of arguments that do not affect a network once its weights are loaded."""
TRAINING_OBJECT = re.compile(
    r"loss|criteri|metric|weight|transform|augment|optim|sched|logger|callback|path|root|names"
)
"""Matches the names of further arguments that are objects which only the training uses."""


@dataclass(frozen=True)
class RecordedOptions:
    """The options of one checkpoint.

    An earlier section overrides a later one. `files` lists the sources besides the checkpoint.
    `unread` collects the entries that were looked for and not understood, by the option's name.
    """

    sections: list[dict[str, Any]] = field(default_factory=list)
    files: list[Path] = field(default_factory=list)
    unread: dict[str, str] = field(default_factory=dict)

    @classmethod
    def read(
        cls, source: str | None, architecture: str | None = None, *, applies_buffers: bool = False
    ) -> Self:
        """Read the options of `model.weights`. There are none unless that setting is a file.

        `architecture` is given for a library's network. A file beside the checkpoint is skipped if
        it describes another one. A wrapper may have normalised the input in training. Its mean and
        std become the preprocessing of such a network, and of any other with `applies_buffers`.
        """
        path = Path(split_source(source or "")[0])
        if not path.is_file():
            return cls()
        entries = read_checkpoint_entries(str(path))
        buffers = entries.pop(BUFFERS_KEY, None)
        options = cls(
            [
                *([buffers] if buffers and (architecture or applies_buffers) else []),
                *iter_sections(entries),
            ]
        )
        # A later training may have overwritten the files beside the checkpoint.
        if not entries.keys() & {"args", "hyper_parameters"}:
            for file, values in read_options_beside(path).items():
                beside = cls(list(iter_sections(values)))
                if not architecture or beside.name.partition(".")[0] in ("", architecture):
                    options.sections.extend(beside.sections)
                    options.files.append(file)
        options._add_class_map(path.parent)
        return options

    @property
    def name(self) -> str:
        """The architecture, with the tag of its release if that is recorded, or an empty string."""
        return remove_hub_prefix(self.find_typed(ARCHITECTURE_KEYS, str) or "")

    @property
    def size(self) -> tuple[int, ...]:
        """The input size as (H, W) or (C, H, W). It is empty if it is not recorded."""
        keys = SIZE_KEYS
        side = self.find_typed(["input_size"], int) or 0
        has_head = self.find_typed(HEAD_KEYS, object) is not None
        if side >= (MIN_FEATURES if has_head else DOUBTFUL_SIDES.start):
            keys = [key for key in keys if key != "input_size"]
        size = self.find("input_size", keys, _parse_size)
        if not size and not has_head and side in DOUBTFUL_SIDES:
            self.unread["input_size"] = f"input_size={side}, which may be a number of features"
        return size or ()

    @property
    def n_channels(self) -> int | None:
        """The number of image channels."""
        return self.size[0] if len(self.size) == 3 else self.find_typed(CHANNEL_KEYS, int)

    @property
    def class_names(self) -> list[str]:
        """The names by class index. Their number is not compared with the outputs here."""
        names = self.find("classes", (*CLASS_INDEX_KEYS, *CLASS_LIST_KEYS), _parse_class_names)
        # This key often holds the labels of images instead.
        return names or self.find("", ["labels"], _parse_class_names) or []

    def find_typed(self, keys: Sequence[str], kind: Any) -> Any:
        """Return the first value of a type that is recorded under one of the keys, or None."""
        values = (section[key] for section in self.sections for key in keys if key in section)
        return next((value for value in values if isinstance(value, kind)), None)

    def find(self, option: str, keys: Sequence[str], parse: Callable[[Any], Any]) -> Any:
        """Return the first value that `parse` turns into a non-empty result, or None.

        `parse` returns None for a value that it does not understand. The option is then `unread`,
        unless another entry gives it.
        """
        unread_keys = []
        for section in self.sections:
            for key in filter(section.__contains__, keys):
                if parsed := parse(_parse_text(section[key])):
                    return parsed
                if parsed is None:
                    unread_keys.append(key)
        if unread_keys:
            self.unread[option] = f"{unread_keys[0]} in a form that cannot be used"
        return None

    def select_arguments(
        self, keys: Sequence[str], accepts: Callable[[str], bool], defaults: Mapping[str, Any]
    ) -> dict:
        """Return the accepted entries of the recorded keyword arguments under one of the keys.

        Raises:
            UsageError: If an entry is an object that may affect the predictions.
        """
        arguments = {}
        for name, value in (self.find_typed(keys, dict) or {}).items():
            if accepts(name) and is_readable(value):
                arguments[name] = value
            elif accepts(name) and not (
                TRAINING_OBJECT.search(name) or _is_same_class(value, defaults.get(name))
            ):
                raise UsageError(
                    f"model.weights: The checkpoint records the network's argument {name} as an "
                    "object, which cannot be restored without running its code. Give "
                    f"+model.kwargs.{name}=<value>, or build the network in a function of your "
                    "own, and give that function with model=module model.name=<module>.<function>."
                )
        return arguments

    def update_preprocessing(self, defaults: Mapping[str, Any]) -> dict[str, Any]:
        """Return a data config with the recorded values in place of the defaults."""
        recorded = self._read_preprocessing(defaults["input_size"][0])
        # An equal default is kept, because 1 and 1.0 have different fingerprints.
        changed = {key: value for key, value in recorded.items() if value != defaults.get(key)}
        return {**defaults, **changed}

    def list_sources(self, n_channels: int) -> Sources:
        """Return the source of each recorded key of a data config."""
        return dict.fromkeys(self._read_preprocessing(n_channels), CHECKPOINT)

    def vouch_for(self, release: Source, library: str) -> Source:
        """Return the source of a release's values, which the library's script uses by default."""
        has_used_script = any(SCRIPT_ARGUMENTS[library] <= x.keys() for x in self.sections)
        if release.kind == "assumed" and has_used_script:
            return Source("recorded", f"the defaults of {library}'s training script")
        return release

    def announce(self, model: Model) -> None:
        """Name the recorded options that the settings override.

        Raises:
            UsageError: If the model's preprocessing has a guess in place of a recorded value.
        """
        used = {
            key: tuple(value) if isinstance(value, list) else value
            for key, value in model.preprocessing.items()
        }
        recorded = self._read_preprocessing(used["input_size"][0])
        self._refuse_guesses(model)
        overridden = {key: value for key, value in recorded.items() if used[key] != value}
        if overridden:
            options = format_options(overridden)
            log_once(logging.INFO, f"The settings override these recorded options: {options}.")

    def _refuse_guesses(self, model: Model) -> None:
        """Ask for each unread key of the preprocessing that the settings do not give."""
        sources = model.sources
        keys = [key for key in self.unread if key in sources and sources[key].kind != "given"]
        if keys:
            raise UsageError(
                f"The checkpoint records {' and '.join(self.unread[key] for key in keys)}. To "
                f"state how the network was trained, {advise_on_keys(keys)}."
            )
        if not model.class_names and "classes" in self.unread:
            model.unread_classes.append(self.unread["classes"])

    def _read_preprocessing(self, n_channels: int) -> dict[str, Any]:
        """Return the recorded part of a data config."""
        config = {
            "input_size": self.size and (n_channels, *self.size[-2:]),
            "crop_pct": self.find("crop_pct", ("crop_pct", "eval_crop_ratio"), _parse_ratio),
        }
        for key, choices in (("interpolation", INTERPOLATIONS), ("crop_mode", CROP_MODES)):
            config[key] = self.find(key, [key], partial(_parse_choice, choices))
        if self.size and not config["crop_pct"]:
            resize = self.find("crop_pct", RESIZE_KEYS, _parse_size)
            if not resize and self.find("", CROP_KEYS, _parse_size):
                whole = self.find("crop_pct", IMAGE_SIZE_KEYS, _parse_size)
                resize = whole if whole and whole[-1] > self.size[-1] else None
            config["crop_pct"] = resize and compute_crop_pct(self.size[-1], resize[-1])
        parse_channels = partial(_parse_channel_values, n_channels)
        mean, std = (self._find_channel_values(key, n_channels) for key in ("mean", "std"))
        # The scripts of BEiT and ConvNeXt choose between two normalisations with this flag.
        is_imagenet = self.find_typed(["imagenet_default_mean_and_std"], bool)
        if is_imagenet is not None:
            mean = mean or parse_channels(IMAGENET_DEFAULT_MEAN if is_imagenet else [0.5])
            std = std or parse_channels(IMAGENET_DEFAULT_STD if is_imagenet else [0.5])
        white = 255 if (std and max(std) > MAX_UNIT_STD) or (mean and max(mean) > 1) else 1
        for key, values in (("mean", mean), ("std", std)):
            config[key] = values and tuple(value / white for value in values)
        return {key: value for key, value in config.items() if value}

    def _find_channel_values(self, key: str, n_channels: int) -> tuple[float, ...] | None:
        """Return the mean or the std. A bare number under the bare key may be a metric instead."""
        parse = partial(_parse_channel_values, n_channels)
        if values := self.find(key, [prefix + key for prefix in NORMALISATION_PREFIXES], parse):
            return values
        prefixed = [prefix + key for prefix in NORMALISATION_PREFIXES if prefix]
        if (number := self.find_typed(prefixed, int | float)) is not None:
            return parse([number])
        if any(
            _is_list_of([section.get("mean"), section.get("std")], int, float)
            for section in self.sections
        ):
            self.unread[key] = f"{key} as one number, which may be a metric"
        return None

    def _add_class_map(self, directory: Path) -> None:
        """Add the names of the text file that timm's `--class-map` refers to."""
        location = self.find_typed(["class_map"], str)
        if not location or self.class_names:
            return
        data_directory = self.find_typed(["data_dir"], str) or ""
        candidates = (
            directory / Path(location).name,
            Path(location),
            Path(data_directory, location),
        )
        for file in candidates:
            if file.suffix.lower() == ".txt" and os.path.isfile(file):
                lines = file.read_text("utf-8-sig", errors="replace").rstrip().splitlines()
                self.sections.append({"classes": [line.strip() for line in lines]})
                self.files.append(file)
                return
        self.unread["classes"] = f"class_map={location}, but there is no such text file"


def format_options(options: Mapping[str, Any]) -> str:
    """List options as `name=value`."""
    return ", ".join(f"{name}={value}" for name, value in options.items())


def mark_architecture(module: Any, name: str, kwargs: Mapping[str, Any]) -> None:
    """Add recorded arguments to the architecture, since no setting takes them into fingerprints."""
    if kwargs:
        architecture = f"{name}, {format_options(dict(sorted(kwargs.items())))}"
        module.pretrained_cfg = getattr(module, "pretrained_cfg", {}) | {
            "architecture": architecture
        }


@cache_for_command
def log_once(level: int, message: str) -> None:
    """Log a message once, although a command may load its model several times."""
    logger.log(level, message)


def _is_same_class(recorded: Any, default: Any) -> bool:
    """Return whether a recorded value is the class or function that an argument has by default."""
    name = f"{getattr(default, '__module__', '')}.{getattr(default, '__qualname__', '')}"
    return recorded == Unreadable(name)


def _parse_text(value: Any) -> Any:
    """Restore numbers that a command line has left as a text, such as `0.5,0.5,0.5`."""
    if isinstance(value, str):
        with suppress(ValueError):
            return parse_literal(value) or 0
    return value


def _is_list_of(value: Any, *types: type) -> bool:
    """Return whether a value is a list or tuple whose items have exactly these types."""
    return isinstance(value, list | tuple) and all(type(item) in types for item in value)


def _parse_size(value: Any) -> tuple[int, ...] | None:
    """Read a side, (H, W), (C, H, W) or (H, W, C) as (H, W) or (C, H, W)."""
    if isinstance(value, dict):  # These are the keys of an image processor.
        value = [value.get("height"), value.get("width")]
    sides = [value] if isinstance(value, int | float) else value
    if not _is_list_of(sides, int, float, bool) or not 1 <= len(sides) <= 3:
        return None
    if min(sides) <= 1 and len(sides) == 1:  # Scripts use 0 and -1 for an option that is not set.
        return ()
    if any(side < 1 or side % 1 for side in sides):
        return None
    sides = list(map(int, sides))
    if len(sides) == 3 and sides[2] in (1, 3) and sides[0] > sides[2]:
        return (sides[2], *sides[:2])
    return tuple(sides * 2 if len(sides) == 1 else sides)


def _parse_ratio(value: Any) -> float | None:
    """Return a positive number unchanged, and any other number as 0, which means not set."""
    return max(value, 0) if type(value) in (int, float) else None


def _parse_choice(choices: Sequence[str], value: Any) -> str | None:
    """Read one of several words in any case. A random choice concerns only the training."""
    word = str(value).lower()
    return word if word in choices else "" if word == "random" else None


def _parse_channel_values(n_channels: int, value: Any) -> tuple[float, ...] | None:
    """Read a list with one value, or with one per channel. A bare number gives no values."""
    if isinstance(value, int | float):
        return ()
    if not _is_list_of(value, int, float):
        return None
    if len(value) in (1, n_channels):
        return tuple(value) * (n_channels // len(value))
    if len(set(value)) == 1:
        return (value[0],) * n_channels
    # timm keeps its release's three values in the configuration of a network with other channels.
    return () if tuple(value) in (IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD) else None


def _parse_class_names(value: Any) -> list[str] | None:
    """Read a list of names, or a mapping between names and indices in either direction."""
    if isinstance(value, int | str) or _is_list_of(value, int, float):
        return []  # It is a count, a path or labels.
    if isinstance(value, dict):
        if _is_list_of(list(value.values()), int) and list(value) == list(value.values()):
            return []
        if _is_list_of(list(value.values()), int) and _is_list_of(list(value), str):
            name_by_index = {str(index): name for name, index in value.items()}
        else:
            name_by_index = {str(index): name for index, name in value.items()}
        value = [name_by_index.get(str(index)) for index in range(len(value))]
    return drop_placeholder_names(value) if _is_list_of(value, str) else None
