"""Choosing the image among the files of a tar: links, several images, dots and system files."""

import hashlib
import io
import tarfile

import numpy as np
import pytest
from PIL import Image

from pixel_quorum.data.shards import Shards
from pixel_quorum.data.summary import summarize_dataset
from pixel_quorum.data.tar.tar_index import load_tar_index
from pixel_quorum.errors import UsageError
from tests.support.files import encode, write_tar

PHOTO, MASK = (Image.new("RGB", (24, 16), colour) for colour in ("red", "black"))


@pytest.fixture(autouse=True)
def _own_cache(tmp_path_factory, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path_factory.mktemp("cache")))


def open_tar(tmp_path, members: dict[str, bytes], **options) -> Shards:
    return Shards(name="x", shards=str(write_tar(tmp_path / "x.tar", members)), **options)


@pytest.mark.parametrize("order", [1, -1])
def test_the_jpeg_is_preferred_to_its_mask_in_any_member_order(tmp_path, order, caplog):
    photo, mask = encode(PHOTO), encode(MASK, "PNG")
    names = {"a.jpg": photo, "a.png": mask, "a.seg.png": mask, "a.depth.png": mask, "b.png": mask}
    members = dict([*names.items()][::order])
    data = open_tar(tmp_path, members)
    images_by_key = {ref.key: data.read(ref).encoded for ref in data.index()}
    assert images_by_key == {"a": photo, "b": mask}
    for kind, content in (("png", mask), ("depth.PNG", mask), ("jpg", photo)):
        data = open_tar(tmp_path, members, image=kind)
        ref = next(ref for ref in data.index() if ref.key == "a")
        assert data.read(ref).encoded == content
    with pytest.raises(ValueError, match="no member jpg"):
        data.read(next(ref for ref in data.index() if ref.key == "b"))
    assert not caplog.records


NOISE_HWC = np.random.default_rng(0).integers(0, 256, (48, 48, 3), np.uint8)
NOISE, DISC = Image.fromarray(NOISE_HWC), Image.radial_gradient("L").point(lambda x: 255 * (x < 99))


@pytest.mark.parametrize(
    ("jpg", "png"), [(NOISE.resize((8, 8)), NOISE), (DISC, NOISE), (NOISE, NOISE.convert("L"))]
)
def test_two_images_need_a_choice_unless_the_second_is_a_mask(tmp_path, jpg, png):
    members = {"a.jpg": encode(jpg), "a.png": encode(png, "PNG")}
    with pytest.raises(UsageError, match=r"dataset\.image=jpg or dataset\.image=png"):
        list(open_tar(tmp_path, members).index())
    data = open_tar(tmp_path, members, image="png")
    assert [data.read(ref).encoded for ref in data.index()] == [members["a.png"]]


@pytest.mark.parametrize("mode", ["RGB", "L"])
def test_a_soft_mask_or_an_array_beside_an_image_needs_no_choice(tmp_path, mode):
    photo = encode(Image.fromarray(np.tile(NOISE_HWC, (2, 2, 1))).convert(mode))
    np.save(array := io.BytesIO(), NOISE_HWC)
    members = {"a.jpg": photo, "a.png": encode(DISC.resize((96, 96)), "PNG")}
    data = open_tar(tmp_path, members | {"a.npy": array.getvalue()})
    assert [data.read(ref).encoded for ref in data.index()] == [photo]


@pytest.mark.parametrize("kind", ["GIF", "AVIF", "JPEG2000", "PPM", "BMP", "WEBP", "TIFF"])
def test_images_of_every_format_are_found_by_their_extension(tmp_path, kind):
    from pixel_quorum.data import EXTENSIONS_BY_FORMAT

    content = encode(PHOTO, kind)
    data = open_tar(
        tmp_path, {f"{i}.{e.upper()}": content for i, e in enumerate(EXTENSIONS_BY_FORMAT[kind])}
    )
    assert [data.read(ref).encoded for ref in data.index()] == [content] * len(
        EXTENSIONS_BY_FORMAT[kind]
    )


