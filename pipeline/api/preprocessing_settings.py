"""Combine the preprocessing of a caller's objects with the caller's `model.preprocessing`."""

from collections.abc import Sequence
from typing import NamedTuple

from torch import nn

from ..core.facts import GIVEN, OWN_TRANSFORM, TRANSFORM_KEY, Source
from ..errors import UsageError
from ..models import ImagePreprocessor
from ..models.loading import unwrap_module
from ..models.own_preprocessing import DEFAULT_PREPROCESSING, remove_imagenet_crop
from ..models.settings import check_model_settings, remove_input_notes
from ..models.sources import FIXED_SIZE, IMAGE_PROCESSOR, describe_release
from ..models.timm import read_preprocessing
from ..models.transformers_utils import is_transformers_model
from .caller_warnings import warn_caller
from .data_configs import DataConfig, are_equal_values, infer_data_config
from .dataset_objects import StoredDataset
from .module_files import Release
from .modules import MODULE_CONFIG, find_default_transform
from .transforms import Transform

SETTING = "model.preprocessing"


class Preprocessing(NamedTuple):
    """How the command must prepare its images.

    Attributes:
        config: The data config that results, with the caller's settings.
        arguments: The arguments that give it if they precede the caller's settings.
        transform: The caller's transform or the module's image processor, if there is one.
        changed_keys: The keys for which a setting overrides the caller's objects.
        sources: Where each key of `config` comes from.
    """

    config: DataConfig
    arguments: list[str]
    transform: Transform | None
    changed_keys: list[str]
    sources: dict[str, Source]


def read_overrides(settings: Sequence[str]) -> DataConfig:
    """Return the keys of the preprocessing that the caller's settings give, in any spelling."""
    from ..runtime.config.composition import compose_group

    assignments = [setting for setting in settings if setting.lstrip("+").startswith(SETTING)]
    if not assignments:
        return {}
    model_settings = compose_group("model", "module", ["model.name=_", *assignments])["model"]
    overrides = remove_input_notes(model_settings)["preprocessing"]
    check_model_settings(overrides)
    for key in ("input_size", "mean", "std"):
        if not isinstance(overrides.get(key, []), list):
            example = list(DEFAULT_PREPROCESSING[key])
            raise UsageError(f"{SETTING}.{key}={overrides[key]}: Give a list, such as {example}.")
    return overrides


def find_unusual_processor(model: object) -> Transform | None:
    """Return the image processor of a module of transformers, if no data config reproduces it."""
    module = unwrap_module(model) if isinstance(model, nn.Module) else None
    if module is None or not is_transformers_model(module):
        return None
    processor = find_default_transform(module, has_pil_images=False)
    return None if processor is None or infer_data_config(processor) else processor


def choose_preprocessing(
    module: nn.Module | None,
    release: Release | None,
    stored: StoredDataset,
    transform: Transform | None,
    settings: Sequence[str],
) -> Preprocessing | None:
    """Start from the data's config, or else the module's, and let each setting change its own key.

    The result is None if neither the model nor the preprocessing comes from a Python object.
    """
    data_config = stored.data_config
    if data_config is not None:
        overrides, own = read_overrides(settings), data_config
        sources = _list_data_sources(stored, data_config)
    elif module is not None:
        overrides = read_overrides(settings)
        own, sources, transform = _read_module_config(module, release, overrides)
    else:
        return None
    changed = [
        key
        for key, value in overrides.items()
        if key not in own or not are_equal_values(value, own[key])
    ]
    passed = own
    if data_config is None and overrides:
        # A key that repeats the loader's default would change the fingerprints of stored rows.
        defaults = DEFAULT_PREPROCESSING
        if release and release.is_equal:
            defaults = read_preprocessing(release.network)
        passed = {key: own[key] for key in own if not are_equal_values(own[key], defaults[key])}
    elif changed:
        replaced = ", ".join(f"{key}={own.get(key)} by {overrides[key]}" for key in changed)
        warn_caller(
            f"{SETTING} replaces {replaced}, so the model may get other inputs than your transform "
            "or data set gives. Remove these settings to use your own inputs."
        )
    arguments = [
        f"{SETTING}.{key}={list(value) if isinstance(value, tuple | list) else value}"
        for key, value in passed.items()
    ]
    sources |= dict.fromkeys(overrides, GIVEN)
    return Preprocessing(own | overrides, arguments, transform, changed, sources)


def _list_data_sources(stored: StoredDataset, config: DataConfig) -> dict[str, Source]:
    """Return the sources of a data config that reproduces the caller's transform or tensors."""
    sources = dict.fromkeys(config, OWN_TRANSFORM)
    if stored.is_transformed:
        sources[TRANSFORM_KEY] = OWN_TRANSFORM
    if stored.palette is not None:
        sources |= dict.fromkeys(("mean", "std"), Source("assumed", "the values of your tensors"))
    return sources


def _read_module_config(
    module: nn.Module, release: Release | None, overrides: DataConfig
) -> tuple[DataConfig, dict[str, Source], Transform | None]:
    """Return the preprocessing that a module states or is assumed to have, and any processor."""
    if hasattr(module, "pretrained_cfg"):
        config = read_preprocessing(module)
        source = describe_release(release.name, has_its_weights=True) if release else MODULE_CONFIG
        return config, dict.fromkeys(config, source), None
    has_normalisation = {"mean", "std"} <= overrides.keys()
    transform = find_default_transform(module, has_pil_images=not has_normalisation)
    if config := transform and infer_data_config(transform):
        source = FIXED_SIZE if isinstance(transform, ImagePreprocessor) else IMAGE_PROCESSOR
        return config, dict.fromkeys(config, source), transform
    if has_normalisation or (overrides and not is_transformers_model(module)):
        config, sources = remove_imagenet_crop(
            DEFAULT_PREPROCESSING | overrides, dict.fromkeys(overrides, GIVEN)
        )
        assumed = {key: value for key, value in config.items() if key not in overrides}
        return DEFAULT_PREPROCESSING | assumed, sources, None
    raise UsageError(
        "model: This module does not specify how its images are preprocessed. Pass "
        "transform=<the function from a PIL image to a tensor that you use for evaluation>."
    )
