"""The batches of a CPU and of a GPU hold exactly the visible pixels and the fills."""

from types import SimpleNamespace

import pytest
import torch

from pixel_quorum.inference.masking import ImageCoalitions
from pixel_quorum.inference.masking.composition import (
    ImageWithFill,
    compose_by_copying,
    gather_resident_rows,
    select_pixels,
)
from pixel_quorum.inference.players.regions import build_grid_regions


def compose_from_slots(model, parts):
    n_rows = sum(map(len, parts))
    return select_pixels(model, gather_resident_rows(model, parts, n_rows + 3))[:n_rows]


@pytest.mark.parametrize("compose", [compose_by_copying, compose_from_slots])
@pytest.mark.parametrize(("n_channels", "dtype"), [(3, torch.float32), (1, torch.bfloat16)])
def test_images_with_different_players_and_fills_share_a_batch(compose, n_channels, dtype):
    generator = torch.Generator().manual_seed(0)
    shape = (n_channels, 8, 12)
    parts, expected = [], []
    for grid, fill_shape in [(4, (n_channels, 1, 1)), (5, shape), (1, ()), (2, shape[1:])]:
        image_CHW = torch.randn(shape, generator=generator).to(dtype)
        fill = torch.randn(fill_shape, generator=generator).to(dtype)
        regions_HW = build_grid_regions(grid, *shape[1:])
        sets_CN = torch.rand(grid, grid**2, generator=generator) < 0.5
        parts.append(ImageCoalitions(ImageWithFill(image_CHW, fill, regions_HW.flatten()), sets_CN))
        expected += [torch.where(set_N[regions_HW], image_CHW, fill) for set_N in sets_CN]
    model = SimpleNamespace(input_hw=shape[1:], dtype=dtype, device=torch.device("cpu"))
    masked_BCHW = compose(model, parts)
    assert torch.equal(masked_BCHW, torch.stack(expected))
    assert masked_BCHW.is_contiguous(memory_format=torch.channels_last)