def test_links_lead_to_their_files(tmp_path):
    photo = encode(PHOTO)
    with tarfile.open(tmp_path / "x.tar", "w") as tar:

        def add(name: str, content: bytes = b"", kind: bytes = tarfile.REGTYPE, to: str = ""):
            info = tarfile.TarInfo(name)
            info.size, info.type, info.linkname = len(content), kind, to
            tar.addfile(info, io.BytesIO(content))

        add("a/late.jpg", kind=tarfile.SYMTYPE, to=f"../{'deep/' * 30}blob")
        add("a/x.jpg", photo)
        add("a/x.cls", b"7")
        add("b/y.jpg", kind=tarfile.LNKTYPE, to="a/x.jpg")
        add("b/y.cls", kind=tarfile.SYMTYPE, to="../a/x.cls")
        add("b/z.jpg", kind=tarfile.SYMTYPE, to="y.jpg")
        add("b/lost.jpg", kind=tarfile.SYMTYPE, to="/elsewhere/lost.jpg")
        add("b/round.jpg", kind=tarfile.SYMTYPE, to="square.jpg")
        add("b/square.jpg", kind=tarfile.SYMTYPE, to="round.jpg")
        add("notes.txt", kind=tarfile.SYMTYPE, to="/elsewhere/notes.txt")
        add(f"{'deep/' * 30}blob", photo)
    data = Shards(name="x", shards=str(tmp_path / "x.tar"))
    refs = {ref.key: ref for ref in data.index()}
    broken_keys = {key for key, ref in refs.items() if ref.error}
    assert broken_keys == {"b/lost", "b/round", "b/square"}
    samples = {key: data.read(ref) for key, ref in refs.items() if key not in broken_keys}
    assert {key: s.label for key, s in samples.items()} == {
        **{"a/late": None, "a/x": 7, "b/y": 7, "b/z": None}
    }
    assert {s.encoded for s in samples.values()} == {photo}
    with pytest.raises(ValueError, match=r"a link to '/elsewhere/lost.jpg', which is not in the"):
        data.read(refs["b/lost"])


def test_dotted_names_that_share_a_key_give_a_short_error(tmp_path):
    images = {f"train/cat.{i}.jpg": encode(PHOTO) for i in range(2000)}
    assert len(list(open_tar(tmp_path, images).index())) == 2000  # Alone, they are a folder.
    data = open_tar(tmp_path, images | {"train/cat.cls": b"1"})
    (ref,) = data.index()
    with pytest.raises(ValueError, match="a key ends at the first dot") as caught:
        data.read(ref)
    assert "2,000 images" in str(caught.value) and len(str(caught.value)) < 300


def test_images_with_dotted_names_have_the_labels_beside_them(tmp_path):
    labels = {"cat.0": 0, "cat.1": 0, "dog.0": 1}
    members = {f"{key}.cls": b"%d" % label for key, label in labels.items()}
    data = open_tar(tmp_path, members | {f"{key}.jpg": encode(PHOTO) for key in labels})
    assert [data.read(ref).label for ref in data.index()] == [0, 0, 1]
    summary = summarize_dataset(data)
    assert "the numbers 0 to 1" in summary and "left out" not in summary


def test_system_files_are_skipped_with_a_remark(tmp_path, caplog):
    caplog.set_level("INFO", "pixel_quorum")
    names = ("a/._x.jpg", "a/.DS_Store", "a/Thumbs.db", "__MACOSX/a/._x.jpg", "b/__MACOSX/x.jpg")
    content = encode(PHOTO)
    data = open_tar(
        tmp_path, dict.fromkeys((*names, "a/x.jpg", "a/desktop.ini", "a/0001"), content)
    )
    assert [ref.key for ref in data.index()] == ["a/x"]
    assert [r.getMessage() for r in caplog.records] == [
        "x.tar: 6 files are left out because their names are hidden or have no extension, "
        "such as a/._x.jpg."
    ]


def encode_rotated_image(orientation: int, kind: str = "JPEG") -> bytes:
    """Encode an image that shows red above blue once its EXIF rotation is applied."""
    tag = Image.Exif()
    tag[274] = orientation
    pixels = np.zeros((32, 16, 3), np.uint8)
    pixels[:16, :, 0] = pixels[16:, :, 2] = 255
    rotations = {3: "ROTATE_180", 6: "ROTATE_90", 8: "ROTATE_270"}
    stored = Image.fromarray(pixels).transpose(Image.Transpose[rotations[orientation]])
    return encode(stored, kind, exif=tag)


