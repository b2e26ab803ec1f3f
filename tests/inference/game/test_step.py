"""The step of a GPU, plain and compiled, gives what a plain loop gives. A CPU stands in here."""

import gc
from dataclasses import dataclass, replace

import pytest
import timm
import torch
from torch import nn

from pixel_quorum.inference.acceleration import (
    get_acceleration,
    pack_weights,
    use_compiled_step,
    use_mixed_precision,
)
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.game import Coalitions, compilation_trial
from pixel_quorum.inference.game.compilation_trial import CompilationError, compile_step
from pixel_quorum.inference.game.pass_sample import PassSample
from pixel_quorum.inference.game.session import ImageSession
from pixel_quorum.inference.game.step import CompiledStep
from pixel_quorum.inference.masking import multigrid, slots
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.linear_imputation import LinearImputation
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models import Model
from pixel_quorum.models.logits_adapter import LogitsOf

SIDE, GRID, TARGET = 64, 4, 3
PREPROCESSING = {"input_size": (3, SIDE, SIDE), "mean": (0.5,) * 3, "std": (0.25,) * 3}
REGIONS_HW = PatchGrid(grid=GRID).cut(SIDE, SIDE)
MASKINGS = [Zero(), Blur(), LinearImputation()]


def build_transformers_vit():
    from transformers import ViTConfig, ViTForImageClassification

    sizes = {"hidden_size": 16, "intermediate_size": 32, "num_attention_heads": 2}
    config = ViTConfig(image_size=SIDE, num_hidden_layers=1, num_labels=10, **sizes)
    return LogitsOf(ViTForImageClassification(config), [lambda output: output.logits])


NETWORKS = {
    "resnet": lambda: timm.create_model("test_resnet", num_classes=10),
    "mobilenet": lambda: timm.create_model("mobilenetv3_small_050", num_classes=10),
    "timm_vit": lambda: timm.create_model("test_vit", img_size=SIDE, depth=1, num_classes=10),
    "transformers_vit": build_transformers_vit,
    "small": lambda: nn.Sequential(nn.Conv2d(3, 4, 16, 16), nn.Flatten(), nn.Linear(64, 10)),
}


def draw_images(n_images):
    noise = torch.randn(n_images, 3, 8, 8, generator=torch.Generator().manual_seed(0))
    return nn.functional.interpolate(noise, SIDE, mode="bicubic")


def build_model(name):
    """Return a random network whose probabilities depend clearly on what is hidden."""
    with torch.random.fork_rng(), torch.no_grad():
        torch.manual_seed(0)
        network = NETWORKS[name]().requires_grad_(False).train()
        for layer in network.modules():
            if isinstance(layer, nn.BatchNorm2d):
                layer.momentum = 1.0
                layer.weight.fill_(1)
        network(draw_images(16))
        head = [layer for layer in network.eval().modules() if isinstance(layer, nn.Linear)][-1]
        head.weight.normal_()
        head.weight /= network(draw_images(16)).std(0).mean()
        head.bias -= network(draw_images(16)).mean(0)
    return Model(module=network, preprocessing=PREPROCESSING, imitates_gpu=True)


def draw_coalitions(n_rows):
    return torch.rand(n_rows, GRID**2, generator=torch.Generator().manual_seed(n_rows)) < 0.5


def evaluate(model, masking, sizes):
    """Return the target's probabilities for some images, each with its own number of rows."""

    def ask(n_rows):
        return (yield Coalitions(draw_coalitions(n_rows)))

    def work_on(index, image_CHW):
        session = ImageSession(model, View(image_CHW, PREPROCESSING), REGIONS_HW, "")
        yield from session.evaluate_full_image(masking, TARGET)
        outputs, _ = yield from session.play(ask(sizes[index]), masking)
        return index, outputs.probability_C

    tasks = [work_on(*pair) for pair in enumerate(draw_images(len(sizes)))]
    results = dict(Engine(model, counts_flops=False).run(tasks, in_flight=len(tasks)))
    return torch.cat([results[index] for index in range(len(sizes))])


