"""Choosing the image among the files of a tar: links, several images, dots and system files."""

import hashlib
import io
import tarfile

import numpy as np
import pytest
from PIL import Image

from pipeline.data.shards import Shards
from pipeline.data.tar_index import load_tar_index
from tests.support.files import encode, write_tar

PHOTO, MASK = (Image.new("RGB", (24, 16), colour) for colour in ("red", "black"))


@pytest.fixture(autouse=True)
def _own_cache(tmp_path_factory, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path_factory.mktemp("cache")))


def opened(tmp_path, members: dict[str, bytes], **options) -> Shards:
    return Shards(name="x", shards=str(write_tar(tmp_path / "x.tar", members)), **options)


@pytest.mark.parametrize("order", [1, -1])
def test_the_photograph_is_the_image_wherever_its_mask_stands(tmp_path, order, caplog):
    photo, mask = encode(PHOTO), encode(MASK, "PNG")
    names = {"a.jpg": photo, "a.png": mask, "a.seg.png": mask, "a.depth.png": mask, "b.png": mask}
    members = dict([*names.items()][::order])
    data = opened(tmp_path, members)
    found = {ref.key: data.read(ref).encoded for ref in data.index()}
    assert found == {"a": photo, "b": mask}
    said = "here and in similar samples. Set dataset.image=png to use the .png instead."
    assert [r.getMessage() for r in caplog.records] == [
        f"x.tar: a has both a .jpg and a .png image. The .jpg is used, {said}"
    ]
    for kind, content in (("png", mask), ("depth.PNG", mask), ("jpg", photo)):
        data = opened(tmp_path, members, image=kind)
        ref = next(ref for ref in data.index() if ref.key == "a")
        assert data.read(ref).encoded == content
    with pytest.raises(ValueError, match="no member jpg"):
        data.read(next(ref for ref in data.index() if ref.key == "b"))
    assert len(caplog.records) == 1  # who has chosen is not told


