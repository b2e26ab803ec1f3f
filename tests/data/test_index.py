"""Indexing damaged and unusual tars, the index cache, shard names, and transient storage errors."""

import io
import os
import tarfile
from collections import Counter

import fsspec
import numpy as np
import pytest
from webdataset.tariterators import tarfile_samples

from pixel_quorum.core.system import retry
from pixel_quorum.data import StorageUnavailableError, byte_ranges, members
from pixel_quorum.data.classes.labels import parse_label
from pixel_quorum.data.shard_listing import derive_shard_names
from pixel_quorum.data.shards import Shards
from pixel_quorum.data.tar import tar_index as indexing
from pixel_quorum.data.tar.tar_headers import escape_member_name
from pixel_quorum.data.tar.tar_index import load_tar_index
from pixel_quorum.errors import UsageError
from tests.support.files import write_tar
from tests.support.tagged_store import TaggedStore

MEMBER_NAMES = [f"{k}.{e}" for k in "abcde" for e in ("jpg", "cls")]


@pytest.fixture(autouse=True)
def _own_cache(tmp_path_factory, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path_factory.mktemp("cache")))
    monkeypatch.setattr(byte_ranges, "RETRY_DELAYS_S", (0.0, 0.0))


@pytest.fixture
def tar(tmp_path):
    return write_tar(tmp_path / "x.tar", {name: name.encode() * 200 for name in MEMBER_NAMES})


def load_refs(path) -> dict:
    index = load_tar_index(str(path), "x.tar")
    return {ref.key: ref for ref in index.iter_refs(np.arange(len(index)))}


def test_a_tar_with_a_corrupt_header_is_refused(tar):
    content = bytearray(tar.read_bytes())
    offset = load_refs(tar)["c"].members["jpg"][0] - 512
    content[offset + 130] ^= 1
    tar.write_bytes(content)
    with pytest.raises(UsageError, match=rf"x\.tar: The tar is damaged at byte {offset}\."):
        load_refs(tar)


@pytest.mark.parametrize("form", [tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])
@pytest.mark.parametrize("key", "abc")
def test_a_corrupt_header_with_a_long_name_is_refused(tmp_path, form, key):
    path = tmp_path / "x.tar"
    blocks = {k: tarfile.TarInfo(f"{k * 120}.jpg").tobuf(form) for k in "abc"}
    blocks[key] = blocks[key][:-512] + b"x" * 512
    path.write_bytes(b"".join(blocks.values()) + bytes(1024))
    offset = "abc".index(key) * 1536
    with pytest.raises(UsageError, match=f"damaged at byte {offset}" if offset else "not a tar"):
        load_refs(path)


def test_members_that_were_overwritten_with_zeros_are_refused(tar):
    refs, content = load_refs(tar), tar.read_bytes()
    start, end = (refs[key].members["jpg"][0] - 512 for key in "bd")
    tar.write_bytes(content[:start] + bytes(end - start) + content[end:])
    with pytest.raises(UsageError, match=f"damaged at byte {start}"):
        load_refs(tar)


def test_tars_that_were_joined_with_cat_are_read_completely(tar, tmp_path):
    other = write_tar(tmp_path / "y.tar", {"f.jpg": b"x"})
    tar.write_bytes(tar.read_bytes() + other.read_bytes())
    assert list(load_refs(tar)) == list("abcdef")


def test_the_global_header_of_git_archive_is_no_damage(tar):
    tar.write_bytes(tarfile.TarInfo.create_pax_global_header({"comment": "1"}) + tar.read_bytes())
    index = load_tar_index(str(tar), "x.tar")
    assert index.keys.to_pylist() == list("abcde")


def test_the_times_of_an_incremental_tar_are_not_part_of_the_keys(tmp_path):
    block = bytearray(tarfile.TarInfo("cat/1.jpg").tobuf(tarfile.GNU_FORMAT))
    block[345:369] = b"15003345671\0" * 2
    block[148:156] = b" " * 8
    block[148:156] = b"%06o\0 " % sum(block)
    (tmp_path / "x.tar").write_bytes(block + bytes(1024))
    assert list(load_refs(tmp_path / "x.tar")) == ["cat/1"]


@pytest.mark.parametrize("member", ["jpg", "cls"])
@pytest.mark.parametrize("shift", [-512, -300, 0, 100])
def test_a_shard_that_is_cut_off_anywhere_is_refused(tar, member, shift):
    end = load_refs(tar)["d"].members[member][0] + shift
    tar.write_bytes(tar.read_bytes()[:end])
    write_tar(tar.with_name("intact.tar"), {"z.jpg": b"x"})
    with pytest.raises(UsageError, match=r"x\.tar: .*cut off"):
        list(Shards(name="x", shards=str(tar.parent)).index())


