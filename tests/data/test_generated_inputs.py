"""Fuzz tests: reading arbitrary bytes gives a result or a ValueError that explains the cause."""

import io
import os
import tarfile
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from PIL import Image

from pixel_quorum.data.byte_ranges import RangeReader
from pixel_quorum.data.classes.labels import parse_label
from pixel_quorum.data.decoding.images import decode_image
from pixel_quorum.data.key_lists import KeyList
from pixel_quorum.data.parsing.text_reading import read_required_text
from pixel_quorum.data.patterns import expand_braces
from pixel_quorum.data.tar.tar_index import deserialize_index, load_tar_index, scan_index_content
from pixel_quorum.errors import UsageError
from tests.support.files import encode
from tests.support.fuzzing import fuzz_settings

KEYS = st.lists(
    st.sampled_from(["a", "b", "./c", "001.x/d", "é", "n" * 96, "m" * 90 + "/" + "o" * 90]),
    unique=True,
    min_size=1,
)
TAR_FORMATS = st.sampled_from([tarfile.USTAR_FORMAT, tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])


@contextmanager
def allow_one_line_errors():
    """Suppress a ValueError with a one-line message. Any other error fails the test."""
    try:
        yield
    except ValueError as error:
        if "\n" in str(error):
            raise AssertionError("a reason of several lines") from error


