"""Test the generated digit images, the small networks that read them, and the hit rates."""

import io
import json

import numpy as np
import pytest
import torch
from PIL import Image

from pipeline.data.packing import pack_shards, plan_packing
from pipeline.data.shards import Shards
from pipeline.errors import UsageError
from pipeline.models import ImagePreprocessor
from pipeline.models.detectors import Detector
from pipeline.models.transformers import TransformersModel
from pipeline.players.patch_grid import PatchGrid
from pipeline.reproductions.digits import hit_rates
from pipeline.reproductions.digits.detector import (
    build_detector,
    compute_detector_loss,
    train_detector,
)
from pipeline.reproductions.digits.images import (
    CELL_PIXELS,
    CELLS_PER_SIDE,
    DIGIT_NAMES,
    IMAGE_PIXELS,
    MASK_MEMBER,
    DigitImageSource,
    DigitPainter,
)
from pipeline.reproductions.digits.segmenter import build_segmenter, compute_segmenter_loss
from pipeline.reproductions.digits.training import (
    SingleLossTraining,
    expand_cells_to_pixels,
    normalise_images,
    train_if_missing,
)
from pipeline.reproductions.setsum.digits import load_digit_splits
from pipeline.storage.files import Storage
from tests.support.processes import Started

FEW = SingleLossTraining(steps=3, batch=4)


@pytest.fixture(scope="module")
def digits():
    return load_digit_splits(test_share=0.2, seed=0)


@pytest.fixture(scope="module")
def pictures(digits):
    return DigitPainter(digits[1]).draw(20, np.random.default_rng(0))


def test_each_digit_lies_in_its_cell_and_in_its_box(pictures):
    players_HW = PatchGrid(grid=CELLS_PER_SIDE).cut(IMAGE_PIXELS, IMAGE_PIXELS).numpy()
    for i, digits_3 in enumerate(pictures.digits):
        there = digits_3 >= 0
        assert there.sum() in (2, 3) and len(set(digits_3[there])) == there.sum()
        assert set(np.unique(pictures.masks[i])) == {0, *(digits_3[there] + 1)}
        for digit, cell, box in zip(
            digits_3[there], pictures.cells[i][there], pictures.boxes[i][there], strict=True
        ):
            ink = pictures.masks[i] == digit + 1
            assert (players_HW[ink] == cell).all()
            rows, columns = ink.nonzero()
            near, far = [columns.min(), rows.min()], [columns.max() + 1, rows.max() + 1]
            assert box.tolist() == [*near, *far]
            assert pictures.images[i][ink].mean() > 2 * pictures.images[i][~ink].mean()


def test_pictures_repeat_themselves(digits, pictures):
    again = DigitPainter(digits[1]).draw(20, np.random.default_rng(0))
    assert np.array_equal(pictures.images, again.images)


def test_packed_pictures_say_what_they_show(pictures, tmp_path):
    plan = plan_packing(DigitImageSource(pictures), name="digits")
    pack_shards(plan, Storage(str(tmp_path)), source={})
    data = Shards(name="digits", shards=f"{tmp_path}/digits-*.tar", image="png")
    (index,) = [index for index, _ in data.select_samples()]
    assert len(index.keys) == 20
    for i in range(20):
        sample = data.read(index.get_ref(i), ("json", MASK_MEMBER))
        said = json.loads(sample.members["json"])
        there = pictures.digits[i] >= 0
        assert said["labels"] == pictures.digits[i][there].tolist()
        assert said["boxes"] == pictures.boxes[i][there].tolist()
        assert said["answer"].split() == [DIGIT_NAMES[digit] for digit in said["digits"]]
        assert said["phrase"] in said["answer"].split()
        mask_HW = np.asarray(Image.open(io.BytesIO(sample.members[MASK_MEMBER])))
        assert np.array_equal(mask_HW, pictures.masks[i])
        seen = np.asarray(Image.open(io.BytesIO(sample.encoded)))
        assert np.array_equal(seen, pictures.images[i])


def test_another_mask_is_another_packing(pictures):
    first = plan_packing(DigitImageSource(pictures), name="digits").shards[0].digest
    masks = pictures.masks.copy()
    masks[0, 0, 0] = 10
    other = DigitImageSource(type(pictures)(**vars(pictures) | {"masks": masks}))
    assert plan_packing(other, name="digits").shards[0].digest != first


def test_hidden_cells_are_black(pictures):
    visible_BC = torch.ones(20, CELLS_PER_SIDE * CELLS_PER_SIDE, dtype=torch.bool)
    visible_BC[:, 5] = False
    x_BCHW = normalise_images(pictures.images) * expand_cells_to_pixels(visible_BC)
    hidden = (
        slice(None),
        slice(None),
        slice(CELL_PIXELS, 2 * CELL_PIXELS),
        slice(CELL_PIXELS, 2 * CELL_PIXELS),
    )
    assert not x_BCHW[hidden].any()
    x_BCHW[hidden] = normalise_images(pictures.images)[hidden]
    assert torch.equal(x_BCHW, normalise_images(pictures.images))


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("build", "loss_of"),
    [(build_detector, compute_detector_loss), (build_segmenter, compute_segmenter_loss)],
)
def test_training_lowers_the_loss(build, loss_of, digits):
    torch.manual_seed(0)
    network, painter = build(), DigitPainter(digits[0])
    some = painter.draw(8, np.random.default_rng(3))
    every = torch.ones(8, CELLS_PER_SIDE * CELLS_PER_SIDE, dtype=torch.bool)
    optimiser = torch.optim.AdamW(network.parameters(), lr=3e-3)
    losses = []
    for _ in range(8):
        loss = loss_of(network, some, normalise_images(some.images), every)
        optimiser.zero_grad()
        loss.backward()
        optimiser.step()
        losses.append(loss.item())
    assert losses[-1] < 0.8 * losses[0]