def test_a_complete_tar_is_read_once_it_has_the_advised_end_marker(tar):
    offset, size = load_refs(tar)["e"].members["cls"]
    tar.write_bytes(tar.read_bytes()[: offset + size])
    with pytest.raises(UsageError, match=r"truncate -s \+2048"):
        load_refs(tar)
    os.truncate(tar, offset + size + 2048)
    assert list(load_refs(tar)) == list("abcde")


@pytest.mark.parametrize("n_downloaded", [0, 512, 40_000, 2**16, 2**17 + 512])
@pytest.mark.parametrize("size", [25 * tarfile.RECORDSIZE, 2**18])
def test_an_unfinished_download_into_a_reserved_file_is_refused(tmp_path, size, n_downloaded):
    path = write_tar(tmp_path / "x.tar", {f"{i}.jpg": b"x" * 9500 for i in range(24)})
    os.truncate(path, n_downloaded)
    os.truncate(path, size)
    with pytest.raises(UsageError, match=r"x\.tar: .*unfinished download"):
        load_refs(path)


@pytest.mark.parametrize("n_blocks", [1, 20, 256, 2048])
def test_the_padding_of_any_usual_record_is_no_unfinished_download(tar, n_blocks):
    end, record = sum(load_refs(tar)["e"].members["cls"]) + 1024, 512 * n_blocks
    os.truncate(tar, -(-end // record) * record)
    assert list(load_refs(tar)) == list("abcde")


@pytest.mark.parametrize(
    "first_key", ["BZhq3kT0aXw", "BZh91", "PK", "__Nrybz4zUg", "__both__", "__a/b", "v1.2/é x"]
)
def test_a_tar_has_the_samples_that_webdataset_reads(tmp_path, first_key):
    keys = (first_key, "_one", "end__", "a/__inner__/b", "__meta__/skipped", "a/__b")
    files = {f"{key}.{x}": f"{key} {x}".encode() for key in keys for x in ("JPG", "seg.png", "txt")}
    path = write_tar(tmp_path / "x.tar", files | {"__index__": b"", "README": b""})
    expected = {
        sample["__key__"]: {name: data for name, data in sample.items() if name[0] != "_"}
        for sample in tarfile_samples([{"url": str(path)}])
    }
    content = path.read_bytes()
    samples = {
        key: {name: content[start : start + size] for name, (start, size) in ref.members.items()}
        for key, ref in load_refs(path).items()
    }
    assert samples == expected and len(samples) == len(keys) - 1


def test_a_broken_label_link_is_not_a_sample(tmp_path):
    path = write_tar(tmp_path / "x.tar", {"a.jpg": b"x", "a.cls": b"3"})
    link = tarfile.TarInfo("b.cls")
    link.type, link.linkname = tarfile.SYMTYPE, "gone.cls"
    path.write_bytes(path.read_bytes()[:2048] + link.tobuf() + bytes(1024))
    assert list(load_refs(path)) == ["a"]


def test_an_empty_shard_is_refused_on_every_load(tmp_path):
    (tmp_path / "x.tar").write_bytes(b"")
    for _ in range(2):
        with pytest.raises(UsageError, match=r"empty \(0 bytes\)"):
            load_refs(tmp_path / "x.tar")


@pytest.mark.parametrize("form", [tarfile.USTAR_FORMAT, tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])
def test_ustar_gnu_and_pax_tars_are_read(tmp_path, form):
    long_name = "n" * 90 + "/" + "m" * 60 + ".jpg"
    with tarfile.open(tmp_path / "x.tar", "w", format=form) as tar:
        for name in ("./001.Black_footed/a.JPG", long_name):
            info = tarfile.TarInfo(name)
            info.size = 3
            tar.addfile(info, io.BytesIO(b"abc"))
        for kind in (tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.FIFOTYPE, tarfile.DIRTYPE):
            info = tarfile.TarInfo("l.jpg")
            info.type, info.linkname = kind, "l.jpg"
            tar.addfile(info)
    refs = load_refs(tmp_path / "x.tar")
    assert list(refs) == ["001.Black_footed/a", long_name.removesuffix(".jpg")]
    for ref in refs.values():
        assert members.read_tar_members(ref.url, list(ref.members.values())) == [b"abc"]


def test_a_sparse_member_gives_its_sample_an_error(tmp_path):
    with tarfile.open(tmp_path / "x.tar", "w", format=tarfile.GNU_FORMAT) as tar:
        info = tarfile.TarInfo("a.jpg")
        info.type = tarfile.GNUTYPE_SPARSE
        tar.addfile(info)
    assert "is a sparse file" in load_refs(tmp_path / "x.tar")["a"].error


def test_a_fifo_is_refused_at_once(tmp_path):
    os.mkfifo(tmp_path / "x.tar")
    with pytest.raises(UsageError, match="not a regular file"):
        load_tar_index(str(tmp_path / "x.tar"), "x.tar")


def test_names_are_printable_and_stay_different():
    names = [b"\xff", rb"\xff", rb"\\xff", b"\\\xff", b"a\nb", rb"a\nb", b"a\\x0ab", "é".encode()]
    assert len({escape_member_name(name) for name in names}) == len(names)
    assert escape_member_name(b"\xff.jpg") == r"\xff.jpg" and escape_member_name(rb"a\b") == r"a\b"
    for name in names:
        escape_member_name(name).encode()


def test_the_cache_is_used_and_rebuilt(tar, tmp_path, monkeypatch):
    first = load_tar_index(str(tar), "x.tar")
    (cache_file,) = indexing.get_cache_directory("index").iterdir()
    scans = Counter()
    scan_tar = indexing.scan_tar
    monkeypatch.setattr(
        indexing, "scan_tar", lambda url, f, **kw: scans.update("w") or scan_tar(url, f, **kw)
    )
    assert load_tar_index(str(tar), "x.tar").samples.equals(first.samples) and not scans
    intact_bytes = cache_file.read_bytes()
    for damaged in (
        b"",
        intact_bytes[:-9],
        intact_bytes[:50] + b"\x99" + intact_bytes[51:],
        b"\x80\x04.",
    ):
        cache_file.write_bytes(damaged)
        assert load_tar_index(str(tar), "x.tar").samples.equals(first.samples)
        assert cache_file.read_bytes() == intact_bytes
    assert scans["w"] == 4
    os.utime(tar, ns=(1, 1))
    assert load_tar_index(str(tar), "x.tar").stamp != first.stamp and scans["w"] == 5
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tar))  # A file cannot serve as the cache.
    assert len(load_tar_index(str(tar), "x.tar")) == 5


