"""The user's annotations may name classes that are imported only for a type checker."""

from typing import TYPE_CHECKING

import numpy as np
import pytest
from torchvision.transforms import Compose, Normalize, Resize, ToTensor

import pixel_quorum
from tests.support import pets

if TYPE_CHECKING:
    from torch import Tensor


def test_a_function_with_undefined_annotations_gives_the_rows_of_a_plain_one(tmp_path):
    def annotated(model, images: Tensor, targets: Tensor, power: int = 1) -> Tensor:
        return images.std(1) ** power

    def plain(model, images, targets):
        return images.std(1)

    pets.save_pets(tmp_path / "pets", [{"name": "cat"}, {"name": "dog"}], with_boxes=False)
    result = pixel_quorum.compare_methods(
        pets.network(),
        tmp_path / "pets",
        methods=[annotated, plain],
        metrics=["regions"],
        transform=Compose([Resize((32, 32)), ToTensor(), Normalize([0.5] * 3, [0.5] * 3)]),
        workers=0,
        settings=["players.grid=2", "tracking=disabled", "report=false"],
        out=tmp_path / "run",
        verbose=False,
    )
    aucs = result.aucs.sort_by("method")["auc_probability"].to_numpy()
    assert np.array_equal(aucs[:2], aucs[2:])
    with pytest.raises(NameError):  # The caller's function is as it was.
        dict(annotated.__annotations__)
