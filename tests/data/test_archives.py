"""Archives that are streamed into the cache, and archives that hold a folder of images."""

import builtins
import errno
import functools
import gzip
import io
import json
import shutil
import tarfile
import threading
import zipfile
from concurrent.futures import ThreadPoolExecutor
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import fsspec
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from PIL import Image

from pixel_quorum.core.system.pipe_permission import allow_pipes
from pixel_quorum.data import build_dataset, byte_ranges, shard_listing
from pixel_quorum.data.annotations.frames import fit_boxes_to_image
from pixel_quorum.data.archives import cache as archive_cache
from pixel_quorum.data.archives import streams
from pixel_quorum.data.archives.archived_folder import find_archived_root
from pixel_quorum.data.description import SourceDescription
from pixel_quorum.data.patterns import expand_braces, expand_glob
from pixel_quorum.data.shards import Shards
from pixel_quorum.data.summary import summarize_dataset
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.runtime.config.arguments import find_typed_pipes
from pixel_quorum.runtime.config.shorthands import derive_dataset_name, resolve_shorthand
from tests.support.files import encode, write_tar
from tests.support.processes import run_job


def make_jpeg(seed: int) -> bytes:
    return encode(Image.fromarray(np.random.default_rng(seed).integers(0, 256, (32, 32, 3), "u1")))


PETS = {
    "train/tabby/1.jpg": make_jpeg(1),
    "train/tabby/cat.B.2.JPG": make_jpeg(2),
    "train/kuvasz/1.jpg": make_jpeg(3),
    "val/kuvasz/größe 1.jpg": make_jpeg(4),
    "val/tabby/1.jpg": make_jpeg(5),
    "val/tabby/._1.jpg": b"resource fork",
    "val/tabby/empty.jpg": b"",
    "README.txt": b"Pets.",
}
SAMPLES = {"a.jpg": make_jpeg(1), "a.cls": b"3", "b.jpg": make_jpeg(2), "b.cls": b"4"}


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch) -> Path:
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    return tmp_path / "cache/archives"


@pytest.fixture
def pets(tmp_path) -> Path:
    for name, content in PETS.items():
        path = tmp_path / "pets" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)
    return tmp_path / "pets"


def write_gzip(path: Path, members: dict[str, bytes]) -> Path:
    path.write_bytes(gzip.compress(write_tar(path, members).read_bytes()))
    return path


