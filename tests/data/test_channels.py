"""Images with any number of channels and any numeric type, from the file to the report."""

import io

import numpy as np
import pytest
import torch
from PIL import Image

from pipeline.api import explain
from pipeline.data import get_dataset_fingerprint_settings
from pipeline.data.images import decode_image, read_image, read_image_size, read_sample_image
from pipeline.data.packers.folder import Folder
from pipeline.data.shards import Shards
from pipeline.errors import UsageError
from pipeline.masking.corruption import Corruption
from pipeline.models import ImagePreprocessor
from pipeline.models.timm import TimmModel
from pipeline.players import View
from pipeline.players.label_transform import transform_regions
from tests.support.files import encode, write_tar

pytestmark = pytest.mark.usefixtures("one_thread")

RNG = np.random.default_rng(0)
HU_HW = RNG.integers(-1024, 3000, (20, 30)).astype(np.int16)
SOFT_TISSUE = [40, 400]
SHOWN_HW = np.interp(HU_HW, [-160, 240], [0, 1])
BANDS_HWC = RNG.integers(0, 65536, (20, 30, 5), dtype=np.uint16)
PIXELS = RNG.integers(0, 256, (20, 30, 3), dtype=np.uint8)


def npy(numbers: np.ndarray) -> bytes:
    file = io.BytesIO()
    np.save(file, numbers)
    return file.getvalue()


def tiff(numbers: np.ndarray, **said) -> bytes:
    file = io.BytesIO()
    pytest.importorskip("tifffile").imwrite(file, numbers, **said)
    return file.getvalue()


def plain(channels: int, **said) -> dict:
    """Preprocessing that leaves pixels as they are."""
    known = {"input_size": (channels, 20, 30), "crop_pct": 1.0, "crop_mode": "squash"}
    usual = {"interpolation": "bicubic", "mean": (0.0,) * channels, "std": (1.0,) * channels}
    return known | usual | said


@pytest.mark.parametrize("channels", [1, 3])
def test_a_window_shows_the_same_of_every_file(channels):
    shifted = (HU_HW.astype(int) + 1024).astype(np.uint16)  # as PNGs of CT have it
    grey = Image.fromarray(shifted)
    files = [
        *((npy(one), 40) for one in (HU_HW, HU_HW[None], HU_HW.astype(">i2"), HU_HW.T.copy().T)),
        (npy(HU_HW.astype("f4")), 40),
        (encode(grey, "PNG"), 1064),
        (tiff(HU_HW), 40),
        (tiff(shifted, compression="zlib", byteorder=">"), 1064),
    ]
    for encoded, level in files:
        found = np.asarray(read_image(encoded, channels=channels, window=[level, 400]))
        assert found.shape == (20, 30, channels)
        assert np.abs(found - SHOWN_HW[..., None]).max() < 1e-6
    within = read_image(encode(Image.fromarray(PIXELS), "PNG"), channels=3, window=[128, 64])
    assert np.abs(within - np.interp(PIXELS, [96, 160], [0, 1])).max() < 1e-6


def test_as_many_channels_as_the_model_has_are_read_in_either_order():
    expected = BANDS_HWC / 65535
    first = np.moveaxis(BANDS_HWC, 2, 0)
    files = [npy(BANDS_HWC), npy(first), tiff(BANDS_HWC, photometric="minisblack")]
    files += [tiff(first, photometric="minisblack", planarconfig="separate")]
    files += [tiff(first, photometric="minisblack")]  # a page a band
    for encoded in files:
        assert np.abs(read_image(encoded, channels=5) - expected).max() < 1e-6
        assert read_image_size(encoded, channels=5) == (20, 30)
    few_HWC = BANDS_HWC[:4, :4]  # more bands than pixels a side
    assert np.abs(read_image(npy(few_HWC), channels=5) - few_HWC / 65535).max() < 1e-6
    clear = np.dstack([PIXELS, PIXELS[..., 0]])
    encoded = encode(Image.fromarray(clear), "PNG")
    assert np.abs(read_image(encoded, channels=4) - clear / 255).max() < 1e-6
    assert np.array_equal(
        np.asarray(read_image(encoded, channels=3)), np.asarray(decode_image(encoded))
    )