@pytest.mark.parametrize("kind", ["GIF", "AVIF", "JPEG2000", "PPM", "BMP", "WEBP", "TIFF"])
def test_images_of_every_format_are_found_by_their_extension(tmp_path, kind):
    from pipeline.data import EXTENSIONS_BY_FORMAT

    content = encode(PHOTO, kind)
    data = opened(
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
    lost = {key for key, ref in refs.items() if ref.error}
    assert lost == {"b/lost", "b/round", "b/square"}
    read = {key: data.read(ref) for key, ref in refs.items() if key not in lost}
    assert {key: s.label for key, s in read.items()} == {
        **{"a/late": None, "a/x": 7, "b/y": 7, "b/z": None}
    }
    assert {s.encoded for s in read.values()} == {photo}
    with pytest.raises(ValueError, match=r"a link to '/elsewhere/lost.jpg', which is not in the"):
        data.read(refs["b/lost"])


def test_images_whose_names_have_dots_say_so_in_short(tmp_path):
    images = {f"train/cat.{i}.jpg": encode(PHOTO) for i in range(2000)}
    assert len(list(opened(tmp_path, images).index())) == 2000  # Alone, they are a folder.
    data = opened(tmp_path, images | {"train/cat.cls": b"1"})
    (ref,) = data.index()
    with pytest.raises(ValueError, match="a key ends at the first dot") as caught:
        data.read(ref)
    assert "2,000 images" in str(caught.value) and len(str(caught.value)) < 300


def test_what_systems_leave_is_no_sample(tmp_path, caplog):
    names = ("a/._x.jpg", "a/.DS_Store", "a/Thumbs.db", "__MACOSX/a/._x.jpg", "b/__MACOSX/x.jpg")
    content = encode(PHOTO)
    data = opened(tmp_path, dict.fromkeys((*names, "a/x.jpg", "a/desktop.ini", "a/0001"), content))
    assert [ref.key for ref in data.index()] == ["a/x"]
    assert [r.getMessage() for r in caplog.records] == [
        "x.tar: 6 files are left out because their names are hidden or have no extension, "
        "such as a/._x.jpg."
    ]


def on_its_side(turn: int, kind: str = "JPEG") -> bytes:
    """Red above blue once it is turned upright by an EXIF tag."""
    tag = Image.Exif()
    tag[274] = turn
    pixels = np.zeros((32, 16, 3), np.uint8)
    pixels[:16, :, 0] = pixels[16:, :, 2] = 255
    ways = {3: "ROTATE_180", 6: "ROTATE_90", 8: "ROTATE_270"}
    stored = Image.fromarray(pixels).transpose(Image.Transpose[ways[turn]])
    return encode(stored, kind, exif=tag)


@pytest.mark.parametrize("kind", ["JPEG", "PNG", "WEBP", "AVIF"])
def test_photographs_are_upright_and_what_belongs_to_them_turns_with_them(tmp_path, kind):
    from pipeline.data.images import decode_image, read_image_size
    from pipeline.players import View
    from pipeline.players.bounding_boxes import rasterise_boxes
    from pipeline.players.label_maps import LabelMaps

    shape = {"input_size": (3, 32, 16), "crop_pct": 1.0, "mean": (0,) * 3, "std": (1,) * 3}
    shape |= {"interpolation": "bilinear", "crop_mode": "squash"}
    for turn in (3, 6, 8):
        content = on_its_side(turn, kind)
        stored = Image.open(io.BytesIO(content)).convert("RGB")
        red_HW = np.asarray(stored)[..., 0] > 127
        rows, columns = red_HW.nonzero()
        box = [columns.min(), rows.min(), columns.max() + 1, rows.max() + 1]
        members = {"a.jpg": content, "a.seg.png": encode(Image.fromarray(red_HW), "PNG")}
        data = opened(tmp_path / f"{turn}", members)
        sample = data.read(next(data.index()), ("seg.png",))
        image = decode_image(sample.encoded, exif=sample.exif)
        assert image.size == (16, 32) == read_image_size(sample.encoded, exif=sample.exif)[::-1]
        red, _, blue = np.asarray(image).astype(int)[[4, 28], 8].T
        assert red[0] > 200 > 50 > red[1] and blue[1] > 200 > 50 > blue[0]
        upper_HW = np.arange(32)[:, None] < np.full((1, 16), 16)
        assert (rasterise_boxes([box], "xyxy", sample, shape).numpy() == upper_HW).all()
        view = View(np.zeros((3, 32, 16)), shape, sample)  # type: ignore[arg-type]
        assert (LabelMaps(member="seg.png")(view).numpy() == upper_HW).all()


def test_boxes_that_fit_the_upright_photograph_alone_are_refused(tmp_path):
    from pipeline.players.bounding_boxes import rasterise_boxes

    shape = {"input_size": (3, 32, 16), "crop_pct": 1.0, "crop_mode": "squash"}
    members = {"a.jpg": on_its_side(6)}
    for exif, fits in ((None, False), (True, True)):
        data = opened(tmp_path, members, exif=exif)
        sample = data.read(next(data.index()))
        if fits:
            assert rasterise_boxes([[0, 16, 16, 32]], "xyxy", sample, shape)[20:].all()
        else:
            with pytest.raises(ValueError, match=r"on its side. .* set dataset.exif=true"):
                rasterise_boxes([[0, 16, 16, 32]], "xyxy", sample, shape)


def test_content_tells_how_an_image_is_read_only_where_that_is_new(tmp_path):
    deep = encode(Image.fromarray(np.full((9, 9), 257, np.uint16)), "PNG", transparency=257)
    members = {"a.jpg": encode(PHOTO), "b.jpg": on_its_side(6), "c.png": deep}
    found = {}
    for exif in (False, None, True):
        data = opened(tmp_path, members, exif=exif)
        found[exif] = [data.read(ref).content for ref in data.index()]
    assert found[False] == found[True]
    assert [a == b for a, b in zip(found[False], found[None], strict=True)] == [True, False, True]
    first = hashlib.blake2b(len(members["a.jpg"]).to_bytes(8, "big"), digest_size=8)
    first.update(members["a.jpg"])
    assert found[None][0] == first.hexdigest()  # as ever
    (stamp,) = (index.stamp for index, _ in opened(tmp_path, members).select_samples())
    assert stamp == f"{load_tar_index(str(tmp_path / 'x.tar'), 'x.tar').stamp}+upright"