def test_equal_shard_names_are_distinguished_by_their_folders():
    assert derive_shard_names(["/d/train/000.tar", "/d/val/000.tar", "/d/val/1.tar"]) == [
        "train/000.tar",
        "val/000.tar",
        "1.tar",
    ]
    with pytest.raises(UsageError, match="listed twice"):
        derive_shard_names(["x.tar", "./x.tar"])


def test_selected_positions_follow_keys_limit_and_seed(tmp_path):
    for folder in "pq":
        write_tar(tmp_path / folder / "0.tar", dict.fromkeys(MEMBER_NAMES, b"1"))
    shards = [f"{tmp_path}/p/0.tar", f"{tmp_path}/q/0.tar"]

    def select_positions(**options):
        selections = Shards(name="x", shards=shards, **options).select_samples()
        return {index.shard: chosen.tolist() for index, chosen in selections}

    assert select_positions() == {"p/0.tar": [0, 1, 2, 3, 4], "q/0.tar": [0, 1, 2, 3, 4]}
    assert select_positions(limit=3, seed=None) == {"p/0.tar": [0, 1, 2]}
    assert sum(map(len, select_positions(limit=7, seed=1).values())) == 7
    (tmp_path / "keys").write_text("q/0.tar b\n")
    assert select_positions(keys=f"{tmp_path}/keys") == {"q/0.tar": [1]}


def test_the_content_hash_depends_on_image_and_label(tmp_path):
    def hash_sample(image, label):
        write_tar(tmp_path / "x.tar", {"a.jpg": image, "a.cls": label})
        data = Shards(name="x", shards=f"{tmp_path}/x.tar")
        return data.read(next(data.index())).content

    assert len({hash_sample(b"i", b"1"), hash_sample(b"j", b"1"), hash_sample(b"i", b"2")}) == 3
    assert hash_sample(b"i", b"1") == hash_sample(b"i", b"1") and len(hash_sample(b"i", b"1")) == 16


