"""Boxes follow a transform that our own preprocessing cannot reproduce."""

import numpy as np
import pytest
from PIL import Image, ImageOps
from torchvision import transforms

from pixel_quorum.api.dataset_paths import open_dataset, prepare_paths
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.players.bounding_boxes import read_labelled_boxes

BOXES = [(8, 4, 24, 20), (40, 12, 60, 28)]
"""The boxes of two images of 64 x 32 pixels."""


def pad_to_square(image, centring=(0.5, 0.5), colour="black"):
    return ImageOps.pad(image, (64, 64), color=colour, centering=centring).resize((32, 32))


def move(step, directory):
    """Return the boxes that a run reads for each image."""
    (directory / "photos/cat").mkdir(parents=True)
    lines = ["path,label,xmin,ymin,xmax,ymax"]
    for number, box in enumerate(BOXES):
        image = Image.new("RGB", (64, 32))
        image.paste("red", box)
        image.save(directory / f"photos/cat/{number}.png")
        lines.append(f"cat/{number}.png,cat,{','.join(map(str, box))}")
    (directory / "boxes.csv").write_text("\n".join(lines))
    stored = prepare_paths(
        [str(directory / "photos")],
        transforms.Compose([step, transforms.ToTensor()]),
        [f"dataset.boxes={directory / 'boxes.csv'}"],
        lambda: directory / "inputs",
    )
    data = open_dataset(stored.paths, stored.settings)
    return [read_labelled_boxes(data.read(ref, ["json"])) for ref in data.index()]


@pytest.mark.parametrize(
    ("step", "expected"),
    [
        (pad_to_square, [(4, 10, 12, 18), (20, 14, 30, 22)]),
        (lambda x: pad_to_square(x, (0, 0), "grey"), [(4, 2, 12, 10), (20, 6, 30, 14)]),
        (ImageOps.mirror, [(40, 4, 56, 20), (4, 12, 24, 28)]),
        (lambda x: x.crop((10, 0, 36, 26)), [(0, 4, 14, 20), (-0.52, -0.52, -0.26, -0.26)]),
    ],
    ids=["letterbox", "grey below", "mirror", "crop"],
)
def test_boxes_lie_where_the_transform_puts_their_objects(step, expected, tmp_path):
    moved = move(step, tmp_path)
    np.testing.assert_allclose([box.corners for (box,) in moved], expected, atol=0.01)
    assert [box.category for (box,) in moved] == ["cat", "cat"]


@pytest.mark.parametrize(
    "step",
    [
        lambda x: x.crop(x.getbbox()).resize((32, 32)),
        lambda x: x.rotate(30),
        transforms.Pad((0, 16), padding_mode="reflect"),
        transforms.Pad((0, 16), padding_mode="edge"),
    ],
    ids=["trimmed", "turned", "reflected", "repeated"],
)
def test_boxes_that_cannot_follow_are_refused(step, tmp_path):
    with pytest.raises(UsageError, match="cannot follow your transform"):
        move(step, tmp_path)
