"""A few images predict the size of a Parquet file with many."""

import pytest
import torch

from pixel_quorum.attribution.methods import Attribution
from pixel_quorum.core.storage import parts
from pixel_quorum.curves.explainer import encode_attribution
from pixel_quorum.curves.planning.costs import estimate_stored_bytes
from pixel_quorum.curves.rows import SCHEMA


def add_metric(rows):
    """Follow each row by one with the same attribution and another curve."""
    return [
        x for row in rows for x in (row, row | {"probability": [p * p for p in row["probability"]]})
    ]


@pytest.mark.parametrize("has_one_heatmap", [False, True])
def test_the_estimate_counts_a_repeated_heatmap_once_as_parquet_does(has_one_heatmap):
    generator = torch.Generator().manual_seed(0)
    heat_nhw = torch.rand(300, 56, 56, generator=generator)
    images = []
    for index in range(len(heat_nhw)):
        heat_hw = heat_nhw[0 if has_one_heatmap else index]
        attribution = Attribution(order=list(range(49)), evaluations=1, heat_hw=heat_hw)
        curves = torch.rand(2, 50, generator=generator).tolist()
        images.append([encode_attribution(attribution) | {"probability": x} for x in curves])
    for rows_by_image, tolerance in ((images, 0.25), (list(map(add_metric, images)), 0.3)):
        rows = [row for own in rows_by_image for row in own]
        n_bytes = len(parts.serialize_table(parts.build_table(rows, {}, SCHEMA)))
        estimate = estimate_stored_bytes(rows_by_image[:4])
        assert estimate == pytest.approx(n_bytes / len(images), rel=tolerance)
