"""Check the GPU code path on a fake GPU, for every masking, method, metric and kind of model.

No host tensor may enter an operation on the device, and the host must never wait for the device. On
a real GPU these faults fail or are slow, but a CPU hides them. `test_gpu` uses a real GPU.
"""

from collections.abc import Iterator, Mapping
from contextlib import nullcontext
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest
import torch

from pixel_quorum.api.presets import build_preset
from pixel_quorum.attribution.methods import captum
from pixel_quorum.core.components import describe_component
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine, ObjectRows, PerRowProgram, Request
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models.rule_trials import check_conservation, trace_projections
from pixel_quorum.models.timm import TimmModel
from tests.support.fake_gpu import HiddenWaitError, use_fake_gpu
from tests.support.one_image import try_components
from tests.support.processes import ROOT

NETWORKS = {"test_efficientnet": "zero", "test_vit": "token_drop"}
UNSUPPORTED_PHRASES = (
    "is not a supported plain",
    "need masking=",
    "Segment Anything",
    "computes tokens",
)
"""Phrases in the errors of methods that do not support a network. Those cases are skipped."""


@cache  # This runs inside the tests, because every pytest worker repeats the collection.
def list_distinct_presets(kind: str) -> list[str]:
    """List the presets of a group, with only one of those that use the device in the same way."""
    names = sorted(path.stem for path in Path(ROOT, "conf", kind).glob("*.yaml"))
    return list(
        {
            frozenset(iter_device_settings(describe_component(build_preset(kind, name)))): name
            for name in names
            if name != "controls"  # It only lists other presets.
        }.values()
    )


def iter_device_settings(part) -> Iterator[str]:
    """Yield a component's classes and text settings, except for searches that run on the host."""
    if isinstance(part, str) and (".searches." not in part or ".probes." in part):
        yield part
    if isinstance(part, Mapping | list):
        for value in part.values() if isinstance(part, Mapping) else part:
            yield from iter_device_settings(value)


@pytest.fixture(scope="module", params=NETWORKS)
def gpu_model(request):
    """A small network on the fake GPU."""
    model = TimmModel(name=request.param, weights="random", kwargs={"num_classes": 10}).load()
    # These trials need values, and run once for a model. test_computing_gpu.py has them on a GPU.
    for rules in ("lrp", "libragrad"):
        check_conservation(model, rules, rules)
    trace_projections(model)
    assert model.cam_layers.paths
    with use_fake_gpu(model):
        yield model


def limit_steps(method):
    """Shorten an optimisation, because all its steps use the device in the same way."""
    return replace(method, steps=2) if hasattr(method, "steps") else method


def dry_run_or_skip(model, *, masking: str, method: str, judge: str = "regions") -> None:
    """Make the first requests for one image, or skip if the network is not supported."""
    try:
        try_components(
            model,
            PatchGrid(grid=2 if method == "shapley_exact" else 5).cut(*model.input_hw),
            masking=build_preset("masking", masking),
            methods={method: limit_steps(build_preset("methods", method))},
            metric=build_preset("metrics", judge),
            target="prediction",
        )
    except UsageError as error:
        if any(phrase in str(error) for phrase in UNSUPPORTED_PHRASES):
            pytest.skip(str(error))
        raise


@pytest.mark.slow
def test_methods_neither_wait_for_gpu_nor_mix_devices(gpu_model, monkeypatch, subtests) -> None:
    # The fake GPU has no random generator of its own.
    monkeypatch.setattr(captum, "seed_global_generators", lambda *_: nullcontext())
    for method in list_distinct_presets("methods"):
        if method == "heatmaps":  # It reads files, and does not use the model.
            continue
        with subtests.test(method):
            dry_run_or_skip(
                gpu_model, masking=NETWORKS[gpu_model.name.partition("@")[0]], method=method
            )


@pytest.mark.slow
@pytest.mark.parametrize("gpu_model", ["test_vit"], indirect=True)
def test_no_masking_mixes_devices_and_only_the_imputation_waits(gpu_model, subtests) -> None:
    for masking in list_distinct_presets("masking"):
        # The imputation asks the device which images need more iterations.
        waits = pytest.raises(UsageError, match="nonzero: a value of the device")
        with subtests.test(masking), waits if "imputation" in masking else nullcontext():
            dry_run_or_skip(gpu_model, masking=masking, method="moxi_insertion")


class FaultyProgram(PerRowProgram):
    """A program with a fault."""

    def __init__(self, fault):
        self.fault = fault

    def lengths(self, model, rows) -> int:
        return 1

    def launch(self, model, pieces, count_forwards):
        x_BCHW = torch.zeros(2, 3, *model.input_hw, device=model.device)
        return [self.fault(model.module(x_BCHW))]


@pytest.mark.parametrize(
    ("fault", "error"),
    [
        (lambda logits_BK: logits_BK.max().item(), HiddenWaitError),
        (lambda logits_BK: logits_BK.cpu(), HiddenWaitError),
        (lambda logits_BK: logits_BK[:, [0, 3]], HiddenWaitError),
        (lambda logits_BK: bool(logits_BK.max() > 0), HiddenWaitError),
        (lambda logits_BK: logits_BK + torch.ones(10), RuntimeError),
    ],
    ids=["item", "cpu", "index", "bool", "host tensor"],
)
def test_fake_gpu_detects_waits_and_host_tensors(gpu_model, fault, error) -> None:

    def task():
        return (yield Request(FaultyProgram(fault), ObjectRows([0])))

    with pytest.raises(error):
        list(Engine(gpu_model).run([task()], in_flight=1))