def write_zip(path: Path, members: dict[str, bytes]) -> Path:
    with zipfile.ZipFile(path, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, content in members.items():
            archive.writestr(name, content)
    return path


def read_all(data: Shards) -> list[tuple]:
    return [(s.key, s.label, s.encoded, s.content) for s in map(data.read, data.index())]


def read_source(source, **settings) -> list[tuple]:
    with allow_pipes([str(source)]):
        return read_all(Shards(name="x", shards=str(source), allow_pipe=True, **settings))


def read_labels(source, **settings) -> dict[str, int | None]:
    return {key: label for key, label, *_ in read_source(source, **settings)}


def list_cached(cache: Path) -> list[Path]:
    return [path for path in cache.glob("*/*") if path.name != "lock"]


@pytest.mark.parametrize("kind", ["tar", "gztar", "bztar", "xztar", "zip"])
@pytest.mark.parametrize("has_top_folder", [True, False])
def test_an_archived_folder_equals_the_folder(pets, tmp_path, kind, has_top_folder):
    root, base = (tmp_path, "pets") if has_top_folder else (pets, ".")
    archive = shutil.make_archive(str(tmp_path / "download"), kind, root, base)
    folder = Images(name="x", path=str(pets))
    assert len(read_all(folder)) == 5
    assert read_source(archive) == read_source(f"pipe:cat {archive}") == read_all(folder)
    assert Shards(name="x", shards=archive).names() == folder.names() == ["kuvasz", "tabby"]
    assert read_labels(archive, split="validation") == {"val/kuvasz/größe 1": 0, "val/tabby/1": 1}


@pytest.mark.slow
@pytest.mark.parametrize(
    "kinds", [(), pytest.param(("tar", "gztar", "zip"), marks=pytest.mark.slow)]
)
def test_every_form_gives_the_same_rows(pets, tmp_path, forked_worker_env, kinds):
    archives = [shutil.make_archive(str(pets), kind, tmp_path, "pets") for kind in kinds]
    count = tmp_path / "count"
    pipe = f"pipe:echo >> {count}; tar -czf - -C {tmp_path} pets"
    small = ["model=test_resnet", "model.weights=random", "players.grid=2", "methods=[random_0]"]
    small += [
        "cluster.actors=1",
        "tracking=disabled",
        "dataset.allow_pipe=true",
        "dataset.name=pets",
        "dataset.split=train+val",
    ]
    environment = forked_worker_env | {"PIXEL_QUORUM_CACHE": str(tmp_path / "cache")}
    columns = ["dataset", "key", "label", "fingerprint", "order", "probability", "status"]
    rows = []
    for number, source in enumerate([pets, *archives, pipe]):
        out = tmp_path / f"run{number}"
        run_job("run", "report=false", f"dataset={source}", f"out={out}", *small, env=environment)
        table = pq.read_table(out / "results", columns=[*columns, "objective"])
        rows.append(table.sort_by([("key", "ascending"), ("objective", "ascending")]).to_pylist())
    assert {(row["label"], row["status"]) for row in rows[0]} == {(281, "ok"), (222, "ok")}
    assert all(other == rows[0] for other in rows[1:])

    # A job that reads the stored settings uses the copy, and does not run the command without it.
    run_job("verify", f"out={out}", env=environment)
    shutil.rmtree(tmp_path / "cache")
    result = run_job("aggregate", f"out={out}", "tracking=disabled", env=environment, check=False)
    assert "never run from stored settings" in result.stdout + result.stderr
    assert count.read_text() == "\n"


def test_compressed_shards_are_read_like_plain_shards(tmp_path):
    plain = write_tar(tmp_path / "plain.tar", SAMPLES)
    content = plain.read_bytes()
    (tmp_path / "set").mkdir()
    (tmp_path / "set/x.tgz").write_bytes(
        gzip.compress(content[:700]) + gzip.compress(content[700:])
    )
    (tmp_path / "misnamed.tar").write_bytes(gzip.compress(content))
    (tmp_path / "x.tar.zst").write_bytes(pa.compress(content, "zstd", asbytes=True))
    write_zip(tmp_path / "x.zip", SAMPLES)
    assert read_labels(plain) == {"a": 3, "b": 4}
    for name in ("set", "misnamed.tar", "x.tar.zst", "x.zip"):
        assert read_source(tmp_path / name) == read_source(plain)


def test_webdataset_keys_keep_their_directories(tmp_path):
    labelled = {"set/x/a.jpg": make_jpeg(1), "set/x/a.cls": b"7", "set/y/b.jpg": make_jpeg(2)}
    assert read_labels(write_gzip(tmp_path / "a.tgz", labelled)) == {"set/x/a": 7, "set/y/b": None}
    unlabelled = write_tar(
        tmp_path / "b.tar", {"set/a.jpg": make_jpeg(1), "set/b.jpg": make_jpeg(2)}
    )
    assert read_labels(unlabelled) == {"set/a": None, "set/b": None}


@pytest.mark.parametrize("top", ["photos/", "./"])
@pytest.mark.parametrize(
    ("names", "keys"),
    [
        (["b.jpg", "a.jpg"], ["b", "a"]),
        (["b.jpg", "a.jpg", "README.md", "labels.csv"], ["b", "a"]),
        (["b.jpg", "a.1.jpg"], ["b", "a_1"]),
        (["train/b.jpg", "val/a.jpg"], ["train/b", "val/a"]),
        (["images/b.jpg", "images/a.jpg", "masks/b.png", "masks/a.png"], ["images/b", "images/a"]),
    ],
)
def test_archives_without_classes_keep_the_keys_and_order_of_a_tar(tmp_path, top, names, keys):
    members = {top + name: make_jpeg(number) for number, name in enumerate(names)}
    plain = write_tar(tmp_path / "x.tar", members)
    samples = read_source(plain)
    assert [key for key, *_ in samples] == [top.removeprefix("./") + key for key in keys]
    others = write_gzip(tmp_path / "x.tgz", members), write_zip(tmp_path / "x.zip", members)
    for source in (*others, f"pipe:cat {plain}"):
        assert read_source(source) == samples


def test_a_label_map_beside_its_image_stays_a_member(tmp_path):
    members = {
        "cat/1.jpg": make_jpeg(1),
        "cat/1.png": b"map",
        "dog/1.jpg": make_jpeg(2),
        "dog/1.png": b"map",
    }
    data = Shards(name="x", shards=str(write_tar(tmp_path / "x.tar", members)))
    samples = [data.read(ref, ["png"]) for ref in data.index()]
    assert [(s.label, s.members) for s in samples] == [(0, {"png": b"map"}), (1, {"png": b"map"})]


COCO = {
    "images": [{"id": 1, "file_name": "a.rf.1.jpg"}],
    "annotations": [{"image_id": 1, "category_id": 5, "bbox": [8, 8, 16, 16]}],
    "categories": [{"id": 5, "name": "owl"}],
}
ANNOTATED = {
    "coco": {
        "valid/a.rf.1.jpg": make_jpeg(1),
        "valid/_annotations.coco.json": json.dumps(COCO).encode(),
    },
    "yolo": {
        "data.yaml": b"names: [owl]",
        "valid/images/a.jpg": make_jpeg(1),
        "valid/labels/a.txt": b"0 0.5 0.5 0.5 0.5",
    },
    "list": {"a.jpg": make_jpeg(1), "boxes.csv": b"path,class,x1,y1,x2,y2\na.jpg,owl,8,8,24,24"},
    "voc": {
        "a.jpg": make_jpeg(1),
        "a.xml": b"<annotation><filename>a.jpg</filename><object><name>owl</name><bndbox><xmin>9"
        b"</xmin><ymin>9</ymin><xmax>24</xmax><ymax>24</ymax></bndbox></object></annotation>",
    },
}


@pytest.mark.parametrize("form", ANNOTATED)
@pytest.mark.parametrize(("write", "top"), [(write_zip, ""), (write_tar, "birds/")])
def test_boxes_are_found_inside_an_archive(tmp_path, form, write, top):
    archive = str(write(tmp_path / "x.archive", {top + k: v for k, v in ANNOTATED[form].items()}))
    data = Shards(name="x", shards=archive)
    (sample,) = (data.read(ref, ["json"]) for ref in data.index())
    record = json.loads(sample.members["json"])
    assert fit_boxes_to_image(record["boxes"], record["box_frame"], sample) == [[8, 8, 24, 24]]
    assert (sample.label, data.names()) == (0, ["owl"])
    summary = summarize_dataset(data)
    assert "boxes: 1 on 1 image" in summary and "left out" not in summary
    assert set(read_labels(archive, boxes="none").values()) == {None}


def test_faulty_boxes_and_lists_inside_an_archive_are_explained(tmp_path):
    faulty = ANNOTATED["yolo"] | {"valid/labels/a.txt": b"7 0.5 0.5 0.5 0.5"}
    summary = summarize_dataset(Shards(name="x", shards=str(write_zip(tmp_path / "a.zip", faulty))))
    assert " archive/valid/labels/a.txt:1" in summary and "Unpack the annotations" in summary
    kaggle = {
        "train_images/a.jpg": make_jpeg(1),
        "sample_submission.csv": b"id",
        "train.csv": b"id",
    }
    summary = summarize_dataset(Shards(name="x", shards=str(write_zip(tmp_path / "b.zip", kaggle))))
    assert "1 image in" in summary and "If train.csv has the labels, unpack" in summary


def test_classes_are_numbered_across_archives(tmp_path):
    write_zip(tmp_path / "train.zip", {"cat/1.jpg": make_jpeg(1), "dog/1.jpg": make_jpeg(2)})
    write_zip(tmp_path / "val.zip", {"dog/1.jpg": make_jpeg(3)})
    assert read_labels(tmp_path / "*.zip", split="val") == {"dog/1": 1}


def test_class_names_renumber_the_class_folders(tmp_path):
    archive = write_tar(tmp_path / "x.tar", {"cat/1.jpg": make_jpeg(1), "dog/1.jpg": make_jpeg(2)})
    (tmp_path / "names.txt").write_text("dog\nbird\ncat\n")
    assert read_labels(archive, class_names=f"{tmp_path}/names.txt") == {"cat/1": 2, "dog/1": 0}


@pytest.mark.parametrize(
    ("paths", "root"),
    [
        (["top/cat/1.jpg", "top/dog/1.jpg", "__MACOSX/top/._1.jpg", "LICENSE"], "top/"),
        (["home/me/pets/cat/1.jpg", "home/me/pets/dog/1.jpg"], "home/me/pets/"),
        (["cat/1.jpg", "dog/1.jpg"], ""),
        (["train/cat/1.jpg", "train/dog/1.jpg"], ""),
        (["images/1.jpg"], ""),
    ],
)
def test_the_archived_folder_is_not_part_of_the_keys(paths, root):
    assert find_archived_root(paths, "pets") == root


def test_links_lead_to_their_targets(tmp_path):
    with tarfile.open(tmp_path / "x.tgz", "w:gz") as tar:
        header = tarfile.TarInfo("cat/1.jpg")
        header.size = len(make_jpeg(1))
        tar.addfile(header, io.BytesIO(make_jpeg(1)))
        for name, kind, target in [
            ("dog/hard.jpg", tarfile.LNKTYPE, "cat/1.jpg"),
            ("dog/soft.jpg", tarfile.SYMTYPE, "../cat/1.jpg"),
            ("dog/outside.jpg", tarfile.SYMTYPE, str(tmp_path / "outside.jpg")),
        ]:
            header = tarfile.TarInfo(name)
            header.type, header.linkname = kind, target
            tar.addfile(header)
    (tmp_path / "outside.jpg").write_bytes(make_jpeg(2))
    data = Shards(name="x", shards=str(tmp_path / "x.tgz"))
    refs = {ref.key: ref for ref in data.index()}
    assert (
        data.read(refs["dog/hard"]).encoded == data.read(refs["dog/soft"]).encoded == make_jpeg(1)
    )
    with pytest.raises(ValueError, match="is a link"):
        data.read(refs["dog/outside"])


def test_zip64_and_member_names_from_other_systems_are_read(tmp_path, monkeypatch):
    monkeypatch.setattr(zipfile, "ZIP64_LIMIT", 100)
    names = ["katze/aXX.jpg", "katze/bY.jpg", "hund\\c.jpg", "__MACOSX/hund/._c.jpg"]
    path = write_zip(tmp_path / "x.zip", dict.fromkeys(names, make_jpeg(1)))
    content = path.read_bytes().replace(b"aXX.jpg", "aä.jpg".encode())
    path.write_bytes(content.replace(b"bY.jpg", "bü.jpg".encode("cp437")))
    assert b"PK\x06\x06" in content
    assert read_labels(path) == {"hund/c": 0, "katze/aä": 1, "katze/bü": 1}


def test_an_archive_of_archives_is_to_be_unpacked(tmp_path):
    inner = write_tar(tmp_path / "inner.tar", SAMPLES).read_bytes()
    with pytest.raises(UsageError, match=r"such as inner\.tar.* unpack the archive"):
        read_source(write_zip(tmp_path / "x.zip", {"inner.tar": inner}))


@pytest.mark.parametrize("path", ["downloads", "downloads/x.zip"])
def test_an_archive_given_as_image_path_suggests_the_right_setting(tmp_path, path):
    (tmp_path / "downloads").mkdir()
    archive = write_zip(tmp_path / "downloads/x.zip", PETS)
    with pytest.raises(UsageError, match=f"Give it as dataset={archive} "):
        read_all(Images(name="x", path=str(tmp_path / path)))


def test_an_encrypted_zip_is_refused(tmp_path):
    path = write_zip(tmp_path / "x.zip", {"a.jpg": make_jpeg(1)})
    content = bytearray(path.read_bytes())
    content[content.rindex(b"PK\x01\x02") + 8] |= 1
    path.write_bytes(content)
    with pytest.raises(UsageError, match=r"encrypted with a password. Unpack it"):
        read_source(path)


@pytest.mark.parametrize("write", [write_gzip, write_zip])
def test_paths_that_lead_out_of_an_archive_write_nothing(tmp_path, write):
    members = {"cat/1.jpg": make_jpeg(1), "dog/1.jpg": make_jpeg(2)}
    members |= {f"{'../' * depth}out.jpg": make_jpeg(3) for depth in (1, 2, 3)}
    members[f"{tmp_path}/absolute.txt"] = b"text"
    archive = write(tmp_path / "x.archive", members)
    assert read_labels(archive) == {"cat/1": 0, "dog/1": 1}
    assert sorted(path.name for path in tmp_path.iterdir()) == ["cache", "x.archive"]
    assert not list(tmp_path.rglob("out.jpg"))
    left_out = Shards(name="x", shards=str(archive)).describe_archives(SourceDescription()).left_out
    assert sum("leads out" in file.reason for file in left_out) == 3


def test_an_oversized_member_is_refused_at_its_header(tmp_path, cache):
    header = tarfile.TarInfo("a.jpg")
    header.size = 5 * 10**9  # No data follows, so only the header can be the cause of the error.
    (tmp_path / "x.tgz").write_bytes(gzip.compress(header.tobuf()))
    with pytest.raises(UsageError, match=r"at least 5 GB.* 100 times the compressed size"):
        read_source(tmp_path / "x.tgz")
    with pytest.raises(UsageError, match=r"dataset.cache_gb=2: .* at least 5 GB"):
        read_source(tmp_path / "x.tgz", cache_gb=2)
    assert not list_cached(cache)


def test_the_limit_covers_zips_endless_streams_and_all_shards_together(tmp_path, cache):
    for source in (write_zip(tmp_path / "x.zip", {"a.jpg": bytes(10**6)}), "pipe:yes"):
        with pytest.raises(UsageError, match="exceeds the size limit"):
            read_source(source, cache_gb=1e-4)
    assert not list_cached(cache)
    for number in range(2):
        write_gzip(tmp_path / f"{number}.tgz", SAMPLES)
    with pytest.raises(UsageError, match=r"1.tgz, together with the archives before it"):
        read_source(tmp_path / "*.tgz", cache_gb=15e-6)
    assert len(read_source(tmp_path / "*.tgz", cache_gb=25e-6)) == 4


@pytest.mark.parametrize("write", [write_gzip, write_zip])
@pytest.mark.parametrize("missing_bytes", [4, 1000])
def test_a_truncated_download_is_refused(tmp_path, cache, write, missing_bytes):
    path = write(tmp_path / "x.archive", SAMPLES)
    path.write_bytes(path.read_bytes()[:-missing_bytes])
    with pytest.raises(UsageError, match="incomplete or damaged"):
        read_source(path)
    assert not list_cached(cache)


def test_a_pipe_that_stops_between_two_samples_is_not_taken_as_complete(tmp_path):
    path = write_tar(tmp_path / "x.tar", SAMPLES)
    with tarfile.open(path) as tar:
        boundary = tar.getmember("b.jpg").offset
    for command in (f"pipe:head -c {boundary} {path}", "pipe:true"):
        with pytest.raises(UsageError, match="cut off"):
            read_source(command)


def test_an_interrupted_stream_resumes_with_the_unfinished_shard(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for number in range(3):
        write_gzip(tmp_path / f"{number}.tgz", SAMPLES)
    Path("send.sh").write_text(
        'echo $1 >> log; if [ -e "stop-$1" ]; then head -c 900 $1; exit 7; fi; cat $1'
    )
    Path("stop-1.tgz").touch()
    pipe = "pipe:sh send.sh {0..2}.tgz"
    with pytest.raises(RunError, match=r"broke off .*exit status 7"):
        read_source(pipe)
    Path("stop-1.tgz").unlink()
    assert read_source(pipe) == read_source(pipe) == read_source("*.tgz")
    assert Path("log").read_text().split() == ["0.tgz", "1.tgz", "1.tgz", "2.tgz"]
    assert Shards(name="x", shards=pipe).shard_names() == ["0.tgz", "1.tgz", "2.tgz"]


@pytest.mark.parametrize("kind", ["gzip", "zstd", "zip"])
def test_a_download_survives_a_failed_request_and_reports_a_failed_store(
    tmp_path, cache, monkeypatch, kind
):
    if kind == "zip":
        content = write_zip(tmp_path / "x.zip", SAMPLES).read_bytes()
    else:
        plain = write_tar(tmp_path / "x.tar", SAMPLES).read_bytes()
        content = pa.compress(plain, kind, asbytes=True)
    fsspec.filesystem("memory").pipe_file("/unreliable/x.tgz", content)
    monkeypatch.setattr(byte_ranges, "RETRY_DELAYS_S", (0.0,))
    read_range, failures = byte_ranges.read_range, [ConnectionResetError("It was reset")] * 3

    def read_unreliably(fs, path, start, end):
        if end == len(content) and failures:
            raise failures.pop()
        return read_range(fs, path, start, end)

    monkeypatch.setattr(byte_ranges, "read_range", read_unreliably)
    with pytest.raises(RunError, match=r"broke off \(It was reset"):
        read_source("memory://unreliable/x.tgz")
    assert not list_cached(cache)
    assert read_labels("memory://unreliable/x.tgz") == {"a": 3, "b": 4}
    assert not failures


def test_a_server_without_ranges_is_streamed_once(tmp_path):
    downloads = []

    class Handler(SimpleHTTPRequestHandler):
        def log_request(self, *_):
            seeks_names = self.path in ("/classnames.txt", "/nshards.txt")
            downloads.append(self.command == "GET" and not seeks_names)

    plain = write_tar(tmp_path / "x.tar", SAMPLES)
    handler = functools.partial(Handler, directory=str(tmp_path))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            url = f"http://127.0.0.1:{server.server_port}/x.tar"
            assert read_source(url) == read_source(plain)
            downloads.clear()
            assert read_source(url) == read_source(plain)
            assert not any(downloads)
        finally:
            server.shutdown()


@pytest.mark.parametrize("prefix", ["", "pipe:cat "])
def test_a_changed_archive_replaces_its_copy(tmp_path, cache, prefix):
    path = write_gzip(tmp_path / "x.tgz", SAMPLES)
    assert read_labels(f"{prefix}{path}") == {"a": 3, "b": 4}
    write_gzip(path, {"a.jpg": make_jpeg(1), "a.cls": b"5"})
    assert read_labels(f"{prefix}{path}") == {"a": 5}
    assert len(list(cache.glob("*/*.tar"))) == 1


def test_readers_that_start_together_stream_once(tmp_path):
    path = write_gzip(tmp_path / "x.tgz", SAMPLES)
    pipe = f"pipe:echo >> {tmp_path}/count; sleep 0.2; cat {path}"
    with ThreadPoolExecutor(3) as pool:
        assert list(pool.map(read_labels, [pipe] * 3)) == [{"a": 3, "b": 4}] * 3
    assert (tmp_path / "count").read_text() == "\n"


def test_a_full_cache_disk_is_named_and_freed(tmp_path, cache, monkeypatch):
    class FullFile(io.FileIO):
        def write(self, content):
            raise OSError(errno.ENOSPC, "No space left on device")

    path = write_gzip(tmp_path / "x.tgz", SAMPLES)
    monkeypatch.setattr(archive_cache, "open", FullFile, raising=False)
    with pytest.raises(RunError, match=r"No space left.*PIXEL_QUORUM_CACHE"):
        read_source(path)
    assert not list_cached(cache)
    monkeypatch.setattr(archive_cache, "open", builtins.open)
    assert read_labels(path) == {"a": 3, "b": 4}


def test_a_worker_without_the_drivers_cache_makes_its_own_copy(tmp_path, monkeypatch):
    path = write_gzip(tmp_path / "x.tgz", SAMPLES)
    ref, _ = Shards(name="x", shards=str(path)).index()
    shutil.rmtree(tmp_path / "cache")
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "other machine"))
    assert Shards(name="x", shards=str(path)).read(ref).encoded == make_jpeg(1)
    write_gzip(path, {"a.jpg": make_jpeg(2), "a.cls": b"3"})
    with pytest.raises(ValueError, match="has changed since the run began"):
        Shards(name="x", shards=str(path)).read(ref)