def test_nothing_visible_is_no_digit(digits):
    """A batch without any visible digit has a loss all the same."""
    some = DigitPainter(digits[0]).draw(2, np.random.default_rng(0))
    none = torch.zeros(2, CELLS_PER_SIDE * CELLS_PER_SIDE, dtype=torch.bool)
    loss = compute_detector_loss(
        build_detector(), some, torch.zeros(2, 3, IMAGE_PIXELS, IMAGE_PIXELS), none
    )
    assert torch.isfinite(loss) and loss > 0


def test_a_detector_is_trained_once_and_loaded_as_it_was(digits, pictures, tmp_path, capsys):
    folder = tmp_path / "box"
    train_if_missing(folder, FEW, digits[0], train_detector)
    train_if_missing(folder, FEW, digits[0], train_detector)
    assert f"{folder} is already trained" in capsys.readouterr().out
    with pytest.raises(UsageError, match="was trained with"):
        train_if_missing(folder, SingleLossTraining(steps=4, batch=4), digits[0], train_detector)
    model = TransformersModel(name=str(folder)).load()
    assert isinstance(model.module, Detector)
    assert list(model.class_names) == list(DIGIT_NAMES)
    x_CHW = ImagePreprocessor(model.preprocessing)(Image.fromarray(pictures.images[0]))
    torch.testing.assert_close(x_CHW, normalise_images(pictures.images[:1])[0])


def test_an_answer_is_about_the_digit_where_it_lies(pictures):
    place, digit, cell = (of[0][1] for of in (pictures.boxes, pictures.digits, pictures.cells))
    shifted = np.add(place, [2, -1, 3, 0]).tolist()
    mask = io.BytesIO()
    Image.fromarray(pictures.masks[0] == digit + 1).save(mask, "PNG")
    blank = {"box": None, "region": None, "phrase": None}
    rows = [
        blank | {"answer": "box", "box": shifted},
        blank | {"answer": "mask", "region": mask.getvalue()},
        blank | {"answer": "words", "phrase": DIGIT_NAMES[digit]},
    ]
    assert [hit_rates.find_digit_cell(row, pictures, 0) for row in rows] == [cell] * 3
    empty = next(c for c in range(CELLS_PER_SIDE * CELLS_PER_SIDE) if c not in pictures.cells[0])
    top, left = (CELL_PIXELS * at for at in divmod(empty, CELLS_PER_SIDE))
    absent = next(name for i, name in enumerate(DIGIT_NAMES) if i not in pictures.digits[0])
    others = [
        blank | {"answer": "box", "box": [left, top, left + 9, top + 9]},
        blank | {"answer": "words", "phrase": absent},
    ]
    assert [hit_rates.find_digit_cell(row, pictures, 0) for row in others] == [None, None]


def test_the_table_counts_first_players(pictures):
    def row(i: int, method: str, first: int, **more) -> dict:
        said = {"answer": "words", "phrase": DIGIT_NAMES[pictures.digits[i, 0]], "box": None}
        return (
            {"key": f"{i:06}", "method": method, "fingerprint": method, "objective": "insertion"}
            | {"status": "ok", "order": [first, 0], "region": None}
            | said
            | more
        )

    cells = pictures.cells[:, 0].tolist()
    rows = [row(i, "good", cells[i]) for i in range(20)]
    rows += [row(i, "half", cells[i] if i % 2 else (cells[i] + 1) % 16) for i in range(20)]
    rows += [row(0, "half", cells[0], objective="deletion"), row(1, "half", 0, fingerprint="old")]
    found = hit_rates.count_hits(rows, pictures, {"good": "good", "half": "half"})
    assert [(count.hits, count.total) for count in found.values()] == [(20, 20), (10, 20)]
    text = hit_rates.format_hit_rates({"words": found}, 0.95)
    assert "100.0 % [83.9, 100.0]" in text and "50.0 % [29.9, 70.1]" in text


@pytest.mark.thorough
def test_the_command_trains_what_it_then_explains(tmp_path, shared_ray):
    """Into a relative folder, as `make answers` does."""
    few = ["pictures=3", "explained.box.steps=1", "~explained.mask", "~explained.words"]
    few += ["methods=[random_0]", "cluster.actors=1", shared_ray]
    running = Started("answers", "out=runs/few", *few, cwd=tmp_path)
    said = running.wait()
    assert running.returncode == 0, said
    assert "box: 6 expected, 6 rows, 0 duplicates" in said
    assert (tmp_path / "runs" / "few" / "networks" / "box").is_dir()
