"""Every pixel format is decoded with the right brightness, or rejected with a clear error."""

import io
import struct
import zlib
from itertools import product

import numpy as np
import pytest
from PIL import Image

from pipeline.data.images import decode_image, decode_opened_image
from tests.support.files import encode

SIDE = 16
RAMP = np.linspace(0, 1, SIDE * SIDE).reshape(SIDE, SIDE)
"""From black to white."""
GREY = np.round(RAMP * 255)
COLOURS = np.stack([RAMP, RAMP[::-1], RAMP.T], -1)
PNG_FIX = "as an 8-bit or 16-bit PNG"


def tiff(pixels: np.ndarray, order: str = "<", packed: bytes = b"", **tags: int) -> bytes:
    """An uncompressed TIFF; `packed`: what it holds, where no array does."""
    channels = pixels.shape[2] if pixels.ndim == 3 else 1
    data = packed or pixels.astype(pixels.dtype.newbyteorder(order)).tobytes()
    kind = {"u": 1, "i": 2, "f": 3}[pixels.dtype.kind]
    said = {"bits": 8 * pixels.itemsize, "zero": 1 if channels == 1 else 2, "deflate": 1} | tags
    if said["deflate"] == 8:
        data = zlib.compress(data)
    fields = [(256, [SIDE]), (257, [SIDE]), (258, [said["bits"]] * channels)]
    fields += [(259, [said["deflate"]]), (262, [said["zero"]]), (273, None), (277, [channels])]
    fields += [(278, [SIDE]), (279, [len(data)]), (339, [kind] * channels)]
    entries, after = b"", b""
    end = 8 + 2 + 12 * len(fields) + 4
    for tag, values in fields:
        values = [end + 12] if values is None else values  # two lists of three come between
        if len(values) == 1:
            entries += struct.pack(f"{order}HHII", tag, 4, 1, values[0])
        else:
            entries += struct.pack(f"{order}HHII", tag, 3, len(values), end + len(after))
            after += struct.pack(f"{order}{len(values)}H", *values)
    head = {"<": b"II", ">": b"MM"}[order] + struct.pack(f"{order}HIH", 42, 8, len(fields))
    return head + entries + bytes(4) + after.ljust(12, b"\0") + data


