"""Images with any number of channels and any numeric type, from the file to the report."""

import io

import numpy as np
import pytest
import torch
from PIL import Image

from pixel_quorum.api import explain
from pixel_quorum.data import get_dataset_fingerprint_settings
from pixel_quorum.data.decoding.images import (
    decode_image,
    read_image,
    read_image_size,
    read_sample_image,
)
from pixel_quorum.data.packers.folder import Folder
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.corruption import Corruption
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.label_transform import transform_regions
from pixel_quorum.models import ImagePreprocessor
from pixel_quorum.models.timm import TimmModel
from tests.support.files import encode, write_tar

pytestmark = pytest.mark.usefixtures("one_thread")

RNG = np.random.default_rng(0)
HU_HW = RNG.integers(-1024, 3000, (20, 30)).astype(np.int16)
SOFT_TISSUE = [40, 400]
WINDOWED_HW = np.interp(HU_HW, [-160, 240], [0, 1])
BANDS_HWC = RNG.integers(0, 65536, (20, 30, 5), dtype=np.uint16)
PIXELS = RNG.integers(0, 256, (20, 30, 3), dtype=np.uint8)


def encode_npy(numbers: np.ndarray) -> bytes:
    file = io.BytesIO()
    np.save(file, numbers)
    return file.getvalue()


def encode_tiff(numbers: np.ndarray, **options) -> bytes:
    file = io.BytesIO()
    pytest.importorskip("tifffile").imwrite(file, numbers, **options)
    return file.getvalue()


def build_preprocessing(channels: int, **options) -> dict:
    """Return preprocessing settings that leave pixels unchanged."""
    preprocessing = {"input_size": (channels, 20, 30), "crop_pct": 1.0, "crop_mode": "squash"}
    usual = {"interpolation": "bicubic", "mean": (0.0,) * channels, "std": (1.0,) * channels}
    return preprocessing | usual | options


@pytest.mark.parametrize("channels", [1, 3])
def test_a_window_gives_the_same_pixels_in_every_file_format(channels):
    shifted = (HU_HW.astype(int) + 1024).astype(np.uint16)  # CT scans in PNGs have this offset.
    grey = Image.fromarray(shifted)
    files = [
        *(
            (encode_npy(array), 40)
            for array in (HU_HW, HU_HW[None], HU_HW.astype(">i2"), HU_HW.T.copy().T)
        ),
        (encode_npy(HU_HW.astype("f4")), 40),
        (encode(grey, "PNG"), 1064),
        (encode_tiff(HU_HW), 40),
        (encode_tiff(shifted, compression="zlib", byteorder=">"), 1064),
    ]
    for encoded, level in files:
        pixels_HWC = np.asarray(read_image(encoded, channels=channels, window=[level, 400]))
        assert pixels_HWC.shape == (20, 30, channels)
        assert np.abs(pixels_HWC - WINDOWED_HW[..., None]).max() < 1e-6
    windowed_HWC = read_image(encode(Image.fromarray(PIXELS), "PNG"), channels=3, window=[128, 64])
    assert np.abs(windowed_HWC - np.interp(PIXELS, [96, 160], [0, 1])).max() < 1e-6


def test_channels_may_be_the_first_or_last_axis():
    expected = BANDS_HWC / 65535
    bands_CHW = np.moveaxis(BANDS_HWC, 2, 0)
    files = [
        encode_npy(BANDS_HWC),
        encode_npy(bands_CHW),
        encode_tiff(BANDS_HWC, photometric="minisblack"),
    ]
    files += [encode_tiff(bands_CHW, photometric="minisblack", planarconfig="separate")]
    files += [encode_tiff(bands_CHW, photometric="minisblack")]  # Each page holds one band.
    for encoded in files:
        assert np.abs(read_image(encoded, channels=5) - expected).max() < 1e-6
        assert read_image_size(encoded, channels=5) == (20, 30)
    small_HWC = BANDS_HWC[:4, :4]  # There are more bands than rows or columns.
    assert np.abs(read_image(encode_npy(small_HWC), channels=5) - small_HWC / 65535).max() < 1e-6
    rgba_HWC = np.dstack([PIXELS, PIXELS[..., 0]])
    encoded = encode(Image.fromarray(rgba_HWC), "PNG")
    assert np.abs(read_image(encoded, channels=4) - rgba_HWC / 255).max() < 1e-6
    assert np.array_equal(
        np.asarray(read_image(encoded, channels=3)), np.asarray(decode_image(encoded))
    )


