"""The API reads batches, data loaders and generators correctly, with few images in memory."""

import weakref

import numpy as np
import pytest
import torch
from PIL import Image
from torch.utils.data import DataLoader, TensorDataset

from pipeline.api import explain, judge, runner, value_function
from pipeline.api.result_arrays import ArrayBlocks
from pipeline.errors import UsageError
from tests.api.test_inputs import PIXELS, READ, X_CHW, network

pytestmark = pytest.mark.usefixtures("one_thread")

X_BCHW = torch.stack([X_CHW, X_CHW.flip(-1), -X_CHW, X_CHW.roll(9, 1)])
LABELS_B = torch.tensor([0, 1, 2, 3])
LOADER = DataLoader(TensorDataset(X_BCHW, LABELS_B), batch_size=2)
GIVEN = {"grid": 2, "transform": READ, "method": "random_0"}


def ends(found) -> list[float]:
    """The target's probability in whole images."""
    return [curve.probability[-1] for curve in found.curve]


@pytest.mark.parametrize(
    "images",
    [
        pytest.param(lambda: LOADER, id="loader"),
        pytest.param(lambda: [X_BCHW, LABELS_B], id="images and labels"),
        pytest.param(lambda: {"pixel_values": X_BCHW, "labels": LABELS_B}, id="pixel_values"),
        pytest.param(lambda: {"image": X_BCHW, "label": LABELS_B}, id="image"),
        pytest.param(lambda: (x_CHW for x_CHW in X_BCHW), id="generator"),
        pytest.param(lambda: X_BCHW.double().requires_grad_(), id="with a gradient"),
    ],
)
def test_batches_are_their_images(images):
    logits_BK = network().eval()(X_BCHW)
    found = explain(network(), images(), target=LABELS_B, **GIVEN)
    expected_B = logits_BK.softmax(1)[range(4), LABELS_B].detach().numpy()
    assert found.target == [0, 1, 2, 3] and ends(found) == pytest.approx(expected_B, abs=1e-5)
    predicted = explain(network(), images(), target=logits_BK.argmax(1), **GIVEN)
    assert predicted.target == predicted.prediction == logits_BK.argmax(1).tolist()


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16])
def test_modules_and_images_of_half_precision(dtype):
    module = network().eval().to(dtype)
    expected_B = module(X_BCHW.to(dtype)).float().softmax(1)[:, 2].detach().numpy()
    for images in (X_BCHW, X_BCHW.to(dtype)):
        found = explain(module, images, target=2, **GIVEN | {"method": "gradcam"})
        assert ends(found) == pytest.approx(expected_B, abs=1e-2)


def test_a_generator_has_as_many_images_as_classes_and_maps():
    for classes, said in ((3, "values for 3 images, but there are more"), (5, "there are 4")):
        with pytest.raises(UsageError, match=f"target: .*{said}"):
            explain(network(), iter(X_BCHW), target=[1] * classes, **GIVEN)
    with pytest.raises(UsageError, match="attributions_BHW: It has values for 3"):
        judge(torch.rand(3, 32, 32), network(), iter(X_BCHW), grid=2, transform=READ)
    for none in ([], iter(())):
        with pytest.raises(UsageError, match="There are no images"):
            explain("no model is looked for", none)
    with pytest.raises(UsageError, match="image: There are 4 images, but a game belongs to one"):
        value_function(network(), iter(X_BCHW), grid=2, transform=READ)


def test_a_file_that_is_missing_is_told_before_any_is_explained():
    def never(image):
        raise AssertionError("read too early")

    images = [Image.fromarray(PIXELS)] * 20
    with pytest.raises(UsageError, match=r"images\[20\]='nowhere.png': No such file"):
        explain(network(), [*images, "nowhere.png"], grid=2, transform=never)


@pytest.mark.parametrize("form", [list, iter])
def test_images_are_read_when_their_turn_comes_and_released(form, tmp_path, monkeypatch):
    monkeypatch.setitem(runner.MAX_IN_FLIGHT_BY_DEVICE, "cpu", 4)
    Image.fromarray(PIXELS).save(tmp_path / "x.png")
    read: list[weakref.ref] = []
    alive = []

    def tracked(image: Image.Image) -> torch.Tensor:
        pixels_CHW = np.asarray(image, np.float32).transpose(2, 0, 1) / 255
        read.append(weakref.ref(pixels_CHW))
        alive.append(sum(one() is not None for one in read))
        return torch.from_numpy(pixels_CHW)  # which keeps the array

    found = explain(network(), form([tmp_path / "x.png"] * 40), **GIVEN | {"transform": tracked})
    assert len(found.pixels) == 40 and np.array_equal(found.pixels[39], PIXELS)
    assert len(read) >= 40 and max(alive) <= 4 + 8 + 1
    assert sum(one() is not None for one in read) == 0
    assert found.regions[0].dtype == np.int64 and found.heat_BHW.shape == (40, 32, 32)


def test_arrays_are_kept_side_by_side():
    blocks = ArrayBlocks(2)
    given = [np.full((2, 3), i, kind) for i in range(5) for kind in (np.uint8, np.int64)]
    kept = [blocks.store(one) for one in given]
    assert all(
        np.array_equal(a, b) and a.dtype == b.dtype for a, b in zip(kept, given, strict=True)
    )
    assert kept[0].base is kept[2].base and kept[4].base is not kept[0].base
    assert np.shares_memory(blocks.store(kept[-1], shared=True), kept[-1])
    assert not np.shares_memory(blocks.store(kept[-1]), kept[-1])


def test_nothing_is_drawn_where_no_terminal_is(capfd, monkeypatch):
    monkeypatch.setattr(runner, "PROGRESS_DELAY_S", 0)
    explain(network(), X_BCHW, **GIVEN)
    assert capfd.readouterr() == ("", "")
