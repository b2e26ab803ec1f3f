"""Test that a planted cue is fitted, added to other images, removed and detected again."""

import pyarrow as pa
import pytest
import torch

from pixel_quorum.audits.findings.cues import groups as cue_groups
from pixel_quorum.audits.findings.cues.kinds import (
    CUE_TYPES,
    ImageBatch,
)
from pixel_quorum.audits.findings.cues.kinds.colours import ColourCast, ObjectColour
from pixel_quorum.audits.findings.cues.kinds.marks import FixedMark, MovingMark
from pixel_quorum.audits.findings.cues.kinds.pattern import OverlaidPattern
from pixel_quorum.audits.findings.cues.kinds.position import ObjectPosition

pytestmark = pytest.mark.usefixtures("one_thread")
HEIGHT, WIDTH = 24, 31
MARK_Chw = 3.0 + torch.arange(3 * 4 * 5).view(3, 4, 5) % 3


def draw_noise(count: int, seed: int, channels: int = 3) -> torch.Tensor:
    return torch.rand(count, channels, HEIGHT, WIDTH, generator=torch.Generator().manual_seed(seed))


def build_batch(pixels_BCHW: torch.Tensor) -> ImageBatch:
    """Build a batch without any evidence."""
    return ImageBatch(pixels_BCHW, torch.zeros(len(pixels_BCHW), 14, 14))


def paste_marks(
    pixels_BCHW: torch.Tensor, positions: list, mark_Chw: torch.Tensor = MARK_Chw
) -> ImageBatch:
    pixels_BCHW = pixels_BCHW.clone()
    for pixels_CHW, (top, left) in zip(pixels_BCHW, positions, strict=False):
        pixels_CHW[:, top : top + 4, left : left + 5] = mark_Chw
    return build_batch(pixels_BCHW)


@pytest.mark.parametrize("kind", [FixedMark, MovingMark])
def test_a_mark_is_found_to_the_pixel_although_some_pictures_lack_it(kind):
    positions = [(2, 3) if kind is FixedMark else (1 + 2 * i, 24 - 3 * i) for i in range(8)]
    group, others = paste_marks(draw_noise(10, 0), positions), build_batch(draw_noise(8, 1))
    cue = kind.fit(group, others)
    assert torch.equal(cue.add_to(others), paste_marks(others.pixels_BCHW, positions).pixels_BCHW)
    assert torch.equal(cue.locate(group[:8]), group.pixels_BCHW[:8, 0] > 1)
    assert (cue.measure_presence(group) > -1).tolist() == [True] * 8 + [False] * 2
    control = cue.build_control(group, others, others)
    assert cue.remove_from(group).max() <= 1 and cue.remove_control_from(group, control).max() == 5
    assert control.add_to(others).max() <= 1
    assert (control.add_to(others) != others.pixels_BCHW).sum() == 8 * MARK_Chw.numel()
    assert (MovingMark if kind is FixedMark else FixedMark).fit(group, others) is None


def test_mark_includes_nearby_dots_but_not_distant_dots():
    dotted_BCHW = torch.zeros(8, 3, HEIGHT, WIDTH)
    dotted_BCHW[..., 4:6, 4:6] = dotted_BCHW[..., 7, 7] = dotted_BCHW[..., 20, 20] = 2
    region_HW = FixedMark.fit(build_batch(dotted_BCHW), build_batch(0 * dotted_BCHW)).mask_HW
    assert region_HW.sum() == 5 and region_HW[7, 7]


def test_empty_background_is_not_fitted_as_a_mark():
    black = torch.zeros(8, 3, HEIGHT, WIDTH)
    assert FixedMark.fit(build_batch(black), paste_marks(black, [(9, 9)] * 8)) is None


def test_larger_object_is_no_mark_but_a_stamp_on_the_object_is():
    squares_BCHW, smaller_BCHW = torch.zeros(2, 8, 3, HEIGHT, WIDTH)
    squares_BCHW[..., 6:18, 9:21] = smaller_BCHW[..., 9:15, 12:18] = 2
    others = build_batch(smaller_BCHW)
    assert FixedMark.fit(build_batch(squares_BCHW), others) is None
    group = paste_marks(smaller_BCHW, [(8, 11)] * 8, torch.tensor(5.0))
    assert torch.equal(FixedMark.fit(group, others).locate(group), group.pixels_BCHW[:, 0] == 5)


def test_smooth_object_is_more_salient_than_noise():
    rows_H1, columns_W = torch.arange(48.0)[:, None], torch.arange(48.0)
    blob_HW = 2 * (-((rows_H1 - 36) ** 2 + (columns_W - 10) ** 2) / 40).exp()
    grain_BCHW = 0.5 * torch.randn(20, 3, 48, 48)
    peak_B = build_batch(blob_HW + grain_BCHW).saliency_B1HW.flatten(1).argmax(1)
    assert (blob_HW.flatten()[peak_B] > 0.2).all()


