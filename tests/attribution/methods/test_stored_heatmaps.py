"""Stored heatmaps in the forms and sizes in which people save them."""

import io
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from matplotlib import colormaps
from matplotlib.image import imsave
from PIL import ExifTags, Image
from torch.nn.functional import avg_pool2d, interpolate
from torchvision.utils import save_image

from pixel_quorum.attribution.methods.own_players import OwnPlayers
from pixel_quorum.attribution.methods.stored_heatmaps import StoredHeatmaps, find_stored_heatmaps
from pixel_quorum.data import Sample
from pixel_quorum.data.content import add_inputs
from pixel_quorum.inference.game import drive_coroutine
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models.preprocessing import build_resize_config

CELLS_HW = np.random.default_rng(0).permutation(16).reshape(4, 4) / 15
HEAT_HW = CELLS_HW.repeat(4, 0).repeat(4, 1)
JET_HW4 = colormaps["jet"](HEAT_HW)


def save(values, write=np.save, **options):
    write(buffer := io.BytesIO(), values, **options)
    return buffer.getvalue()


def write_with_pillow(file, values, mode, **options):
    Image.fromarray((255 * values).astype(np.uint8)).convert(mode).save(file, **options)


def score(content, image_hw=(16, 16), crop_mode="center", covers="auto", orientation=1):
    """Return the scores of 4 x 4 patches, and whether the rows of earlier releases stay valid."""
    exif = Image.Exif()
    exif[ExifTags.Base.Orientation] = orientation
    encoded = save(np.zeros(image_hw), write_with_pillow, mode="RGB", format="JPEG", exif=exif)
    plain = Sample(shard="s", key="k", encoded=encoded, label=0, exif=None)
    preprocessing = build_resize_config((3, 16, 16)) | {"crop_mode": crop_mode}
    method = StoredHeatmaps(path="maps", covers=covers)
    sample = method.attach_heatmap(plain, SimpleNamespace(read=lambda *_: content), preprocessing)
    view = View(torch.zeros(3, 16, 16), preprocessing, sample)
    game = SimpleNamespace(view=view, regions_HW=PatchGrid(grid=4)(view), n_players=16)
    scores_N = drive_coroutine(method.explain(game), None)["insertion"].scores_N
    is_kept = sample.content == add_inputs(plain, {method.input_name: content}).content
    return scores_N.view(4, 4).numpy(), is_kept


FORMS = {
    "patches": save(CELLS_HW),
    "tokens": save(CELLS_HW.reshape(1, 16)),
    "finer cells": save(HEAT_HW[::2, ::2]),
    "npz": save(HEAT_HW, np.savez_compressed),
    "shap": save(np.stack([HEAT_HW] * 3)[None, ..., None]),
    "grey colour map": save(colormaps["gray"](HEAT_HW)),
    "matplotlib": save(HEAT_HW, imsave, cmap="gray"),
    "torchvision": save(torch.tensor(HEAT_HW), lambda file, x: save_image(x, file, "png")),
    "pillow": save(HEAT_HW, write_with_pillow, mode="LA", format="PNG"),
    "tensor": save(torch.tensor(CELLS_HW)[None, None], lambda file, x: torch.save(x, file)),
}


@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_values_of_its_patches(form):
    scores_hw, is_kept = score(FORMS[form])
    step = {"patches": 4, "tokens": 4, "tensor": 4, "finer cells": 2}.get(form, 1)
    cells_11hw = torch.tensor(HEAT_HW[::step, ::step])[None, None]
    expected_hw = avg_pool2d(interpolate(cells_11hw, 16, mode="bilinear"), 4)[0, 0].numpy()
    np.testing.assert_allclose(
        scores_hw / scores_hw.max(), expected_hw / expected_hw.max(), atol=0.005
    )
    assert not is_kept


def test_attributions_of_three_channels_are_summed_and_keep_their_rows():
    cells_hwC = np.random.default_rng(0).random((4, 4, 3))
    scores_hw, is_kept = score(save(cells_hwC.repeat(4, 0).repeat(4, 1)), (50, 70), covers="input")
    np.testing.assert_allclose(scores_hw, cells_hwC.sum(2), atol=1e-6)
    assert is_kept


def test_the_heatmap_of_a_small_image_is_enlarged_like_any_coarse_heatmap():
    scores_hw, is_kept = score(FORMS["finer cells"], (8, 8))
    np.testing.assert_allclose(scores_hw, score(FORMS["finer cells"])[0])
    assert not is_kept


REFUSED = {
    "bytes": (save((255 * JET_HW4[..., :3]).astype(np.uint8)), "colours"),
    "floats": (save(JET_HW4[..., :3].transpose(2, 0, 1)), "colours"),
    "rgba": (save(JET_HW4), "colours"),
    "picture": (save(HEAT_HW, imsave), "colours"),
    "classes": (save(np.stack([HEAT_HW] * 5)), "one image and one class"),
    "class token": (save(np.arange(17)), "class token"),
    "two arrays": (save(HEAT_HW, np.savez, label=1), "2 arrays"),
    "unclear size": (save(np.eye(20)), "covers=image"),
}


@pytest.mark.parametrize("form", REFUSED)
def test_a_file_without_one_clear_map_fails_with_its_remedy(form):
    content, remedy = REFUSED[form]
    with pytest.raises(ValueError, match=remedy):
        score(content, (32, 64))


@pytest.mark.parametrize("orientation", [1, 6])
def test_a_large_map_is_turned_cropped_and_averaged(orientation):
    heat_HW = np.random.default_rng(0).normal(size=(28, 56))
    scores_hw, is_kept = score(save(heat_HW), heat_HW.shape, orientation=orientation)
    expected_hw = heat_HW[:, 14:42].reshape(4, 7, 4, 7).mean((1, 3))
    np.testing.assert_allclose(scores_hw, np.rot90(expected_hw, -(orientation == 6)), atol=1e-6)
    assert not is_kept


def test_padding_gets_the_lowest_value():
    scores_hw, _ = score(save(1 + CELLS_HW[:2].repeat(8, 0).repeat(8, 1)), (16, 32), "border")
    np.testing.assert_allclose(scores_hw[1:3], 1 + CELLS_HW[:2], atol=1e-6)
    np.testing.assert_allclose(scores_hw[[0, 3]], 1 + CELLS_HW[:2].min(), atol=1e-6)


def test_a_map_of_the_squashed_image_is_stretched_and_cropped():
    column_HW = np.tile(np.arange(16) + 0.5, (16, 1))
    assert score(save(column_HW), (32, 64), covers="image")[0][0].tolist() == [5, 7, 9, 11]
    assert score(save(column_HW), (32, 64), covers="input")[0][0].tolist() == [2, 6, 10, 14]
    with pytest.raises(ValueError, match="unclear what the map shows"):
        score(save(column_HW), (32, 64))


def test_cells_that_span_several_patches_are_interpolated_as_a_cam_is():
    cells_11hw = torch.tensor(CELLS_HW[None, None, :2, :2])
    expected_hw = avg_pool2d(interpolate(cells_11hw, 16, mode="bilinear"), 4)[0, 0]
    np.testing.assert_allclose(score(save(cells_11hw.numpy()))[0], expected_hw, atol=1e-6)


def test_heatmaps_are_found_inside_another_method():
    stored = StoredHeatmaps(path="maps")
    method = OwnPlayers(method=stored, players=PatchGrid(grid=2), masking=Zero())
    assert find_stored_heatmaps(method) == [stored]