@pytest.mark.parametrize(
    ("encoded", "channels", "said"),
    [
        (npy(HU_HW), 1, r"int16 values from -10\d\d to 29\d\d, so it is unclear .*dataset.window"),
        (npy(HU_HW.astype("f4")), 3, "unclear which value is white"),
        (npy(np.full((4, 4), np.nan)), 1, "NaN"),
        (npy(BANDS_HWC), 4, "The image has 5 channels, but the model takes 4"),
        (encode(Image.fromarray(PIXELS)), 4, "The image has 3 channels, but the model takes 4"),
        (npy(np.zeros(3)), 1, r"shape \(3,\) is not an image"),
        (npy(PIXELS)[:-1], 3, "npy file cannot be read"),
        (npy(np.array([[None]])), 1, "Python objects"),
        (b"\x93NUMPY\1", 1, "npy file cannot be read"),
        (b"II*\0\x08\0\0\0\xff", 5, "TIFF cannot be read"),
    ],
)
def test_what_cannot_be_read_says_why(encoded, channels, said):
    with pytest.raises(ValueError, match=said) as caught:
        read_image(encoded, channels=channels)
    assert "\n" not in str(caught.value)


def test_a_window_is_refused_where_a_file_is_read_in_8_bits():
    levels = np.round(np.linspace(0, 4095, 600)).astype(">u2")
    content = b"P5 30 20 4095\n" + levels.tobytes()
    with pytest.raises(ValueError, match=r"PPM of this bit depth.*dataset.window"):
        read_image(content, channels=1, window=[2000, 100])
    for wrong in ([40], [40, 0], [40, -1], ["a", 2], [40, float("nan")]):
        with pytest.raises(UsageError, match=r"dataset.window=.*\[level,width\]"):
            Shards(name="x", shards="x.tar", window=wrong)


def test_arrays_are_resized_like_photographs():
    """Up to the rounding of 8 bits, which Pillow does twice."""
    photo = Image.fromarray(PIXELS).resize((90, 60))
    for mode in ("center", "squash", "border"):
        known = plain(3, input_size=(3, 32, 32), interpolation="bilinear", crop_mode=mode)
        known |= {"mean": (0.4, 0.5, 0.6), "crop_pct": 0.9}
        seen = ImagePreprocessor(known)
        assert (seen(photo) - seen(np.asarray(photo) / 255)).abs().max() < 2 / 255


def test_from_a_tar_to_what_is_shown(tmp_path, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path))
    members = {"a.npy": npy(HU_HW), "b.npy": npy(PIXELS), "b.png": encode(Image.new("L", (9, 9)))}
    shards = str(write_tar(tmp_path / "x.tar", members))
    data = Shards(name="x", shards=shards, window=[40, 400])
    a, b = (data.read(ref) for ref in data.index())
    assert b.encoded == members["b.png"]  # beside a photograph an array is none
    x_CHW = ImagePreprocessor(plain(1))(read_sample_image(a, 1))
    shown = np.round(SHOWN_HW * 255)
    pixels_HWC = View(x_CHW, plain(1), a).pixels_HWC
    assert np.abs(pixels_HWC - shown[..., None]).max() <= 1 and pixels_HWC.shape == (20, 30, 3)
    many = ImagePreprocessor(plain(5))(read_image(npy(BANDS_HWC), channels=5))
    first = np.round(BANDS_HWC[..., :3] / 65535 * 255)
    assert np.abs(View(many, plain(5)).pixels_HWC - first).max() <= 1
    found = transform_regions(
        torch.arange(600).reshape(20, 30), plain(1)
    )  # label maps of grey images
    assert torch.equal(found, torch.arange(600).reshape(20, 30))


