"""Test that noisy linear imputation gives the same pixels as a direct solver, for any mask."""

import numpy as np
import pytest
import torch
from scipy.sparse import coo_matrix
from scipy.sparse.linalg import spsolve
from torch.utils._python_dispatch import TorchDispatchMode

from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking import ImageCoalitions
from pixel_quorum.inference.masking.linear_imputation import LinearImputation
from pixel_quorum.inference.masking.multigrid import fill_harmonically
from pixel_quorum.inference.players.patch_grid import PatchGrid
from tests.support.computing_gpu import use_computing_gpus
from tests.support.games import compute_masked_logits, prepare_masking

pytestmark = pytest.mark.usefixtures("one_thread")
GREY_LEVEL = 2 / 255


def solve_directly(x_CHW, hidden_HW):
    """Solve the paper's linear system with a sparse direct solver."""
    pixels_CHW, hidden = x_CHW.double().numpy().copy(), hidden_HW.numpy()
    height, width = hidden.shape
    unknowns = {position: i for i, position in enumerate(zip(*np.nonzero(hidden), strict=True))}
    entries, right_PC = [], np.zeros((len(unknowns), len(pixels_CHW)))
    for (y, x), i in unknowns.items():
        for dy in (-1, 0, 1):
            for dx in (-1, 0, 1):
                neighbour = (y + dy, x + dx)
                if (dy, dx) == (0, 0) or not (
                    0 <= neighbour[0] < height and 0 <= neighbour[1] < width
                ):
                    continue
                weight = 1 / 12 if dy and dx else 1 / 6
                entries.append((i, i, weight))
                if neighbour in unknowns:
                    entries.append((i, unknowns[neighbour], -weight))
                else:
                    right_PC[i] += weight * pixels_CHW[:, *neighbour]
    rows, columns, values = zip(*entries, strict=True)
    matrix = coo_matrix((values, (rows, columns)), shape=(len(unknowns),) * 2).tocsc()
    pixels_CHW[:, hidden] = spsolve(matrix, right_PC).reshape(right_PC.shape).T
    return torch.tensor(pixels_CHW)