def png(levels_HW: np.ndarray, bits: int, clear: int | None = None) -> bytes:
    """A grey PNG of so many bits with a transparent level."""

    def chunk(name: bytes, data: bytes) -> bytes:
        return (
            struct.pack(">I", len(data)) + name + data + struct.pack(">I", zlib.crc32(name + data))
        )

    rows = ["".join(f"{level:0{bits}b}" for level in row) for row in levels_HW]
    data = b"".join(b"\0" + int(row, 2).to_bytes(SIDE * bits // 8, "big") for row in rows)
    header = struct.pack(">IIBBBBB", SIDE, SIDE, bits, 0, 0, 0, 0)
    found = b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", header)
    if clear is not None:
        found += chunk(b"tRNS", struct.pack(">H", clear))
    return found + chunk(b"IDAT", zlib.compress(data)) + chunk(b"IEND", b"")


def seen(encoded: bytes) -> np.ndarray:
    """Levels, of one channel where it is grey."""
    pixels_HWC = np.asarray(decode_image(encoded)).astype(int)
    grey = (pixels_HWC == pixels_HWC[..., :1]).all()
    return pixels_HWC[..., 0] if grey else pixels_HWC


def whole(bits: int) -> np.ndarray:
    return np.round(RAMP * (2**bits - 1)).astype(f"u{max(1, bits // 8)}")


@pytest.mark.parametrize("order", "<>")
def test_levels_of_tiffs(order):
    colours = np.round(COLOURS * 65535).astype("u2")
    assert abs(seen(tiff(whole(8), order)) - GREY).max() == 0
    assert abs(seen(tiff(whole(16), order)) - GREY).max() <= 1
    assert abs(seen(tiff(colours, order)) - np.round(COLOURS * 255)).max() <= 1
    floats = RAMP.astype("f4")
    assert abs(seen(tiff(floats, order)) - GREY).max() == 0
    assert abs(seen(tiff(1 - floats, order, zero=0)) - GREY).max() == 0
    assert abs(seen(tiff(255 - whole(8), order, zero=0)) - GREY).max() == 0


def test_levels_of_12_bits_and_of_those_whose_zero_is_white():
    one, other = np.round(RAMP * 4095).astype(int).reshape(-1, 2).T
    packed = np.stack([one >> 4, (one & 15) << 4 | other >> 8, other & 255], 1).astype("u1")
    for deflate in (1, 8):
        content = tiff(whole(16), packed=packed.tobytes(), bits=12, deflate=deflate)
        assert abs(seen(content) - GREY).max() <= 1
        assert abs(seen(tiff(65535 - whole(16), zero=0, deflate=deflate)) - GREY).max() <= 1


@pytest.mark.parametrize(
    ("pixels", "said"),
    [
        (RAMP.astype("f8"), "a TIFF with floating-point 64-bit values"),
        (RAMP.astype("f2"), "a TIFF with floating-point 16-bit values"),
        (COLOURS.astype("f4"), "a TIFF with floating-point 32-bit values"),
        ((GREY - 128).astype("i1"), "a TIFF with signed 8-bit values"),
        ((RAMP * 1000).astype("i2"), "a TIFF with signed 16-bit values"),
        ((RAMP * 1000).astype("i4"), "a TIFF with signed 32-bit values"),
        ((RAMP * 1000).astype("u4"), "a TIFF with 32-bit values"),
        ((RAMP * 255).astype("f4"), "floating-point values from 0 to 255, so it is unclear"),
        (np.where(GREY < 9, np.nan, RAMP).astype("f4"), r"values from .* to 1 and NaN"),
    ],
)
def test_levels_that_no_file_explains_are_refused_by_name(pixels, said):
    for order, deflate in product("<>", (1, 8)):
        with pytest.raises(ValueError, match=f"{said}.*{PNG_FIX}" if deflate == 1 else "PNG"):
            decode_image(tiff(pixels, order, deflate=deflate))


def test_a_transparent_level_is_white_whatever_the_depth():
    for bits, clear in ((1, 0), (2, 1), (4, 5), (8, 85), (16, 85 * 257)):
        levels_HW = np.round(RAMP * (2**bits - 1)).astype(int)
        levels_HW[:4] = clear
        grey = np.round(levels_HW / (2**bits - 1) * 255)
        assert abs(seen(png(levels_HW, bits)) - grey).max() <= 1
        grey[levels_HW == clear] = 255
        assert abs(seen(png(levels_HW, bits, clear)) - grey).max() <= 1


def test_levels_of_16_bits_in_colour_and_transparent(tmp_path):
    cv2 = pytest.importorskip("cv2")
    colours = np.round(COLOURS * 65535).astype("u2")
    path = str(tmp_path / "x.png")
    cv2.imwrite(path, colours[..., ::-1])
    with open(path, "rb") as file:
        content = file.read()
    assert abs(seen(content) - np.round(COLOURS * 255)).max() <= 1
    clear = b"tRNS" + struct.pack(">HHH", *colours[3, 4].tolist())
    at = content.index(b"IDAT") - 4
    chunk = struct.pack(">I", 6) + clear + struct.pack(">I", zlib.crc32(clear))
    found = seen(content[:at] + chunk + content[at:])
    assert (found[3, 4] == 255).all() and abs(found[3, 5] - COLOURS[3, 5] * 255).max() <= 1
    path = str(tmp_path / "x.jp2")
    assert cv2.imwrite(path, colours[..., ::-1].repeat(4, 0).repeat(4, 1))
    with (
        open(path, "rb") as file,
        pytest.raises(ValueError, match="A JPEG 2000 with 16-bit colours"),
    ):
        decode_image(file.read())  # of which Pillow would make white black


@pytest.mark.parametrize("most", [1, 100, 255, 1023, 4095, 65535])
def test_levels_of_netpbm_end_where_it_says(most):
    levels_HW = np.round(RAMP * most).astype(">u2" if most > 255 else "u1")
    content = f"P5 {SIDE} {SIDE} {most}\n".encode() + levels_HW.tobytes()
    assert abs(seen(content) - np.round(levels_HW / most * 255)).max() <= 1


def test_an_opened_image_is_what_a_run_makes_of_its_file():
    photo = Image.fromarray(np.round(COLOURS * 255).astype(np.uint8))
    clear = Image.fromarray(np.dstack([np.asarray(photo), GREY.astype(np.uint8)]))
    files = [encode(photo.convert(mode), "PNG") for mode in ("1", "L", "P", "RGB")]
    files += [encode(clear, kind) for kind in ("PNG", "TIFF", "WEBP")]
    files += [encode(clear.convert("LA"), "PNG"), encode(photo.convert("CMYK"))]
    files += [png(whole(16), 16, 257 * 9), tiff(whole(16)), tiff(RAMP.astype("f4"))]
    files += [tiff(whole(16)[::-1].copy(), ">"), encode(photo, "GIF", transparency=3)]
    for content in files:
        image = Image.open(io.BytesIO(content))
        assert decode_opened_image(image).tobytes() == decode_image(content).tobytes(), image
        assert decode_opened_image(image).tobytes() == decode_image(content).tobytes(), (
            image
        )  # when it is loaded, too


def test_images_of_arrays_say_as_much_as_their_files_would():
    assert (
        abs(np.asarray(decode_opened_image(Image.fromarray(whole(16))))[..., 0] - GREY).max() <= 1
    )
    assert (
        abs(
            np.asarray(decode_opened_image(Image.fromarray(RAMP.astype("f4"))))[..., 0] - GREY
        ).max()
        == 0
    )
    wide = whole(16).astype("i4")
    assert abs(np.asarray(decode_opened_image(Image.fromarray(wide)))[..., 0] - GREY).max() <= 1
    for levels, said in ((GREY.astype("i4"), "from 0 to 255"), (wide - 9, "from -9 to 65526")):
        with pytest.raises(
            ValueError, match=f"32-bit integers {said}, so it is unclear .* is white"
        ):
            decode_opened_image(Image.fromarray(levels))
    with pytest.raises(ValueError, match="from 0 to 255, so it is unclear which value is white"):
        decode_opened_image(Image.fromarray(GREY.astype("f4")))


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (b"", "The file is empty"),
        (b"\0\0\0\x18ftypheic", "a( damaged)? HEIC image"),
        (b"version https://git-lfs.github.com/spec/v1\noid sha256:4d7a", "Run `git lfs pull`"),
        (b"\n<!DOCTYPE html><html>", "a web page"),
        (b"<svg xmlns=", "SVG"),
        (b"8BPS\0\x01", "Photoshop"),
        (b"II*\0\x08\0\0\0\xff", "a damaged TIFF"),
    ],
)
def test_a_file_that_is_no_image_is_named(content, said):
    with pytest.raises(ValueError, match=said):
        decode_image(content)
