"""Copies of a photograph are grouped, and different pictures are not."""

import io

import numpy as np
import pytest
from PIL import Image, ImageEnhance, ImageOps

from pixel_quorum.analysis.duplicates import group_duplicates, make_thumbnail
from tests.support.pets import draw_pet


def compress(image: Image.Image) -> Image.Image:
    file = io.BytesIO()
    image.save(file, "JPEG", quality=40)
    return Image.open(file)


EDITS = {
    "saved again": compress,
    "resized": lambda image: image.resize((96, 96)),
    "brighter": lambda image: ImageEnhance.Brightness(image).enhance(1.05),
    "darker": lambda image: ImageEnhance.Brightness(image).enhance(0.85),
    "mirrored": ImageOps.mirror,
}


def group(images) -> list[list[int]]:
    return group_duplicates([make_thumbnail(np.asarray(image)) for image in images])


@pytest.fixture(scope="module")
def originals(photographs) -> list[Image.Image]:
    return [
        Image.open(io.BytesIO(content)).convert("RGB").resize((224, 224))
        for content in photographs.values()
    ]


@pytest.mark.parametrize("edit", EDITS)
def test_each_copy_is_grouped_with_its_original_alone(originals, edit):
    n = len(originals)
    assert group([*originals, *map(EDITS[edit], originals)]) == [[i, n + i] for i in range(n)]


def test_a_group_may_be_larger_than_the_number_of_compared_neighbours(originals):
    copies = [edit(originals[0]) for edit in EDITS.values()] * 12
    assert group([*copies, originals[1]]) == [list(range(len(copies)))]


def test_different_objects_before_one_backdrop_are_different_images(originals):
    scenes = [originals[1].copy() for _ in range(6)]
    for number, scene in enumerate(scenes):
        scene.paste((0, 90, 255), (30 * number, 100, 30 * number + 28, 128))
    rng = np.random.default_rng(0)
    assert group([*scenes, *(draw_pet("cat", rng)[0] for _ in range(100))]) == []


def test_no_images_and_one_image_have_no_groups(originals):
    assert group([]) == group(originals[:1]) == []