@pytest.mark.parametrize(
    "raw", [b"1_0", b"1.5", b"1.000", b"", b"2147483648", b"-2", b"cat", "\u0663".encode()]
)
def test_an_invalid_class_index_is_refused(raw):
    with pytest.raises(ValueError, match="no class index"):
        parse_label(raw, "cls")
    for record in (b'{"y": 1.5}', b'{"y": "cat"}', b"[1]", b"[" * 9000):
        with pytest.raises(ValueError, match="no class index"):
            parse_label(record, "json.y")
    with pytest.raises(ValueError, match=r"no field 'nope'\. Its fields are: y\."):
        parse_label(b'{"y": 1}', "json.nope")


def test_labels_are_parsed_in_any_encoding_and_notation():
    assert parse_label(b" 2147483647\n", "cls") == 2**31 - 1
    texts = ("3", "3\r\n", "3.0", "3.000000000000000000e+00")
    for raw in [t.encode(e) for t in texts for e in ("utf-8", "utf-8-sig", "utf-16", "utf-16-le")]:
        assert parse_label(raw, "cls") == 3
    for value in ("3", "3.0", '"3"', '"3.0"'):
        for encoding in ("utf-8-sig", "utf-16"):
            assert parse_label(f'{{"y": {value}}}'.encode(encoding), "json.y") == 3
    assert parse_label(b'{"y": true}', "json.y") == parse_label(b"True", "cls") == 1
    assert parse_label(b"Dog", "cls", ["cat", "dog"]) == 1
    for value in ("null", "NaN", "-1", '"n/a"'):
        assert parse_label(f'{{"y": {value}}}'.encode(), "json.y") == -1
    assert parse_label(b"nan", "cls") == -1


def test_reading_a_briefly_missing_shard_is_retried(tar, monkeypatch):
    data = Shards(name="x", shards=str(tar))
    ref = next(data.index())
    moved_tar = tar.rename(tar.with_suffix(".away"))
    with pytest.raises(
        StorageUnavailableError, match=r"x\.tar cannot be read now: FileNotFoundError"
    ):
        data.read(ref)
    monkeypatch.setattr(retry.time, "sleep", lambda pause: moved_tar.rename(tar))
    with pytest.raises(ValueError, match="no class index"):  # the labels here are text
        data.read(ref)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"keys": "{}"}, "dataset.keys: .* Is a directory"),
        ({"shards": "s4://x/y.tar"}, "has an unknown protocol"),
        (
            {"shards": "http://ADDRESS/x.tar"},
            "ADDRESS/x.tar (.*onnect|needs a missing package)",
        ),
        ({"shards": "x-{9..1}.tar"}, "x-9.tar does not exist"),
    ],
)
def test_invalid_locations_give_one_line_errors(tar, closed_address, options, message):
    message = message.replace("ADDRESS", closed_address)
    options = {"shards": str(tar)} | {
        k: v.format(tar.parent) if k == "keys" else v.replace("ADDRESS", closed_address)
        for k, v in options.items()
    }
    with pytest.raises(UsageError, match=message) as caught:
        list(Shards(name="x", **options).index())
    assert "\n" not in str(caught.value)


def test_malformed_class_names_are_refused(tmp_path):
    for text in ("[1,", '{"a": 2}', '{"a": 1.5}', "[1]"):
        (tmp_path / "names.json").write_text(text)
        with pytest.raises(UsageError, match="class_names"):
            Shards(name="x", shards="x", class_names=f"{tmp_path}/names.json").names()


class CountingFileSystem(TaggedStore):
    """A store that counts its requests."""

    protocol = "headers"
    requests: list[int] = []

    def cat_file(self, path, start=None, end=None, **kwargs):
        self.requests.append(end - start)
        return super().cat_file(path, start, end, **kwargs)


def test_remote_indexing_needs_one_small_request_per_sample(tmp_path, monkeypatch):
    fsspec.register_implementation("headers", CountingFileSystem, clobber=True)
    monkeypatch.setattr(CountingFileSystem, "requests", request_sizes := [])
    contents = {f"{k}.{e}": c for k in range(50) for e, c in (("jpg", b"x" * 9000), ("cls", b"3"))}
    content = write_tar(tmp_path / "x.tar", contents).read_bytes()
    fsspec.filesystem("headers").pipe_file("/x.tar", content)
    assert len(load_tar_index("headers://x.tar", "x.tar")) == 50
    assert len(request_sizes) <= 53 and max(request_sizes[:51]) == byte_ranges.READ_AHEAD_BYTES
    request_sizes.clear()
    load_tar_index("headers://x.tar", "x.tar")
    assert not request_sizes
