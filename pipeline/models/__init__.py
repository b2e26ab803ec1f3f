"""Load networks and wrap them in a `Model`: a classifier in eval mode with its preprocessing.

Loaders, which the setting `model` chooses from:
    timm, torchvision, transformers, clip, dual_encoder, own_network, functions, onnx_file.
Steps that the loaders share:
    weight_files, recorded_options, loading, examination, sources, conv_fusion.
Networks that are not classifiers, which `questions` makes look like classifiers:
    tasks.
Access to the inside of a network, for attribution methods:
    feature_maps, tokens, gradients.
"""

from .model import Model
from .preprocessing import (
    PREPROCESSING_KEYS,
    ImagePreprocessor,
    build_resize_config,
)
from .settings import OUTPUT_KINDS, PRECISION_DTYPES, Device, OutputKind, Plugins

__all__ = [
    "OUTPUT_KINDS",
    "PRECISION_DTYPES",
    "PREPROCESSING_KEYS",
    "Device",
    "ImagePreprocessor",
    "Model",
    "OutputKind",
    "Plugins",
    "build_resize_config",
]