def test_settings_alone_never_run_a_command(tmp_path):
    path = write_tar(tmp_path / "x.tar", SAMPLES)
    pipe = f"pipe:touch {tmp_path}/ran; cat {path}"
    node = {"_target_": "pixel_quorum.data.shards.Shards", "name": "x", "allow_pipe": True}
    stored = {"dataset": {**node, "shards": pipe}}
    with allow_pipes([f"pipe:cat {path}"]), pytest.raises(UsageError, match="is a command"):
        read_all(build_dataset(stored))
    assert not (tmp_path / "ran").exists()
    expected = read_source(pipe)
    (tmp_path / "ran").unlink()
    assert read_all(build_dataset(stored)) == expected
    assert not (tmp_path / "ran").exists()


def test_only_typed_commands_are_allowed():
    allow = "dataset.allow_pipe=true"
    assert find_typed_pipes([allow, "dataset=pipe:a x=1 | b"]) == ["pipe:a x=1 | b"]
    assert find_typed_pipes(["dataset.shards=['pipe:a',b.tar]", allow]) == ["pipe:a"]
    assert find_typed_pipes([allow, "dataset=own_preset", "dataset.name=pipe:a"]) == []
    with pytest.raises(UsageError, match=f"Add {allow}"):
        find_typed_pipes(["dataset.shards=pipe:a"])