@pytest.mark.parametrize("kind", ["JPEG", "PNG", "WEBP", "AVIF"])
def test_exif_rotation_turns_boxes_and_label_maps_with_the_image(tmp_path, kind):
    from pixel_quorum.data.decoding.images import decode_image, read_image_size
    from pixel_quorum.inference.players import View
    from pixel_quorum.inference.players.bounding_boxes import rasterise_boxes
    from pixel_quorum.inference.players.label_maps import LabelMaps

    preprocessing = {"input_size": (3, 32, 16), "crop_pct": 1.0, "mean": (0,) * 3, "std": (1,) * 3}
    preprocessing |= {"interpolation": "bilinear", "crop_mode": "squash"}
    for orientation in (3, 6, 8):
        content = encode_rotated_image(orientation, kind)
        stored = Image.open(io.BytesIO(content)).convert("RGB")
        red_HW = np.asarray(stored)[..., 0] > 127
        rows, columns = red_HW.nonzero()
        box = [columns.min(), rows.min(), columns.max() + 1, rows.max() + 1]
        members = {"a.jpg": content, "a.seg.png": encode(Image.fromarray(red_HW), "PNG")}
        data = open_tar(tmp_path / f"{orientation}", members)
        sample = data.read(next(data.index()), ("seg.png",))
        image = decode_image(sample.encoded, exif=sample.exif)
        assert image.size == (16, 32) == read_image_size(sample.encoded, exif=sample.exif)[::-1]
        red, _, blue = np.asarray(image).astype(int)[[4, 28], 8].T
        assert red[0] > 200 > 50 > red[1] and blue[1] > 200 > 50 > blue[0]
        upper_HW = np.arange(32)[:, None] < np.full((1, 16), 16)
        assert (rasterise_boxes([box], "xyxy", sample, preprocessing).numpy() == upper_HW).all()
        view = View(np.zeros((3, 32, 16)), preprocessing, sample)  # type: ignore[arg-type]
        assert (LabelMaps(member="seg.png")(view).numpy() == upper_HW).all()


def test_boxes_of_the_upright_image_require_exif_true(tmp_path):
    from pixel_quorum.inference.players.bounding_boxes import rasterise_boxes

    preprocessing = {"input_size": (3, 32, 16), "crop_pct": 1.0, "crop_mode": "squash"}
    members = {"a.jpg": encode_rotated_image(6)}
    for exif, fits in ((None, False), (True, True)):
        data = open_tar(tmp_path, members, exif=exif)
        sample = data.read(next(data.index()))
        if fits:
            assert rasterise_boxes([[0, 16, 16, 32]], "xyxy", sample, preprocessing)[20:].all()
        else:
            with pytest.raises(ValueError, match=r"on its side. .* set dataset.exif=true"):
                rasterise_boxes([[0, 16, 16, 32]], "xyxy", sample, preprocessing)


def test_automatic_rotation_changes_only_the_hashes_of_rotated_images(tmp_path):
    png_16_bit = encode(Image.fromarray(np.full((9, 9), 257, np.uint16)), "PNG", transparency=257)
    members = {"a.jpg": encode(PHOTO), "b.jpg": encode_rotated_image(6), "c.png": png_16_bit}
    hashes_by_exif = {}
    for exif in (False, None, True):
        data = open_tar(tmp_path, members, exif=exif)
        hashes_by_exif[exif] = [data.read(ref).content for ref in data.index()]
    assert hashes_by_exif[False] == hashes_by_exif[True]
    assert [a == b for a, b in zip(hashes_by_exif[False], hashes_by_exif[None], strict=True)] == [
        True,
        False,
        True,
    ]
    original_hash = hashlib.blake2b(len(members["a.jpg"]).to_bytes(8, "big"), digest_size=8)
    original_hash.update(members["a.jpg"])
    assert hashes_by_exif[None][0] == original_hash.hexdigest()  # Stored runs rely on this hash.
    (stamp,) = (index.stamp for index, _ in open_tar(tmp_path, members).select_samples())
    assert stamp == f"{load_tar_index(str(tmp_path / 'x.tar'), 'x.tar').stamp}+upright"