def compute_expected(model, masking, sizes):
    """Use a plain loop, or for the imputation the path of a CPU."""
    if isinstance(masking, LinearImputation):
        return evaluate(replace(model, imitates_gpu=False), masking, sizes)
    probabilities = []
    for image_CHW, n_rows in zip(draw_images(len(sizes)), sizes, strict=True):
        for visible_N in draw_coalitions(n_rows):
            x_CHW = torch.where(visible_N[REGIONS_HW], image_CHW, masking.fill(model, image_CHW))
            probabilities.append(model.module(x_CHW[None]).softmax(1)[0, TARGET])
    return torch.stack(probabilities).double()


@pytest.mark.parametrize("masking", MASKINGS, ids=lambda masking: type(masking).__name__)
def test_the_plain_step_equals_a_plain_loop(masking):
    model, sizes = build_model("resnet"), [5, 1, 17, 2, 9, 3]
    expected_C = compute_expected(model, masking, sizes)
    assert expected_C.std() > 0.01
    torch.testing.assert_close(evaluate(model, masking, sizes), expected_C, atol=1e-4, rtol=0)


def test_the_network_sees_only_a_few_batch_sizes():
    model, sizes = build_model("small"), set()
    model.module[0].register_forward_pre_hook(lambda _, inputs: sizes.add(len(inputs[0])))
    for n_rows in range(1, 70):
        evaluate(model, Zero(), [n_rows])
    assert sizes == {1, 2, 3, 4, 6, 8, 12, 16, 24, 32, 48, 64, 96}


def test_slots_are_reused_and_their_memory_ends_with_the_last_image():
    size = torch.Size([1, 2, 2])
    own_slots = slots.open_slots(torch.device("cpu"), torch.float32, size)

    def add(value):
        return own_slots.add(torch.full(size, value), torch.tensor([[[-value]]]), torch.arange(4))

    kept = [add(float(value)) for value in range(9)]
    for _ in range(100):
        add(99.0)
    assert len(own_slots.images_SCHW) < 20
    for value, slot in enumerate(kept):
        assert (own_slots.images_SCHW[slot.index] == value).all()
        assert (own_slots.fills_SCHW[slot.index] == -value).all()
    kept = own_slots = slot = None
    gc.collect()
    assert not len(slots.open_slots(torch.device("cpu"), torch.float32, size).images_SCHW)


def test_a_plugin_that_composes_its_own_images_keeps_doing_so():
    @dataclass(frozen=True)
    class Mirrored(Zero):
        def compose(self, model, parts):
            return super().compose(model, parts).flip(3)

    model = build_model("small")
    on_cpu_C = evaluate(replace(model, imitates_gpu=False), Mirrored(), [5, 2])
    torch.testing.assert_close(evaluate(model, Mirrored(), [5, 2]), on_cpu_C, atol=1e-5, rtol=0)
    assert not torch.allclose(evaluate(model, Zero(), [5, 2]), on_cpu_C, atol=1e-3)


@pytest.mark.parametrize(
    ("name", "masking"), [("resnet", Zero()), ("timm_vit", Zero()), ("timm_vit", TokenDrop())]
)
def test_mixed_precision_converts_no_weight_in_a_batch(name, masking):
    mixed = use_mixed_precision(build_model(name))
    prepared = pack_weights(mixed)
    weight_dtypes = set()

    def record_dtype(layer, _):
        if isinstance(layer, nn.Conv2d | nn.Linear) and torch.is_autocast_enabled("cpu"):
            weight_dtypes.add(layer.weight.dtype)

    expected_C = evaluate(mixed, masking, [4, 4])
    with nn.modules.module.register_module_forward_pre_hook(record_dtype):
        actual_C = evaluate(prepared, masking, [4, 4])
    assert weight_dtypes == {torch.bfloat16}
    torch.testing.assert_close(actual_C, expected_C, atol=0.01, rtol=0)
    assert {weight.dtype for weight in prepared.module.parameters()} == {torch.float32}


