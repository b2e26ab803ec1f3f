"""A colour of a masking is what the caller's own preprocessing makes of that colour."""

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image, ImageOps
from torch import nn
from torch.testing import assert_close
from torch.utils.data import TensorDataset
from torchvision.transforms.functional import resize, to_tensor

from pixel_quorum import explain
from pixel_quorum.api import command_inputs
from pixel_quorum.api.dataset_objects import store_dataset
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.adversarial import Adversarial
from pixel_quorum.inference.masking.black import Black
from pixel_quorum.inference.masking.corruption import Corruption
from pixel_quorum.inference.masking.linear_imputation import LinearImputation
from pixel_quorum.inference.masking.protocol import ImageCoalitions
from pixel_quorum.models import Model
from pixel_quorum.models.preprocessing import build_resize_config
from tests.support import plain_curves as plain

pytestmark = pytest.mark.usefixtures("without_report")

IMAGES = plain.draw_images()
BLACK = Image.new("RGB", IMAGES[0].size)


def add_complement(image):
    return torch.cat([to_tensor(image), 1 - to_tensor(image)])


def standardise(image):
    return (to_tensor(image) - to_tensor(image).mean()) / (to_tensor(image).std() + 1e-6)


def convert_to_bgr(image):
    return plain.TRANSFORM(image).flip(0)


LINEAR = {
    "six channels": add_complement,
    "inverted": lambda image: 1 - to_tensor(image),
    "BGR": convert_to_bgr,
    "Caffe": lambda x: 255 * to_tensor(x).flip(0) - torch.tensor([104, 117, 123.0])[:, None, None],
    "0 to 255": lambda image: 255 * to_tensor(ImageOps.mirror(image)),
    "grey": lambda image: (to_tensor(ImageOps.mirror(image).convert("L")) - 0.13) / 0.31,
    "YCbCr": lambda image: to_tensor(image.convert("YCbCr")),
    "overshoot": lambda image: resize(plain.TRANSFORM(image), [48, 48], Image.BICUBIC),
}
CURVED = {
    "logarithm": lambda image: (to_tensor(image) + 0.1).log(),
    "min-max": lambda image: 2 * to_tensor(ImageOps.autocontrast(image)) - 1,
}


class Finished:
    """Applies its own transform, as the data sets of torchvision do."""

    def __init__(self, transform):
        self.transform = transform

    def __len__(self):
        return len(IMAGES)

    def __getitem__(self, index):
        return self.transform(IMAGES[index]), 0


def build_network(n_channels: int) -> nn.Module:
    network = plain.build_cnn()
    network[0] = nn.Conv2d(n_channels, 8, 3)
    return plain.randomise(network)


def build_model(data, transform, directory, n_channels: int) -> Model:
    stored = store_dataset(data, transform, directory, n_channels)
    assert stored.data_config
    network = build_network(n_channels)
    return Model(module=network, preprocessing=stored.data_config, palette=stored.palette)


def stack_inputs(transform) -> TensorDataset:
    return TensorDataset(torch.stack([*map(transform, IMAGES)]), torch.zeros(2, dtype=torch.long))


@pytest.mark.parametrize("is_finished", [False, True])
@pytest.mark.parametrize("name", LINEAR | CURVED)
def test_colours_are_those_that_the_transform_gives(name, is_finished, tmp_path):
    transform = (LINEAR | CURVED)[name]
    black_CHW = transform(BLACK)
    arguments = (Finished(transform), None) if is_finished else (IMAGES, transform)
    model = build_model(*arguments, tmp_path, len(black_CHW))
    assert_close(Black().fill(model, black_CHW), black_CHW[:, :1, :1], atol=1e-3, rtol=0)
    if name in CURVED:
        with pytest.raises(UsageError, match="cannot be recovered"):
            model.normalise(0.4)
    else:
        grey_C11 = transform(Image.new("RGB", BLACK.size, (102,) * 3))[:, :1, :1]
        assert_close(model.normalise(0.4), grey_C11, atol=0.01, rtol=1e-3)


@pytest.mark.parametrize("transform", [add_complement, to_tensor, lambda x: 255 * to_tensor(x)])
def test_plain_pixels_need_no_transform(transform, tmp_path):
    black_CHW = transform(BLACK)
    model = build_model(stack_inputs(transform), None, tmp_path, len(black_CHW))
    assert_close(model.normalise(0), black_CHW[:, :1, :1])


