"""Check the GPU code path on a fake GPU, for every masking, method, metric and kind of model.

No host tensor may enter an operation on the device, and the host must never wait for the device. On
a real GPU these faults fail or are slow, but a CPU hides them. `test_gpu` uses a real GPU.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest
import torch

from pipeline.api.presets import build_preset
from pipeline.components import describe_component
from pipeline.engine import Engine, ObjectRows, PerRowProgram, Request
from pipeline.errors import UsageError
from pipeline.evaluation.dry_run import run_dry_run
from pipeline.masking import multigrid
from pipeline.models.timm import TimmModel
from pipeline.players.patch_grid import PatchGrid
from tests.support.fake_gpu import HiddenWaitError, on_gpu
from tests.support.processes import ROOT

NETWORKS = {"test_efficientnet": "zero", "test_vit": "token_drop"}
OTHERS = ("is not a supported plain", "need masking=", "Segment Anything", "computes tokens")
"""Phrases in the errors of methods that do not support a network. Those cases are skipped."""


@cache  # not where tests are collected, which each tester does
def presets(kind: str) -> list[str]:
    """Names of a folder of conf, one of those that ask a device the same."""
    names = sorted(path.stem for path in Path(ROOT, "conf", kind).glob("*.yaml"))
    return list(
        {
            frozenset(asking(describe_component(build_preset(kind, name)))): name for name in names
        }.values()
    )


def asking(part) -> Iterator[str]:
    """Classes and words of a component, but for schedules of the host."""
    if isinstance(part, str) and (".searches." not in part or ".probes." in part):
        yield part
    if isinstance(part, Mapping | list):
        for value in part.values() if isinstance(part, Mapping) else part:
            yield from asking(value)


@pytest.fixture(scope="module", params=NETWORKS)
def card(request):
    """A small network on it."""
    model = TimmModel(name=request.param, weights="random", kwargs={"num_classes": 10}).load()
    with on_gpu(model):
        yield model


def few_steps(method):
    """Every step of an optimisation asks the same of the device."""
    return replace(method, steps=2) if hasattr(method, "steps") else method


def tried(model, *, masking: str, method: str, judge: str = "regions") -> None:
    """One image's first questions. Skips what does not fit the network."""
    try:
        run_dry_run(
            model,
            PatchGrid(grid=2 if method == "shapley_exact" else 5).cut(*model.input_hw),
            maskings={"masking": build_preset("masking", masking)},
            methods={method: few_steps(build_preset("methods", method))},
            judge=build_preset("judge", judge),
            target="prediction",
        )
    except UsageError as error:
        if any(said in str(error) for said in OTHERS):
            pytest.skip(str(error))
        raise


@pytest.mark.thorough
def test_methods(card, subtests) -> None:
    for method in presets("methods"):
        with subtests.test(method):
            tried(card, masking=NETWORKS[card.name.partition("@")[0]], method=method)


@pytest.mark.thorough
@pytest.mark.parametrize("card", ["test_vit"], indirect=True)
def test_maskings(card, monkeypatch, subtests) -> None:
    monkeypatch.setattr(multigrid, "MAX_ITERATIONS", 5)  # every step asks the same of the device
    for masking in presets("masking"):
        with subtests.test(masking):
            tried(card, masking=masking, method="moxi_insertion")


class Planted(PerRowProgram):
    """A program with a fault."""

    def __init__(self, fault):
        self.fault = fault

    def lengths(self, model, rows) -> int:
        return 1

    def launch(self, model, pieces, spent):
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
def test_planted_faults(card, fault, error) -> None:
    """Each is found."""

    def task():
        return (yield Request(Planted(fault), ObjectRows([0])))

    with pytest.raises(error):
        list(Engine(card).run([task()], in_flight=1))
