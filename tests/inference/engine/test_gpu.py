"""Tests on a real GPU: run `pytest -m gpu`."""

import pytest
import torch

from pixel_quorum.attribution.methods.undesirable import Undesirable, optimise_masks
from pixel_quorum.attribution.methods.undesirable_loss import MaskLoss
from pixel_quorum.audits.fast_copies import FastCopy
from pixel_quorum.core.system.torch_state import set_float32_precision
from pixel_quorum.inference.acceleration import pack_weights, use_mixed_precision
from pixel_quorum.inference.engine import Engine, ObjectRows
from pixel_quorum.inference.game.compilation_trial import compile_step
from pixel_quorum.inference.game.pass_sample import PassSample
from pixel_quorum.inference.game.program import CoalitionProgram, CoalitionRows, ReadoutSpec
from pixel_quorum.inference.game.session import ImageSession
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.linear_imputation import LinearImputation
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.studies.undesirable.programs import MaskedImage, MaskedLogits
from tests.support.games import build_moxi, compute_masked_logits, prepare_masking

pytestmark = [
    pytest.mark.gpu,
    pytest.mark.skipif(not torch.cuda.is_available(), reason="needs a GPU"),
]


GAMES = [("vit_tiny_patch16_224", TokenDrop()), ("resnet10t", Zero())]


@pytest.fixture(autouse=True)
def full_precision():
    """Switch off TF32, as a worker does."""
    with set_float32_precision("cuda"):
        yield


def draw_images() -> torch.Tensor:
    noise = torch.randn(6, 3, 14, 14, generator=torch.Generator().manual_seed(0))
    return torch.nn.functional.interpolate(noise, (224, 224), mode="bicubic")


def search(model, image_CHW, masking, objective, key):
    session = ImageSession(
        model, View(image_CHW, model.preprocessing), PatchGrid(grid=7).cut(224, 224), key
    )
    yield from session.evaluate_full_image(masking, 3)
    game = yield from session.open_game(masking)
    result, _ = yield from session.play(build_moxi(objective).explain(game), masking)
    return key, result[objective]


def compute_orders(model, masking, objective, in_flight, **engine):
    tasks = (search(model, x, masking, objective, str(i)) for i, x in enumerate(draw_images()))
    return dict(Engine(model, **engine).run(tasks, in_flight=in_flight))


def load(name, device, precision="fp32"):
    model = TimmModel(
        name=name,
        weights="random",
        kwargs={"num_classes": 10},
        preprocessing={"input_size": (3, 224, 224)},
    ).load(device, precision)
    generator = torch.Generator().manual_seed(1)
    for parameter in model.module.parameters():
        if parameter.ndim > 1:
            noise = torch.randn(parameter.shape, generator=generator) * 0.08
            parameter.data.copy_(noise.to(parameter))
    return model


@pytest.mark.parametrize("objective", ["insertion", "deletion"])
@pytest.mark.parametrize(("name", "masking"), GAMES)
def test_orders_agree_with_the_cpu(name, masking, objective):
    cpu = compute_orders(load(name, "cpu"), masking, objective, 3)
    gpu = compute_orders(load(name, "cuda"), masking, objective, 6)
    for key, result in cpu.items():
        assert result.order == gpu[key].order
        torch.testing.assert_close(result.path.value_C, gpu[key].path.value_C, atol=1e-3, rtol=1e-3)


def test_orders_do_not_depend_on_batching():
    model = load("vit_tiny_patch16_224", "cuda")
    unbatched = compute_orders(model, TokenDrop(), "insertion", 1)
    batched = compute_orders(model, TokenDrop(), "insertion", 6, tokens_per_batch=1000)
    assert {k: v.order for k, v in unbatched.items()} == {k: v.order for k, v in batched.items()}


def test_bf16_keeps_most_first_picks():
    exact = compute_orders(load("vit_tiny_patch16_224", "cuda"), TokenDrop(), "insertion", 6)
    approximate = compute_orders(
        load("vit_tiny_patch16_224", "cuda", "bf16"), TokenDrop(), "insertion", 6
    )
    assert sum(exact[k].order[0] == approximate[k].order[0] for k in exact) >= 4
    assert all(sorted(result.order) == list(range(49)) for result in approximate.values())


def test_orders_are_unchanged_when_memory_runs_out():
    model = load("vit_tiny_patch16_224", "cuda")
    expected = compute_orders(model, TokenDrop(), "insertion", 6)
    torch.cuda.set_per_process_memory_fraction(
        0.2e9 / torch.cuda.get_device_properties(0).total_memory
    )
    try:
        result = compute_orders(model, TokenDrop(), "insertion", 6, tokens_per_batch=10**7)
    finally:
        torch.cuda.set_per_process_memory_fraction(1.0)
    assert {k: v.order for k, v in result.items()} == {k: v.order for k, v in expected.items()}


def launch_without_waiting(program, model, pieces):
    """Return a program's answers, and fail if its launch waits for the device."""
    program.launch(model, pieces, lambda forwards: None)  # One-time setup may wait.
    torch.cuda.synchronize()
    torch.cuda.set_sync_debug_mode("error")
    try:
        outputs = program.launch(model, pieces, lambda forwards: None)
    finally:
        torch.cuda.set_sync_debug_mode("default")
    torch.cuda.synchronize()
    return program.answer(outputs, pieces)