def test_noise_and_attacks_keep_the_complement_of_six_channels(tmp_path):
    model, image_CHW = build_model(IMAGES, add_complement, tmp_path, 6), add_complement(IMAGES[0])
    imputation = LinearImputation(noise=0.1)
    begun = imputation.begin(model, image_CHW, torch.arange(32).expand(32, 32) // 16)
    (imputed_CHW,) = imputation.compose(
        model, [ImageCoalitions(begun, torch.tensor([[True, False]]))]
    )
    attacked_CHW = Adversarial(attack="fgsm").fill(model, image_CHW)
    assert float((attacked_CHW - image_CHW).abs().max()) == pytest.approx(8 / 255, abs=1e-5)
    for filled_CHW in (imputed_CHW, attacked_CHW):
        assert_close(filled_CHW[3:], 1 - filled_CHW[:3], atol=1e-3, rtol=0)


@pytest.mark.parametrize("transform", [add_complement, convert_to_bgr, None])
def test_a_corruption_edits_the_rgb_image(transform, tmp_path, monkeypatch):
    def remove_red(_, pixels_HWC):
        return pixels_HWC * np.array([0, 1, 1], np.uint8)

    monkeypatch.setattr(Corruption, "_corrupt", remove_red)
    if transform:
        model = build_model(IMAGES, transform, tmp_path, len(transform(BLACK)))
    else:
        config = build_resize_config((3, 32, 32), 0.4, 0.2) | {"rgb_channels": (2, 1, 0)}
        model = Model(module=build_network(3), preprocessing=config)
        transform = model.transform
    expected_CHW = transform(Image.fromarray(remove_red(None, np.asarray(IMAGES[0]))))
    assert_close(Corruption(kind="fog").fill(model, transform(IMAGES[0])), expected_CHW)


def test_only_the_rows_with_a_wrong_colour_are_replaced(tmp_path, monkeypatch):
    network, folder = build_network(6), plain.save_images(tmp_path / "photos", IMAGES)

    def compare(masking: str):
        arguments = (network, folder, tmp_path / "run", f"masking={masking}")
        return plain.compare(*arguments, transform=add_complement)

    def list_fingerprints(masking: str) -> set[str]:
        rows = pq.read_table(tmp_path / "run/results").to_pylist()
        return {row["fingerprint"] for row in rows if row["masking"] == masking}

    with monkeypatch.context() as earlier:
        earlier.setattr(command_inputs, "format_palette", lambda *_: [])
        compare("black"), compare("zero")
    wrong, right = list_fingerprints("black"), list_fingerprints("zero")
    result = compare("black")
    inputs = [*map(add_complement, IMAGES)]
    plain.assert_plain_aucs(result, network, inputs, add_complement(BLACK))
    assert "black is (0, 0, 0, 1, 1, 1)" in result.statement
    assert "after the normalisation [" in compare("zero").statement
    assert list_fingerprints("black").isdisjoint(wrong) and list_fingerprints("zero") == right


def test_a_standardised_image_has_no_black(tmp_path):
    network = build_network(3)

    def compare(*settings, **arguments):
        return plain.compare(
            network, IMAGES, tmp_path, *settings, transform=standardise, **arguments
        )

    with pytest.raises(UsageError, match=r"^masking: .*which values are black"):
        compare("masking=black")
    with pytest.raises(UsageError, match=r"^metrics\.chefer_positive: .*which values are black"):
        compare(metrics="chefer_positive")
    assert "mean colour" not in compare(metrics=["regions", "imputed"]).statement


def test_explain_uses_the_black_of_its_transform():
    network, inputs = build_network(6), []
    network.register_forward_pre_hook(lambda _, args: inputs.extend(args[0].clone()))
    explain(network, IMAGES[0], transform=add_complement, masking="black", grid=2, output="softmax")
    assert any(torch.equal(x, add_complement(BLACK)) for x in inputs)
    with pytest.raises(UsageError, match="which values are black"):
        explain(
            build_network(3),
            IMAGES[0],
            transform=standardise,
            masking="black",
            grid=2,
            output="softmax",
        )


@pytest.mark.parametrize(
    ("transform", "colour"),
    [
        (to_tensor, "black"),
        (lambda image: 2 * to_tensor(image) - 1, "mid-grey"),
        (plain.TRANSFORM, "the mean colour"),
    ],
)
def test_the_statement_names_the_colour_of_zero(transform, colour):
    result = explain(
        build_network(3),
        IMAGES[0],
        transform=transform,
        method="random_0",
        grid=2,
        output="softmax",
    )
    assert f"set to 0 after the normalisation ({colour})" in result.statement