def make_image(*sides):
    """Return a smooth image with one edge and values from -1 to 1."""
    generator = torch.Generator().manual_seed(0)
    coarse = torch.rand(1, 3, 5, 5, generator=generator)
    x_CHW = torch.nn.functional.interpolate(coarse, size=sides, mode="bicubic")[0].clamp(0, 1)
    x_CHW[:, sides[0] // 3 :] *= 0.5
    return 2 * x_CHW - 1


def generate_masks(height, width):
    rng = torch.Generator().manual_seed(1)
    for fraction in (0.1, 0.5, 0.9, 0.99):
        yield torch.rand(height, width, generator=rng) < fraction
    for cells, fraction in ((4, 0.5), (4, 0.9), (8, 0.1), (8, 0.5), (8, 0.9)):
        hidden = (torch.rand(cells, cells, generator=rng) < fraction).float()
        yield torch.nn.functional.interpolate(hidden[None, None], size=(height, width))[0, 0] > 0
    all_but_one = torch.ones(height, width, dtype=torch.bool)
    all_but_one[height // 3, width // 5] = False
    yield all_but_one
    yield torch.zeros(height, width, dtype=torch.bool)


def assert_fills_like_direct_solver(x_CHW, hidden_BHW, tolerance):
    actual_BCHW = fill_harmonically(x_CHW.expand(len(hidden_BHW), -1, -1, -1), hidden_BHW, 2.0)
    for actual_CHW, hidden_HW in zip(actual_BCHW, hidden_BHW, strict=True):
        assert torch.equal(actual_CHW[:, ~hidden_HW], x_CHW[:, ~hidden_HW])
        if hidden_HW.any() and not hidden_HW.all():
            assert (actual_CHW - solve_directly(x_CHW, hidden_HW)).abs().max() < tolerance


@pytest.mark.thorough
@pytest.mark.parametrize("sides", [(64, 64), (57, 46), (9, 7), (20, 64), (1, 700), (2, 1)])
def test_harmonic_fill_matches_direct_solver(sides):
    hidden_BHW = torch.stack(list(generate_masks(*sides)))
    assert_fills_like_direct_solver(make_image(*sides), hidden_BHW, GREY_LEVEL / 2)


@pytest.mark.thorough
def test_harmonic_fill_of_a_textured_image_matches_direct_solver_over_many_grids():
    texture_HW = torch.rand(150, 131, generator=torch.Generator().manual_seed(0)) - 0.5
    rows, columns = torch.meshgrid(torch.arange(150), torch.arange(131), indexing="ij")
    two_corners = rows * columns + (149 - rows) * (130 - columns) < 149 * 130
    thin_line = (rows != 77) | (columns > 120)
    blobs = (rows / 9).sin() + (columns / 13 + rows / 20).cos() > -0.3
    hidden_BHW = torch.stack([two_corners, thin_line, blobs])
    assert_fills_like_direct_solver(make_image(150, 131) / 2 + texture_HW, hidden_BHW, GREY_LEVEL)


@pytest.mark.parametrize("sides", [(48, 48), (33, 33)])
def test_fully_hidden_image_becomes_zero_and_rows_are_independent(sides):
    x_CHW, hidden_BHW = make_image(*sides), torch.stack(list(generate_masks(*sides)))
    hidden_BHW[0] = True
    actual_BCHW = fill_harmonically(x_CHW.expand(len(hidden_BHW), -1, -1, -1), hidden_BHW)
    assert actual_BCHW[0].abs().max() == 0
    for actual_CHW, hidden_HW in zip(actual_BCHW, hidden_BHW, strict=True):
        assert torch.equal(actual_CHW, fill_harmonically(x_CHW[None], hidden_HW[None])[0])


def test_gpu_gets_the_pixels_of_a_cpu():
    hidden_BHW = torch.stack(list(generate_masks(48, 40)))
    x_BCHW = make_image(48, 40).expand(len(hidden_BHW), -1, -1, -1).clone()
    expected_BCHW = fill_harmonically(x_BCHW, hidden_BHW)
    with use_computing_gpus():
        actual_BCHW = fill_harmonically(x_BCHW.to("cuda"), hidden_BHW.to("cuda")).cpu()
    assert torch.equal(actual_BCHW, expected_BCHW)


def test_a_few_uneven_masks_among_patches_are_refined_as_if_alone():
    x_CHW = make_image(64, 64)
    hidden_BHW = torch.zeros(5, 64, 64, dtype=torch.bool)
    hidden_BHW[:, :32, 16:] = True
    hidden_BHW[3] = True
    hidden_BHW[3, 7, 9] = hidden_BHW[3, 50, 41] = False
    actual_BCHW = fill_harmonically(x_CHW.expand(5, -1, -1, -1), hidden_BHW, imitates_gpu=True)
    for actual_CHW, hidden_HW in zip(actual_BCHW, hidden_BHW, strict=True):
        assert torch.equal(actual_CHW, fill_harmonically(x_CHW[None], hidden_HW[None])[0])


def test_a_gpu_imputes_patches_in_at_most_600_operations_and_waits_once():
    operations = []

    class Recorder(TorchDispatchMode):
        def __torch_dispatch__(self, func, types, args=(), kwargs=None):
            operations.extend([] if func.is_view else [func])
            return func(*args, **kwargs or {})

    x_BCHW = torch.ones(8, 3, 224, 224)
    hidden_BHW = torch.zeros(8, 224, 224, dtype=torch.bool)
    hidden_BHW[:, 32:96, 64:] = True
    with Recorder():
        fill_harmonically(x_BCHW, hidden_BHW, imitates_gpu=True)
    assert len(operations) <= 600
    aten = torch.ops.aten
    waits = (aten.nonzero, aten._local_scalar_dense, aten._linalg_check_errors)
    assert [x.overloadpacket for x in operations if x.overloadpacket in waits] == [aten.nonzero]


def test_noise_is_seeded_in_raw_pixel_units_and_only_on_hidden_pixels(tiny_model):
    x_CHW, regions_HW = make_image(160, 160), PatchGrid(grid=4).cut(160, 160)
    visible_CN = torch.zeros(3, 16, dtype=torch.bool)
    visible_CN[:2, 5] = True
    state = prepare_masking(tiny_model, LinearImputation(), x_CHW, regions_HW)
    shown_CCHW = LinearImputation().compose(tiny_model, [ImageCoalitions(state, visible_CN)])
    assert torch.equal(shown_CCHW[0], shown_CCHW[1])
    assert torch.equal(shown_CCHW[0][:, regions_HW == 5], x_CHW[:, regions_HW == 5])
    plain_CCHW = LinearImputation(noise=0.0).compose(
        tiny_model, [ImageCoalitions(state, visible_CN)]
    )
    noise_CHW = (shown_CCHW - plain_CCHW)[0][:, regions_HW != 5]
    std = torch.tensor(tiny_model.preprocessing["std"])
    torch.testing.assert_close(noise_CHW.std(1) * std, torch.full((3,), 0.01), rtol=0.03, atol=0)
    assert plain_CCHW[2].abs().max() == 0
    other_CCHW = LinearImputation(seed=1).compose(tiny_model, [ImageCoalitions(state, visible_CN)])
    assert not torch.equal(other_CCHW, shown_CCHW)


def test_batched_logits_equal_single_logits(tiny_model):
    regions_HW = PatchGrid(grid=2).cut(160, 160)
    masking, coalitions_CN = LinearImputation(), torch.tensor([[True, False, False, True]] * 2)
    states = [
        prepare_masking(tiny_model, masking, f * make_image(160, 160), regions_HW)
        for f in (1.0, 0.5)
    ]
    with torch.inference_mode():
        parts = [ImageCoalitions(state, coalitions_CN) for state in states]
        together_BK = tiny_model.classify(masking.encode(tiny_model, parts))
        for i, state in enumerate(states):
            alone_CK = compute_masked_logits(tiny_model, masking, state, coalitions_CN)
            torch.testing.assert_close(together_BK[2 * i : 2 * i + 2], alone_CK)


def test_noise_below_zero_is_refused():
    with pytest.raises(UsageError, match=r"masking\.noise=-1"):
        LinearImputation(noise=-1.0)