@pytest.mark.parametrize(
    ("encoded", "channels", "message"),
    [
        (
            encode_npy(HU_HW),
            1,
            r"int16 values from -10\d\d to 29\d\d, so it is unclear .*dataset.window",
        ),
        (encode_npy(HU_HW.astype("f4")), 3, "unclear which value is white"),
        (encode_npy(np.full((4, 4), np.nan)), 1, "NaN"),
        (encode_npy(BANDS_HWC), 4, "The image has 5 channels, but the model takes 4"),
        (encode(Image.fromarray(PIXELS)), 4, "The image has 3 channels, but the model takes 4"),
        (encode_npy(np.zeros(3)), 1, r"shape \(3,\) is not an image"),
        (encode_npy(PIXELS)[:-1], 3, "npy file cannot be read"),
        (encode_npy(np.array([[None]])), 1, "Python objects"),
        (b"\x93NUMPY\1", 1, "npy file cannot be read"),
        (b"II*\0\x08\0\0\0\xff", 5, "TIFF cannot be read"),
    ],
)
def test_an_unreadable_array_gives_a_one_line_reason(encoded, channels, message):
    with pytest.raises(ValueError, match=message) as caught:
        read_image(encoded, channels=channels)
    assert "\n" not in str(caught.value)


def test_intensity_window_is_refused_if_invalid_or_decoded_in_8_bits():
    levels = np.round(np.linspace(0, 4095, 600)).astype(">u2")
    content = b"P5 30 20 4095\n" + levels.tobytes()
    with pytest.raises(ValueError, match=r"PPM of this bit depth.*dataset.window"):
        read_image(content, channels=1, window=[2000, 100])
    for wrong in ([40], [40, 0], [40, -1], ["a", 2], [40, float("nan")]):
        with pytest.raises(UsageError, match=r"dataset.window=.*\[level,width\]"):
            Shards(name="x", shards="x.tar", window=wrong)


def test_arrays_are_resized_like_photographs():
    """The results differ by the rounding to 8 bits, which Pillow does twice."""
    photo = Image.fromarray(PIXELS).resize((90, 60))
    for mode in ("center", "squash", "border"):
        preprocessing = build_preprocessing(
            3, input_size=(3, 32, 32), interpolation="bilinear", crop_mode=mode
        )
        preprocessing |= {"mean": (0.4, 0.5, 0.6), "crop_pct": 0.9}
        preprocess = ImagePreprocessor(preprocessing)
        assert (preprocess(photo) - preprocess(np.asarray(photo) / 255)).abs().max() < 2 / 255


def test_arrays_keep_their_values_from_tar_to_display(tmp_path, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path))
    members = {
        "a.npy": encode_npy(HU_HW),
        "b.npy": encode_npy(PIXELS),
        "b.png": encode(Image.new("L", (9, 9))),
    }
    shards = str(write_tar(tmp_path / "x.tar", members))
    data = Shards(name="x", shards=shards, window=[40, 400])
    a, b = (data.read(ref) for ref in data.index())
    assert b.encoded == members["b.png"]  # An ordinary image is preferred to an array.
    x_CHW = ImagePreprocessor(build_preprocessing(1))(read_sample_image(a, 1))
    expected_HW = np.round(WINDOWED_HW * 255)
    pixels_HWC = View(x_CHW, build_preprocessing(1), a).pixels_HWC
    assert np.abs(pixels_HWC - expected_HW[..., None]).max() <= 1 and pixels_HWC.shape == (
        20,
        30,
        3,
    )
    bands_CHW = ImagePreprocessor(build_preprocessing(5))(
        read_image(encode_npy(BANDS_HWC), channels=5)
    )
    first_bands_HWC = np.round(BANDS_HWC[..., :3] / 65535 * 255)
    assert np.abs(View(bands_CHW, build_preprocessing(5)).pixels_HWC - first_bands_HWC).max() <= 1
    regions_HW = transform_regions(
        torch.arange(600).reshape(20, 30), build_preprocessing(1)
    )  # Grey images may have label maps too.
    assert torch.equal(regions_HW, torch.arange(600).reshape(20, 30))