@pytest.mark.parametrize(
    "source",
    [
        "pets.zip",
        "a/pets-003.tar.gz",
        "pipe:ssh host cat /a/pets.tar | cat",
        "https://a.test/pets.tgz",
    ],
)
def test_an_archive_is_a_shorthand(source):
    shorthand = resolve_shorthand("dataset", source)
    assert shorthand is not None and shorthand.choice == "webdataset"
    assert derive_dataset_name(source) == "pets"


@pytest.mark.parametrize(
    "pattern",
    ["a.tar.gz::b.zip", "a.*::b.*", "{a.tar.gz,b.zip}", "data::b.zip", "a.tar.gz::b.zip::"],
)
def test_all_joined_sources_are_read(tmp_path, monkeypatch, pattern):
    monkeypatch.chdir(tmp_path)
    Path("data").mkdir()
    shutil.copy(write_gzip(tmp_path / "a.tar.gz", SAMPLES), "data")
    write_zip(tmp_path / "b.zip", {"c.jpg": make_jpeg(3), "c.cls": b"5"})
    assert read_labels(pattern) == {"a": 3, "b": 4, "c": 5}


def test_colons_inside_a_url_do_not_separate_sources():
    urls = ["simplecache::s3://b/a.tar", "zip://a.tar::b.zip", "http://[::1]/a.tgz?v=1", "c.TAR"]
    assert expand_braces("::".join(urls)) == urls


