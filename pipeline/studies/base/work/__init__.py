"""The computation for one image, and the setup that all studies share."""

from .base import KnownRows, RequestedRows, Row, Work
from .class_matching import (
    ClassMatchOptions,
    match_classes,
    resolve_target,
)
from .fingerprints import (
    SCHEMA_VERSION,
)
from .loading import (
    build_methods,
    load_configured_model,
    match_dataset,
    open_dataset_for_model,
    preprocess_sample,
    read_image,
)
from .provenance import build_provenance

__all__ = [
    "SCHEMA_VERSION",
    "ClassMatchOptions",
    "KnownRows",
    "RequestedRows",
    "Row",
    "Work",
    "build_methods",
    "build_provenance",
    "load_configured_model",
    "match_classes",
    "match_dataset",
    "open_dataset_for_model",
    "preprocess_sample",
    "read_image",
    "resolve_target",
]
