"""Fingerprints depend on a component's fixed ID, not on its module path or class name."""

import dataclasses
import json
import pkgutil
from importlib import import_module

import pytest

from pixel_quorum.attribution.methods.vit_attention import TokenHeatMap
from pixel_quorum.attribution.metrics.curve_metric import CurveMetric
from pixel_quorum.core.components import compute_fingerprint, describe_component
from pixel_quorum.core.components.fingerprints import get_component_id
from pixel_quorum.core.components.limits import Component
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking import PixelMasking
from pixel_quorum.inference.masking.blur import Blur
from tests.support.processes import ROOT

PACKAGES = (
    "pixel_quorum.attribution",
    "pixel_quorum.inference",
    "benchmarks.attribution.other_searches",
)
# The fingerprint of each component's default settings. It is null for components with required
# settings, whose presets are pinned in preset_fingerprints.json.
PINNED = json.loads((ROOT / "tests" / "fixtures" / "component_fingerprints.json").read_text())


@pytest.fixture(scope="module")
def classes():
    """All dataclasses of the packages that hold components."""
    result = []
    for name in PACKAGES:
        package = import_module(name)
        for info in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            result += [
                value
                for value in vars(import_module(info.name)).values()
                if isinstance(value, type)
                and dataclasses.is_dataclass(value)
                and value.__module__ == info.name
            ]
    return result


def fingerprint_defaults(component_class):
    try:
        return compute_fingerprint(describe_component(component_class()))
    except TypeError, UsageError:
        return None


def test_every_component_keeps_its_pinned_fingerprint(classes):
    components = [cls for cls in classes if "component_id" in vars(cls)]
    assert {get_component_id(cls): fingerprint_defaults(cls) for cls in components} == PINNED
    assert len(components) == len(PINNED), "Two classes share an ID."


def test_every_component_declares_an_id(classes):
    """These two are only base classes, which no setting names."""
    components = [cls for cls in classes if issubclass(cls, Component | PixelMasking)]
    assert {x for x in components if "component_id" not in vars(x)} == {CurveMetric, TokenHeatMap}


def test_moving_and_renaming_a_class_keeps_its_fingerprint():
    attributes = {"__module__": "pixel_quorum.elsewhere", "component_id": Blur.component_id}
    assert (
        fingerprint_defaults(type("Smooth", (Blur,), attributes))
        == PINNED["pipeline.masking.blur.Blur"]
    )


def test_a_subclass_does_not_inherit_the_id():
    plugin_class = type("OwnBlur", (Blur,), {"__module__": "mypkg.parts"})
    assert describe_component(plugin_class())["class"] == "mypkg.parts.OwnBlur"