def test_a_layer_outside_autocast_keeps_its_weights():
    class Exact(nn.Sequential):
        def forward(self, x):
            with torch.autocast("cpu", enabled=False):
                return super().forward(x.float())

    layers = build_model("small").module
    model = replace(build_model("small"), module=nn.Sequential(Exact(*layers[:2]), layers[2]))
    actual_C = evaluate(pack_weights(use_mixed_precision(model)), Zero(), [4])
    torch.testing.assert_close(actual_C, compute_expected(model, Zero(), [4]), atol=1e-5, rtol=0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "backend"),
    [
        ("small", "inductor"),
        *((name, "eager") for name in NETWORKS if name != "small"),
        *(pytest.param(x, "inductor", marks=pytest.mark.slow) for x in NETWORKS if x != "small"),
    ],
)
def test_one_graph_serves_all_maskings_and_batch_sizes(name, backend, use_backend, monkeypatch):
    monkeypatch.setattr(multigrid, "MIN_FUSED_VALUES", 0)
    graphs = use_backend(backend)
    model = build_model(name)
    evaluate(model, Zero(), [1])  # As in a trial, a plain pass splits the network first.
    compiled = use_compiled_step(model, CompiledStep())
    for masking, n_graphs in zip(MASKINGS, [1, 1, 2], strict=True):
        for sizes in ([23, 1], [5, 1, 17, 2, 9, 3]):
            actual_C = evaluate(compiled, masking, sizes)
            expected_C = compute_expected(model, masking, sizes)
            assert expected_C.std() > 0.005
            torch.testing.assert_close(actual_C, expected_C, atol=1e-4, rtol=0)
        assert graphs.frame_count == n_graphs  # The second graph is the imputation's stencil.


def sample_passes(model):
    views = [View(image_CHW, PREPROCESSING) for image_CHW in draw_images(2)]
    return PassSample(model, views, REGIONS_HW, {Zero(): 1})


def pretend_seconds(monkeypatch, *, compiled, plain):
    seconds = iter([compiled, plain])
    monkeypatch.setattr(compilation_trial, "_get_fastest_seconds", lambda _: next(seconds))


@pytest.mark.parametrize("is_mixed", [False, True])
def test_an_accepted_step_runs_its_graph_and_compiles_no_other(is_mixed, use_backend, monkeypatch):
    calls = []

    def count_calls(graph, inputs):
        return lambda *values: calls.append(None) or graph(*values)

    graphs = use_backend(count_calls)
    pretend_seconds(monkeypatch, compiled=1, plain=2)
    plain = pack_weights(use_mixed_precision(build_model("small"), is_mixed))
    model = compile_step(sample_passes(plain), 8)
    calls.clear()
    torch.testing.assert_close(evaluate(model, Blur(), [20]), evaluate(plain, Blur(), [20]))
    assert len(calls) == 1
    other = use_compiled_step(build_model("resnet"), get_acceleration(model).compiled_step)
    expected_C = compute_expected(other, Zero(), [20])
    torch.testing.assert_close(evaluate(other, Zero(), [20]), expected_C, atol=1e-4, rtol=0)
    assert (graphs.frame_count, len(calls)) == (1, 1)


def test_a_step_that_is_not_faster_is_refused(use_backend, monkeypatch):
    use_backend("eager")
    pretend_seconds(monkeypatch, compiled=2, plain=2)
    with pytest.raises(CompilationError, match="not faster"):
        compile_step(sample_passes(build_model("small")), 8)


def test_a_step_with_wrong_results_is_refused(use_backend):
    use_backend(lambda graph, inputs: lambda *values: [1.01 * x for x in graph(*values)])
    with pytest.raises(CompilationError, match=r"changes the outputs by 0\.01 "):
        compile_step(sample_passes(build_model("small")), 8)


def test_a_network_with_hooks_is_not_compiled():
    model = build_model("small")
    model.module[0].register_forward_hook(lambda *_: None)
    with pytest.raises(CompilationError, match="hooks"):
        compile_step(sample_passes(model), 8)