def test_the_window_enters_the_fingerprint_only_if_set():
    node = {"name": "x", "label": "cls", "exif": None}
    assert get_dataset_fingerprint_settings(
        node | {"window": None}
    ) == get_dataset_fingerprint_settings(node)
    assert get_dataset_fingerprint_settings(node | {"window": [40, 400]})["window"] == [40, 400]


def test_array_files_are_read_if_a_folder_has_no_image_files(tmp_path):
    np.save(tmp_path / "a.npy", PIXELS)
    assert [entry.key for entry in Folder(root=str(tmp_path)).entries()] == ["a"]
    Image.fromarray(PIXELS).save(tmp_path / "a.png")
    folder = Folder(root=str(tmp_path))
    assert [entry.extension for entry in folder.entries()] == ["png"]
    assert folder.describe().left_out == [("a.npy", "not an image")]


@pytest.fixture(scope="module")
def four_channel_model():
    kwargs = {"num_classes": 5, "in_chans": 4}
    return TimmModel(name="test_efficientnet", weights="random", kwargs=kwargs).load()


def test_a_model_of_four_channels_explains_files_and_arrays(four_channel_model, tmp_path):
    rgba_HWC = RNG.integers(0, 256, (160, 160, 4), dtype=np.uint8)
    Image.fromarray(rgba_HWC).save(tmp_path / "x.png")
    np.save(tmp_path / "x.npy", rgba_HWC)
    mean, std = (
        four_channel_model.preprocessing["mean"][0],
        four_channel_model.preprocessing["std"][0],
    )
    x_CHW = (torch.tensor(rgba_HWC / 255).permute(2, 0, 1).float() - mean) / std
    preprocessing = dict(four_channel_model.preprocessing) | {"crop_pct": 1.0}
    uncropped_model = type(four_channel_model)(
        module=four_channel_model.module, preprocessing=preprocessing
    )
    expected = uncropped_model.logits(x_CHW[None]).softmax(1).amax().item()
    images = [tmp_path / "x.png", tmp_path / "x.npy", rgba_HWC, rgba_HWC.transpose(2, 0, 1)]
    result = explain(
        uncropped_model, [*images, Image.fromarray(rgba_HWC), x_CHW], grid=2, method="random_0"
    )
    assert [c.probability[-1] for c in result.curve] == pytest.approx([expected] * 6, abs=1e-5)
    assert np.array_equal(result.pixels[0], rgba_HWC[..., :3])


def test_a_mean_with_the_wrong_channel_count_is_refused():
    kwargs = {"num_classes": 5, "in_chans": 4}
    loader = TimmModel(
        name="test_efficientnet",
        weights="random",
        kwargs=kwargs,
        preprocessing={"mean": (0.1, 0.2, 0.3)},
    )
    with pytest.raises(UsageError, match=r"preprocessing.mean has 3 values, but the model reads 4"):
        _ = loader.load().transform


MASKINGS = ("zero", "mean", "black", "blur", "linear_imputation", "fgsm", "pgd")


@pytest.mark.parametrize("masking", MASKINGS)
def test_every_masking_hides_any_number_of_channels(masking, four_channel_model):
    x_CHW = torch.randn(4, 160, 160, generator=torch.Generator().manual_seed(0))
    result = explain(four_channel_model, x_CHW, method="random_0", grid=2, masking=masking)
    unmasked_probability = (
        four_channel_model.logits(x_CHW[None]).softmax(1)[0, result.target[0]].item()
    )
    assert result.curve[0].probability[-1] == pytest.approx(unmasked_probability, abs=1e-5)
    assert result.curve[0].probability[0] != pytest.approx(unmasked_probability, abs=1e-6)


def test_corruptions_accept_grey_but_refuse_four_channels(four_channel_model):
    pytest.importorskip("imagecorruptions")
    masking = Corruption(kind="gaussian_noise", severity=1)
    with pytest.raises(UsageError, match=r"masking.kind=gaussian_noise: .*reads 4 channels"):
        masking.fill(four_channel_model, torch.zeros(4, 160, 160))
    grey = type(four_channel_model)(
        module=four_channel_model.module,
        preprocessing=build_preprocessing(1, input_size=(1, 64, 64)),
    )
    fill_CHW = masking.fill(grey, torch.full((1, 64, 64), 0.5))
    assert fill_CHW.shape == (1, 64, 64) and 0.05 < fill_CHW.std() < 0.11  # The package uses 0.08.