def test_only_a_window_that_is_set_is_part_of_addresses():
    node = {"name": "x", "label": "cls", "exif": None}
    assert get_dataset_fingerprint_settings(
        node | {"window": None}
    ) == get_dataset_fingerprint_settings(node)
    assert get_dataset_fingerprint_settings(node | {"window": [40, 400]})["window"] == [40, 400]


def test_folders_of_arrays_are_images_where_there_are_no_photographs(tmp_path):
    np.save(tmp_path / "a.npy", PIXELS)
    assert [entry.key for entry in Folder(root=str(tmp_path)).entries()] == ["a"]
    Image.fromarray(PIXELS).save(tmp_path / "a.png")
    folder = Folder(root=str(tmp_path))
    assert [entry.extension for entry in folder.entries()] == ["png"]
    assert folder.left_out == [f"{tmp_path}/a.npy"]


@pytest.fixture(scope="module")
def of_four():
    kwargs = {"num_classes": 5, "in_chans": 4}
    return TimmModel(name="test_efficientnet", weights="random", kwargs=kwargs).load()


def test_a_model_of_four_channels_explains_files_and_arrays(of_four, tmp_path):
    clear = RNG.integers(0, 256, (160, 160, 4), dtype=np.uint8)
    Image.fromarray(clear).save(tmp_path / "x.png")
    np.save(tmp_path / "x.npy", clear)
    mean, std = of_four.preprocessing["mean"][0], of_four.preprocessing["std"][0]
    x_CHW = (torch.tensor(clear / 255).permute(2, 0, 1).float() - mean) / std
    known = dict(of_four.preprocessing) | {"crop_pct": 1.0}
    exact = type(of_four)(module=of_four.module, preprocessing=known)
    expected = exact.logits(x_CHW[None]).softmax(1).amax().item()
    given = [tmp_path / "x.png", tmp_path / "x.npy", clear, clear.transpose(2, 0, 1)]
    found = explain(exact, [*given, Image.fromarray(clear), x_CHW], grid=2, method="random_0")
    assert [c.probability[-1] for c in found.curve] == pytest.approx([expected] * 6, abs=1e-5)
    assert np.array_equal(found.pixels[0], clear[..., :3])


def test_a_mean_of_other_channels_than_the_models_is_refused():
    kwargs = {"num_classes": 5, "in_chans": 4}
    made = TimmModel(
        name="test_efficientnet",
        weights="random",
        kwargs=kwargs,
        preprocessing={"mean": (0.1, 0.2, 0.3)},
    )
    with pytest.raises(UsageError, match=r"preprocessing.mean has 3 values, but the model reads 4"):
        _ = made.load().transform


MASKINGS = ("zero", "mean", "black", "blur", "linear_imputation", "fgsm", "pgd")


@pytest.mark.parametrize("masking", MASKINGS)
def test_every_masking_hides_any_number_of_channels(masking, of_four):
    x_CHW = torch.randn(4, 160, 160, generator=torch.Generator().manual_seed(0))
    found = explain(of_four, x_CHW, method="random_0", grid=2, masking=masking)
    whole = of_four.logits(x_CHW[None]).softmax(1)[0, found.target[0]].item()
    assert found.curve[0].probability[-1] == pytest.approx(whole, abs=1e-5)
    assert found.curve[0].probability[0] != pytest.approx(whole, abs=1e-6)


def test_corruptions_are_for_colours_and_grey(of_four):
    pytest.importorskip("imagecorruptions")
    masking = Corruption(kind="gaussian_noise", severity=1)
    with pytest.raises(UsageError, match=r"masking.kind=gaussian_noise: .*reads 4 channels"):
        masking.fill(of_four, torch.zeros(4, 160, 160))
    grey = type(of_four)(module=of_four.module, preprocessing=plain(1, input_size=(1, 64, 64)))
    fill_CHW = masking.fill(grey, torch.full((1, 64, 64), 0.5))
    assert fill_CHW.shape == (1, 64, 64) and 0.05 < fill_CHW.std() < 0.11  # 0.08 in the package
