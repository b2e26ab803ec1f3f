"""Components are the objects that settings choose: methods, maskings, players, metrics and models.

This package builds them from settings, validates their fields, and derives their names and
fingerprints.
"""

from .building import (
    build_component,
    build_from_settings,
    check_plugins,
    check_targets,
    find_unknown_argument,
    get_argument_types,
)
from .fingerprints import compute_fingerprint, describe_component, get_class_path
from .names import format_with_changed_settings, get_component_name
from .suggestions import find_similar_names, suggest_names

__all__ = [
    "build_component",
    "build_from_settings",
    "check_plugins",
    "check_targets",
    "compute_fingerprint",
    "describe_component",
    "find_similar_names",
    "find_unknown_argument",
    "format_with_changed_settings",
    "get_argument_types",
    "get_class_path",
    "get_component_name",
    "suggest_names",
]