def build_tar(keys, sizes, form) -> tuple[bytes, dict[str, dict[str, tuple[int, int, int]]]]:
    """Return a tar, and the offsets of the header, the data and the end of each member."""
    buffer, rng = io.BytesIO(), np.random.default_rng(sizes)
    spans: dict[str, dict[str, tuple[int, int, int]]] = {}
    with tarfile.open(fileobj=buffer, mode="w", format=form) as tar:
        for key, size in zip(keys, sizes, strict=False):
            for extension, content in (("jpg", rng.bytes(size)), ("cls", b"7")):
                info = tarfile.TarInfo(f"{key}.{extension}")
                info.size = len(content)
                begin = buffer.tell()
                tar.addfile(info, io.BytesIO(content))
                end = buffer.tell()
                data = end - -(-len(content) // 512) * 512
                member_spans = spans.setdefault(key.removeprefix("./"), {})
                member_spans[extension] = (begin, data, data + len(content))
    return buffer.getvalue(), spans


def scan_samples(content: bytes) -> dict[str, tuple[dict, str | None]]:
    file = RangeReader(len(content), "s", lambda start, end: content[start:end], 4096)
    batch, meta = scan_index_content("x.tar", file)
    extensions = meta["extensions"]
    return {
        row["key"]: (
            {
                extensions[kind]: (offset, offset + size)
                for kind, offset, size in zip(
                    row["extensions"], row["offsets"], row["sizes"], strict=True
                )
            },
            row["error"],
        )
        for row in batch.to_pylist()
    }


@fuzz_settings(150)
@given(KEYS, st.lists(st.integers(0, 2000), min_size=7, max_size=7), TAR_FORMATS, st.data())
def test_a_damaged_tar_is_refused_unless_it_has_all_members(keys, sizes, form, data):
    content, spans = build_tar(keys, sizes, form)
    begin = data.draw(st.integers(0, len(content) - 1))
    end = min(len(content), begin + data.draw(st.integers(0, 1500)))
    is_truncated = data.draw(st.booleans())
    if is_truncated:
        damaged = content[:begin]
    else:
        noise = np.random.default_rng([begin, end]).bytes(end - begin)
        damaged = content[:begin] + noise + content[end:]
    expected = {
        key: ({extension: span[1:] for extension, span in member_spans.items()}, None)
        for key, member_spans in spans.items()
    }
    assert scan_samples(content) == expected
    # The blocks that hold a long name have no checksum, so noise in them only changes the name.
    hits_long_name = not is_truncated and any(
        start + 512 <= begin < data_start - 512
        for member_spans in spans.values()
        for start, data_start, _ in member_spans.values()
    )
    with suppress(UsageError):
        assert hits_long_name or scan_samples(damaged) == expected


@fuzz_settings(100)
@given(st.binary(max_size=3000))
def test_random_bytes_are_scanned_or_refused_in_one_line(content):
    with allow_one_line_errors():
        scan_samples(content)


@fuzz_settings(150)
@given(
    KEYS, TAR_FORMATS, st.lists(st.tuples(st.integers(0, 5000), st.integers(0, 255)), max_size=6)
)
def test_corrupt_header_fields_are_scanned_or_refused_in_one_line(keys, form, changes):
    content = bytearray(build_tar(keys, [600] * 7, form)[0])
    for offset, byte in changes:
        content[offset] = byte
        block = offset // 512 * 512  # A valid checksum lets the corrupt fields reach the parser.
        content[block + 148 : block + 156] = b" " * 8
        content[block + 148 : block + 156] = b"%06o\0 " % sum(content[block : block + 512])
    with allow_one_line_errors():
        scan_samples(bytes(content))


@fuzz_settings(150)
@given(st.binary(max_size=40) | st.integers().map(lambda i: str(i).encode()))
def test_arbitrary_labels_are_parsed_or_refused_in_one_line(raw):
    for where in ("cls", "json.y"):
        for member in (raw, b'{"y": ' + raw + b"}"):
            with allow_one_line_errors():
                assert -1 <= parse_label(member, where) < 2**31


IMAGE = Image.fromarray(np.random.default_rng(0).integers(0, 256, (24, 31, 3), dtype=np.uint8))
ENCODED = [encode(IMAGE), encode(IMAGE, "PNG"), encode(IMAGE, "WEBP"), encode(IMAGE, "GIF")]
ENCODED += [encode(IMAGE.convert("CMYK")), encode(IMAGE, "TIFF"), encode(IMAGE, "BMP")]


@fuzz_settings(200)
@given(
    st.sampled_from(ENCODED),
    st.lists(st.tuples(st.integers(0, 2000), st.integers(0, 255)), max_size=5),
    st.integers(0, 3000),
)
@pytest.mark.filterwarnings("ignore::UserWarning:PIL")
def test_damaged_images_are_decoded_or_refused_in_one_line(encoded, changes, end):
    content = bytearray(encoded)
    for offset, byte in changes:
        content[offset % len(content)] = byte
    with allow_one_line_errors():
        assert decode_image(bytes(content[: max(end, 1)]), exif=True).mode == "RGB"


@fuzz_settings(50)
@given(st.binary(max_size=60))
def test_key_files_are_read_or_refused(content):
    with tempfile.NamedTemporaryFile() as file:
        file.write(content)
        file.flush()
        with allow_one_line_errors():
            text = read_required_text("dataset.keys", file.name, "")
            KeyList(text, ["x.tar"], file.name)


@fuzz_settings(100)
@given(st.text("{},.019a", max_size=24))
def test_patterns_expand_or_are_refused(pattern):
    with allow_one_line_errors():
        assert all(isinstance(part, str) for part in expand_braces(pattern))


@pytest.mark.thorough
@fuzz_settings(60)
@given(st.binary(max_size=60), st.integers(0, 4000))
def test_a_corrupt_index_cache_is_ignored(content, offset):
    with tempfile.TemporaryDirectory() as folder:
        os.environ["PIXEL_QUORUM_CACHE"], before = folder, os.environ.get("PIXEL_QUORUM_CACHE")
        try:
            tar = Path(folder) / "x.tar"
            tar.write_bytes(build_tar(["a"], [9], tarfile.GNU_FORMAT)[0])
            first = load_tar_index(str(tar), "x.tar")
            (cache_file,) = (Path(folder) / "index").iterdir()
            intact_bytes = cache_file.read_bytes()
            cache_file.write_bytes(
                intact_bytes[:offset] + content + intact_bytes[offset + len(content) :]
            )
            assert load_tar_index(str(tar), "x.tar").samples.equals(first.samples)
            cache_file.write_bytes(content)
            assert deserialize_index(content) is None
        finally:
            del os.environ["PIXEL_QUORUM_CACHE"]
            if before is not None:
                os.environ["PIXEL_QUORUM_CACHE"] = before
