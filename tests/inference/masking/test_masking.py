"""Test the patch grid and the maskings that replace hidden pixels with a simple fill."""

import pytest
import torch
from scipy.ndimage import gaussian_filter

from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.black import Black
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.linear_imputation import LinearImputation
from pixel_quorum.inference.masking.mean import Mean
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players import compute_area_fractions
from pixel_quorum.inference.players.patch_grid import PatchGrid
from tests.support.games import compute_masked_logits, prepare_masking

pytestmark = pytest.mark.usefixtures("one_thread")

IMAGE = torch.randn(3, 160, 160, generator=torch.Generator().manual_seed(0))


def test_patches_are_numbered_row_by_row():
    regions_HW = PatchGrid(grid=4).cut(160, 160)
    assert regions_HW[0, 159] == 3
    assert regions_HW[159, 0] == 12
    assert regions_HW[45, 85] == 1 * 4 + 2
    assert compute_area_fractions(regions_HW).tolist() == [1 / 16] * 16


@pytest.mark.parametrize("masking", [Zero(), Black(), Mean(), Blur()])
def test_hidden_pixels_show_fill_and_visible_pixels_show_image(masking, tiny_model):
    inputs = []
    first_layer = tiny_model.module.conv_stem
    handle = first_layer.register_forward_pre_hook(lambda _, args: inputs.append(args[0]))
    state = prepare_masking(tiny_model, masking, IMAGE, PatchGrid(grid=2).cut(160, 160))
    compute_masked_logits(tiny_model, masking, state, torch.tensor([[True, False, False, True]]))
    handle.remove()
    fill_CHW = masking.fill(tiny_model, IMAGE).expand_as(IMAGE)
    (x_CHW,) = inputs[0]
    assert torch.equal(x_CHW[:, :80, :80], IMAGE[:, :80, :80])
    assert torch.equal(x_CHW[:, 80:, 80:], IMAGE[:, 80:, 80:])
    assert torch.equal(x_CHW[:, :80, 80:], fill_CHW[:, :80, 80:])
    assert torch.equal(x_CHW[:, 80:, :80], fill_CHW[:, 80:, :80])


@pytest.mark.parametrize(
    "masking", [Zero(), Black(), Mean(), Blur(), LinearImputation(), LinearImputation(noise=0.0)]
)
def test_full_coalition_equals_unmasked_forward_pass(masking, tiny_model):
    state = prepare_masking(tiny_model, masking, IMAGE, PatchGrid(grid=2).cut(160, 160))
    logits_BK = compute_masked_logits(
        tiny_model, masking, state, torch.ones(1, 4, dtype=torch.bool)
    )
    torch.testing.assert_close(logits_BK, tiny_model.logits(IMAGE[None]))


@pytest.mark.parametrize(("height", "width"), [(160, 160), (8, 60), (1, 1)])
def test_a_wide_blur_is_scipys_with_a_radius_that_fits_the_image(tiny_model, height, width):
    image_CHW = IMAGE[:, :height, :width]
    radius = (min(40, height - 1), min(40, width - 1))
    expected_CHW = gaussian_filter(image_CHW, 20, mode="mirror", radius=radius, axes=(1, 2))
    blurred_CHW = Blur(sigma=20, kernel=81).fill(tiny_model, image_CHW)
    torch.testing.assert_close(blurred_CHW, torch.from_numpy(expected_CHW))


def test_zero_black_mean_and_blur_give_expected_fills(tiny_model):
    assert Zero().fill(tiny_model, IMAGE).abs().max() == 0
    raw = Black().fill(tiny_model, IMAGE)[:, 0, 0] * torch.tensor(
        tiny_model.preprocessing["std"]
    ) + torch.tensor(tiny_model.preprocessing["mean"])
    torch.testing.assert_close(raw, torch.zeros(3), atol=1e-6, rtol=0)
    torch.testing.assert_close(Mean().fill(tiny_model, IMAGE)[:, 0, 0], IMAGE.mean((1, 2)))
    flat = torch.full((3, 160, 160), 0.7)
    torch.testing.assert_close(Blur().fill(tiny_model, flat), flat)
    with pytest.raises(UsageError, match="odd"):
        Blur(kernel=4)