@pytest.mark.parametrize(("name", "masking"), GAMES)
def test_coalitions_are_launched_without_waiting_for_the_device(name, masking):
    singletons_NN = torch.eye(49, dtype=torch.bool)
    reads = (ReadoutSpec((3,), entropy=True), ReadoutSpec((3, 5), features=True))

    def compute_answers(model):
        regions_HW = PatchGrid(grid=7).cut(224, 224)
        prepared_image = [
            prepare_masking(model, masking, image_CHW, regions_HW)
            for image_CHW in draw_images()[:2]
        ]
        pieces = [
            CoalitionRows(*arguments)
            for arguments in zip(
                prepared_image, (singletons_NN, singletons_NN[:9]), reads, strict=True
            )
        ]
        return launch_without_waiting(CoalitionProgram(masking), model, pieces)

    cpu, gpu = compute_answers(load(name, "cpu")), compute_answers(load(name, "cuda"))
    for on_cpu, on_gpu in zip(cpu, gpu, strict=True):
        assert torch.equal(on_cpu.prediction_C, on_gpu.prediction_C)
        torch.testing.assert_close(on_cpu.log_odds_CT, on_gpu.log_odds_CT, atol=1e-3, rtol=1e-3)
    torch.testing.assert_close(cpu[0].entropy_C, gpu[0].entropy_C, atol=1e-3, rtol=1e-3)
    torch.testing.assert_close(cpu[1].features_CD, gpu[1].features_CD, atol=1e-3, rtol=1e-3)


def test_masked_logits_are_launched_without_waiting_for_the_device():
    mask_cc = torch.rand(28, 28, generator=torch.Generator().manual_seed(0))
    rows = ObjectRows(MaskedImage(image_CHW, mask_cc) for image_CHW in draw_images())
    program = MaskedLogits(Undesirable())
    (cpu,), (gpu,) = (
        launch_without_waiting(program, load("resnet10t", d), [rows]) for d in ("cpu", "cuda")
    )
    for cpu_K, gpu_K in zip(cpu, gpu, strict=True):
        torch.testing.assert_close(cpu_K, gpu_K, atol=1e-3, rtol=1e-3)


def test_mask_loss_on_gpu_matches_cpu():
    cpu, gpu = load("resnet10t", "cpu"), load("resnet10t", "cuda")
    images = draw_images()
    # This network's probability of the target rounds to 0, so only its logarithm has a gradient.
    anchors = ("none", "others", "target") * 2
    variants = [Undesirable(anchor=a, steps=30, score="log_probability") for a in anchors]
    result = optimise_masks(gpu, images, [3] * 6, variants, [0] * 6)
    mask_Bcc = result.mask_Bcc.cpu()
    perturbed = variants[0].perturb(images, variants[0].blur(images), mask_Bcc)
    compute_loss = MaskLoss(variants, [3] * 6, cpu.module(images))
    expected = compute_loss(mask_Bcc, cpu.module(perturbed))
    torch.testing.assert_close(result.final_loss_B.cpu(), expected, atol=1e-3, rtol=1e-3)
    assert (result.final_loss_B[[0, 3]] < result.unmasked_loss_B[[0, 3]]).all()


@pytest.mark.parametrize(("name", "masking"), GAMES)
def test_search_synchronises_only_to_read_results(name, masking):
    """Reading a result waits for its batch's event, which PyTorch's debug mode allows."""
    model = load(name, "cuda")
    expected = compute_orders(model, masking, "insertion", 6)  # One-time setup may wait.
    torch.cuda.synchronize()
    torch.cuda.set_sync_debug_mode("error")
    try:
        result = compute_orders(model, masking, "insertion", 6)
    finally:
        torch.cuda.set_sync_debug_mode("default")
    assert {k: v.order for k, v in result.items()} == {k: v.order for k, v in expected.items()}


@pytest.mark.parametrize(("name", "masking"), GAMES)
def test_fp16_copy_is_close_to_its_model(name, masking):
    model = load(name, "cuda")
    image = prepare_masking(model, masking, draw_images()[0], PatchGrid(grid=7).cut(224, 224))
    visible_CN = torch.ones(49, 49, dtype=torch.bool).tril()
    exact_CK, fast_CK = (
        compute_masked_logits(one, masking, image, visible_CN)
        for one in (model, FastCopy(model, "fp16", masking).load())
    )
    torch.testing.assert_close(fast_CK, exact_CK, atol=0.05 * float(exact_CK.abs().max()), rtol=0)


@pytest.mark.parametrize("is_mixed", [False, True])
def test_the_compiled_step_passes_its_trial_and_agrees_with_the_cpu(is_mixed):
    def sample_passes(device, is_mixed):
        model = TimmModel(name="resnet18").load(device, "fp32")
        model = pack_weights(use_mixed_precision(model, is_mixed))
        views = [View(image_CHW, model.preprocessing) for image_CHW in draw_images()[:4]]
        maskings = dict.fromkeys([Zero(), Blur(), LinearImputation()], 1)
        return PassSample(model, views, PatchGrid(grid=7).cut(224, 224), maskings)

    on_gpu = sample_passes("cuda", is_mixed)
    compiled = on_gpu.time_passes(8, compile_step(on_gpu, 64))
    expected = sample_passes("cpu", False).time_passes(8)
    for actual, on_cpu in zip(compiled.outputs, expected.outputs, strict=True):
        tolerance = 0.02 if is_mixed else 1e-4
        torch.testing.assert_close(
            actual.probability_C, on_cpu.probability_C, atol=tolerance, rtol=0
        )