def test_a_failed_listing_does_not_select_other_tars(tmp_path, monkeypatch):
    (tmp_path / "old").mkdir()
    write_tar(tmp_path / "a.tar", SAMPLES)
    write_tar(tmp_path / "old/b.tar", SAMPLES)

    def fail_in_top_folder(pattern):
        if "**" not in pattern:
            raise UsageError("The store is busy.")
        return expand_glob(pattern)

    monkeypatch.setattr(shard_listing, "expand_glob", fail_in_top_folder)
    with pytest.raises(UsageError, match="busy"):
        read_source(tmp_path)


@pytest.mark.thorough
@pytest.mark.parametrize(("silence_s", "cause"), [(60, "timed out"), (0, "IncompleteRead")])
def test_a_server_that_stops_sending_ends_the_transfer(
    tmp_path, monkeypatch, cache, silence_s, cause
):
    monkeypatch.setattr(streams, "HTTP_TIMEOUT_S", 0.5)
    is_finished = threading.Event()

    class Handler(SimpleHTTPRequestHandler):
        def copyfile(self, source, outputfile):
            outputfile.write(source.read(900))
            is_finished.wait(silence_s)

    write_gzip(tmp_path / "x.tgz", SAMPLES)
    handler = functools.partial(Handler, directory=str(tmp_path))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            with pytest.raises(RunError, match=f"broke off .*{cause}"):
                read_source(f"http://127.0.0.1:{server.server_port}/x.tgz")
        finally:
            is_finished.set()
            server.shutdown()
    assert not list_cached(cache)