def test_colour_cast_is_added_removed_and_detected():
    def add_tint(pixels_BCHW):
        return 0.7 * pixels_BCHW + torch.tensor([0.3, 0, 0.1])[:, None, None]

    group, others = build_batch(add_tint(draw_noise(20, 0))), build_batch(draw_noise(20, 1))
    cue = ColourCast.fit(group, others)
    assert torch.allclose(cue.add_to(others), add_tint(others.pixels_BCHW), atol=0.03)
    assert torch.allclose(cue.remove_from(group), draw_noise(20, 0), atol=0.03)
    assert cue.measure_presence(group).min() > cue.measure_presence(others).max()


def test_object_colour_keeps_the_shape_and_the_background():
    black, red = torch.zeros(3, 3, HEIGHT, WIDTH), torch.tensor([1.0, 0, 0])[:, None, None]
    positions = [(3, 4), (12, 20), (16, 6)]
    others = paste_marks(black, positions, torch.ones(1))
    cue = ObjectColour.fit(paste_marks(black, [(9, 9)] * 3, red), others)
    assert torch.allclose(
        cue.add_to(others), paste_marks(black, positions, red).pixels_BCHW, atol=1e-4
    )


def test_position_cue_moves_objects_to_the_position_of_the_group():
    black = torch.zeros(2, 3, HEIGHT, WIDTH)
    group, others = paste_marks(black, [(4, 5)] * 2), paste_marks(black, [(10, 12), (9, 15)])
    cue = ObjectPosition.fit(group, others)
    assert torch.equal(cue.add_to(others), group.pixels_BCHW)
    away = paste_marks(black, [(16, 19), (14, 25)])
    assert torch.equal(cue.build_control(group, others, others).add_to(others), away.pixels_BCHW)


def test_translucent_overlay_is_added_around_the_object():
    opaque_HW = torch.zeros(HEIGHT, WIDTH)
    opaque_HW[2:20:4, ::2] = 0.5

    def add_overlay(pixels_BCHW):
        return torch.lerp(pixels_BCHW, torch.tensor(2.0), opaque_HW)

    cue = OverlaidPattern.fit(
        build_batch(add_overlay(draw_noise(400, 0))), build_batch(draw_noise(400, 1))
    )
    other = paste_marks(draw_noise(1, 2), [(9, 24)])
    edited, plain = cue.add_to(other), other.pixels_BCHW
    assert torch.allclose(edited[..., :18], add_overlay(plain)[..., :18], atol=0.12)
    assert torch.allclose(edited[..., 9:13, 24:29], MARK_Chw)
    assert cue.measure_presence(build_batch(add_overlay(plain))) > 0.1 > cue.measure_presence(other)


@pytest.mark.parametrize("channels", [1, 5])
@pytest.mark.parametrize("flat", [False, True])
@pytest.mark.parametrize("kind", [name for name in CUE_TYPES if "mark" not in name])
def test_cues_stay_finite_for_flat_images_and_any_number_of_channels(kind, flat, channels):
    group, others = (build_batch(draw_noise(2, seed, channels) * (not flat)) for seed in (0, 1))
    cue = CUE_TYPES[kind].fit(group, others)
    for edited_BCHW in (
        cue.add_to(others),
        cue.remove_from(group),
        cue.build_control(group, others, others).add_to(others),
    ):
        assert edited_BCHW.shape == others.pixels_BCHW.shape and edited_BCHW.isfinite().all()
    assert cue.measure_presence(others).isfinite().all() and cue.locate(group).shape == (
        2,
        HEIGHT,
        WIDTH,
    )


def test_a_selection_equals_a_copy_but_keeps_no_pixels():
    pool, indices = build_batch(draw_noise(9, seed=0)), [7, 1, 4, 2]
    selection, copy = pool.select(indices), pool[indices]
    for index in (slice(None), slice(1, 3), torch.tensor([True, False, False, True])):
        assert len(selection[index]) == len(copy[index])
        for name in vars(copy):
            assert torch.equal(getattr(selection[index], name), getattr(copy[index], name))
    assert torch.equal(selection.pixels_BCHW, copy.pixels_BCHW)
    tensors = [value for value in vars(selection).values() if isinstance(value, torch.Tensor)]
    assert sum(tensor.numel() for tensor in tensors) == len(indices)


def test_features_that_differ_only_in_length_get_a_usable_scale():
    features = pa.array([[1.0, 0.0], [2.0, 0.0]], pa.list_(pa.float32()))
    rows = pa.table({"prediction": [0, 1], "features": features})
    assert cue_groups._measure_distance_between_classes(rows) == 1