def test_a_silent_command_is_stopped_after_a_warning(tmp_path, monkeypatch, cache, caplog):
    monkeypatch.setattr(streams, "HTTP_TIMEOUT_S", 0.05)
    monkeypatch.setattr(streams, "MAX_COMMAND_SILENCE_S", 0.1)
    path = write_gzip(tmp_path / "x.tgz", SAMPLES)
    with pytest.raises(RunError, match=r"broke off \(no data arrived"):
        read_source(f"pipe:head -c 900 {path}; sleep 600 | cat")
    assert "has sent no data" in caplog.text and not list_cached(cache)


def test_a_command_may_pause_after_its_first_byte(tmp_path, monkeypatch):
    monkeypatch.setattr(streams, "HTTP_TIMEOUT_S", 0.05)
    path = write_gzip(tmp_path / "x.tgz", SAMPLES)
    assert read_source(f"pipe:head -c 1 {path}; sleep 0.2; tail -c +2 {path}") == read_source(path)


def test_a_sample_whose_split_is_unreadable_fails_unless_a_path_names_its_split(tmp_path):
    def list_errors(shards, split):
        return {x.key: x.error for x in Shards(name="x", shards=str(shards), split=split).index()}

    members = SAMPLES | {"a.json": b'{"split": "val"}', "b.json": b'{"split": "va'}
    path = write_tar(tmp_path / "x.tar", dict(sorted(members.items())))
    errors = list_errors(path, "val")
    assert list(errors) == ["a", "b"] and not errors["a"] and "split is unknown" in errors["b"]
    with pytest.raises(UsageError, match="assigns a sample to this split"):
        list_errors(path, "test")
    write_tar(tmp_path / "y-train.tar", {"b.jpg": b"x", "b.json": b"{"})
    write_tar(tmp_path / "y-val.tar", {"c.jpg": b"x"})
    assert list_errors(tmp_path / "y-*.tar", "val") == {"c": None}
