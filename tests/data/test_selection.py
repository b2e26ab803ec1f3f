"""Selecting samples by manifests, splits, classes, key lists and slices."""

import functools
import hashlib
import io
import itertools
import json
import threading
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import fsspec
import pytest

from pixel_quorum.data.shards import Shards
from pixel_quorum.data.tar.tar_index import load_tar_index
from pixel_quorum.errors import UsageError
from tests.support.files import write_tar


@pytest.fixture(autouse=True)
def _own_cache(tmp_path_factory, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path_factory.mktemp("cache")))


def write_shard(path, labels: dict[str, int | None], split: str = "a"):
    """Write a shard whose samples have these labels and belong to one split."""
    members = {}
    for key, label in labels.items():
        members[f"{key}.jpg"] = b"image of " + key.encode()
        if label is not None:
            members[f"{key}.cls"] = str(label).encode()
        record = {"split": split} if label is None else {"split": split, "y": label}
        members[f"{key}.json"] = json.dumps(record).encode()
    return write_tar(path, members)


@pytest.fixture
def shards(tmp_path) -> list[str]:
    """30 samples of classes 0, 1 and 2, and two without a label, in three tars of two splits."""
    for i in range(3):
        labels = {f"d/{i}{j}": (j + i) % 3 for j in range(11 - i % 2)}
        labels |= {key: None for key in ("d/04", "d/22") if key in labels}
        write_shard(tmp_path / f"{i}.tar", labels, "ab"[i == 1])
    return [f"{tmp_path}/{i}.tar" for i in range(3)]


def select_keys(shards, **options) -> list[str]:
    return [ref.key for ref in Shards(name="x", shards=shards, **options).index()]


def test_per_class_limits_the_samples_of_each_class(shards):
    refs = list(Shards(name="x", shards=shards).index())
    label = {r.key: Shards(name="x", shards=shards).read(r).label for r in refs}
    field = {"label": "json.y"}
    for options in ({}, {"seed": None}, {"seed": 1}, {"seed": 2}, field, field | {"seed": 1}):
        selected_keys = select_keys(shards, per_class=3, **options)
        assert sorted(label[key] for key in selected_keys) == [0] * 3 + [1] * 3 + [2] * 3
        assert selected_keys == [key for key in label if key in selected_keys]
    first = {k for c in range(3) for k in [k for k in label if label[k] == c][:3]}
    assert set(select_keys(shards, per_class=3, seed=None)) == first
    assert select_keys(shards, per_class=3, seed=1) == select_keys(
        shards, per_class=3, seed=1, label="json.y"
    )
    assert select_keys(shards, per_class=3, seed=1) != select_keys(shards, per_class=3, seed=2)
    assert len(select_keys(shards, per_class=99)) == 30
    assert len(select_keys(shards, per_class=3, limit=4)) == 4
    with pytest.raises(UsageError, match=r"dataset.per_class=0: The value must be at least 1"):
        Shards(name="x", shards=shards, per_class=0)


@pytest.mark.parametrize(
    "options", [{}, {"limit": 17, "seed": 4}, {"per_class": 2}, {"split": "a"}]
)
def test_slices_partition_the_selection_evenly(shards, options):
    all_keys = select_keys(shards, **options)
    parts = [select_keys(shards, slice=f"{i}/4", **options) for i in range(4)]
    assert sorted(itertools.chain(*parts)) == sorted(all_keys) and len(set(all_keys)) == len(
        all_keys
    )
    assert max(map(len, parts)) - min(map(len, parts)) <= 1
    assert select_keys(shards, slice="0/1", **options) == all_keys


@pytest.mark.parametrize("size", ["limit", "per_class"])
@pytest.mark.parametrize("part", [None, "1/2"])
def test_a_larger_sample_contains_a_smaller_one(shards, size, part):
    samples = [set(select_keys(shards, slice=part, **{size: n})) for n in range(1, 10)]
    assert samples[-1] and all(small <= large for small, large in itertools.pairwise(samples))


@pytest.mark.parametrize("options", [{"limit": 6}, {"per_class": 2}, {"per_class": 3, "limit": 5}])
def test_a_sample_ignores_the_other_images_and_how_all_are_packed(tmp_path, options):
    labels = {f"image{i}": i % 3 for i in range(60)}
    sample = select_keys(str(write_shard(tmp_path / "all.tar", labels)), **options)
    rest = [item for i, item in enumerate(labels.items()) if item[0] in sample or i % 2][::-1]
    repacked = [str(write_shard(tmp_path / f"{i}.tar", dict(rest[i::2]))) for i in range(2)]
    assert sorted(select_keys(repacked, **options)) == sorted(sample)


def test_shards_with_the_same_keys_are_sampled_independently(tmp_path):
    labels = {f"{i:03}": 0 for i in range(100)}
    tars = [str(write_shard(tmp_path / f"{i}.tar", labels)) for i in range(10)]
    assert len(set(select_keys(tars, limit=20))) > 15


def test_a_limit_after_per_class_does_not_favour_large_classes(tmp_path):
    tar = str(write_shard(tmp_path / "0.tar", {f"{i}": int(i < 5) for i in range(300)}))
    assert sum(int(key) < 5 for key in select_keys(tar, per_class=5, limit=6)) == 3


@pytest.mark.parametrize("text", ["4/4", "x", "1/0", "-1/4", "1"])
def test_a_malformed_slice_is_refused(text):
    with pytest.raises(UsageError, match=r"dataset.slice=.*: Write i/n"):
        Shards(name="x", shards="x", slice=text)


def test_the_split_is_read_from_each_samples_json(shards):
    assert len(select_keys(shards, split="b")) == 10
    with pytest.raises(UsageError, match=r"^dataset.split=c: .* assigns a sample to this split"):
        select_keys(shards, split="c")
    assert select_keys(shards, split="b") == select_keys(shards[1])
    assert len(select_keys(shards)) == 32


def test_tar_names_give_the_split_if_the_json_has_none(tmp_path, caplog):
    """Tars from the Hub that are listed individually have no manifest and no field `split`."""
    photo = {f"{key}.jpg": b"image" for key in "ab"} | {"a.json": b'{"label": 3}'}
    paths = [write_tar(tmp_path / f"in-{n}-00.tar", photo) for n in ("validation", "train")]
    validation, train = map(str, paths)
    assert select_keys(validation, split="validation") == ["a", "b"] and not caplog.records
    refs = Shards(name="x", shards=[validation, train], split="validation").index()
    assert {ref.shard for ref in refs} == {"in-validation-00.tar"}
    with pytest.raises(UsageError, match=r"dataset.split=null to use all"):
        select_keys(train, split="validation")


def test_a_list_of_paths_with_labels_selects_samples(shards, tmp_path):
    key_file = tmp_path / "eval.txt"
    key_file.write_text(
        "datasets/x/d/03.JPEG 1\n./d/10.jpg 0\n21.png\r\n\nd/99.jpg 3\n0.tar d/00\n"
    )
    assert select_keys(shards, keys=str(key_file)) == ["d/00", "d/03", "d/10", "d/21"]
    assert Shards(name="x", shards=shards, keys=str(key_file)).list_unmatched_keys() == ["d/99"]
    write_shard(tmp_path / "3.tar", {"e/10": 0, "a_b": 1})
    key_file.write_text("10.jpg 0\n")
    with pytest.raises(
        UsageError, match=r"10 matches both 1.tar d/10 and 3.tar e/10. Write .*'<shard> <key>'"
    ):
        select_keys([*shards, f"{tmp_path}/3.tar"], keys=str(key_file))
    key_file.write_text("images/a.b.jpg 7\n")
    assert select_keys([*shards, f"{tmp_path}/3.tar"], keys=str(key_file)) == ["a_b"]


def write_hub_dataset(folder) -> None:
    """Write shards in the layout of timm/imagenet-1k-wds."""
    write_shard(folder / "in-train-00.tar", {"t/0": 0})
    write_shard(folder / "in-validation-00.tar", {"v/0": 1})
    write_shard(folder / "in-validation-01.tar", {"v/1": 2})
    tars_by_split = {
        "train": ["in-train-00.tar"],
        "validation": [f"in-validation-0{i}.tar" for i in (0, 1)],
    }
    splits = {
        name: {"name": name, "filenames": tars, "shard_lengths": [1] * len(tars)}
        for name, tars in tars_by_split.items()
    }
    (folder / "_info.json").write_text(json.dumps({"name": "in", "splits": splits}))


def test_index_files_or_names_select_the_tars_of_a_split(tmp_path):
    write_hub_dataset(tmp_path / "hub")
    folder = f"{tmp_path}/hub"
    assert select_keys(folder, split="validation") == ["v/0", "v/1"]
    assert select_keys(folder) == ["t/0", "v/0", "v/1"]
    with pytest.raises(UsageError, match=r"dataset.split=test: The splits of .* are: train, valid"):
        select_keys(folder, split="test")
    (tmp_path / "hub/_info.json").unlink()  # Now only the file names give the splits.
    assert select_keys(folder, split="validation") == ["v/0", "v/1"]
    with pytest.raises(UsageError, match=r"dataset.split=test: .* assigns a sample"):
        select_keys(folder, split="test")
    for i in range(2):
        write_shard(tmp_path / f"clip/test/{i}.tar", {f"c/{i}": i})
    (tmp_path / "clip/test/nshards.txt").write_text("2\n")
    (tmp_path / "clip/classnames.txt").write_text("cat\ndog\n")
    names = f"{tmp_path}/clip/classnames.txt"
    clip = Shards(name="x", shards=f"{tmp_path}/clip", split="test", class_names=names)
    assert [ref.key for ref in clip.index()] == ["c/0", "c/1"] and clip.names() == ["cat", "dog"]
    (tmp_path / "clip/test/nshards.txt").write_text("two\n")
    with pytest.raises(
        UsageError, match=r"nshards.txt: Expected the number of shards, but found 'two'"
    ):
        select_keys(f"{tmp_path}/clip", split="test")
    (tmp_path / "hub/manifest.json").write_text("[]")
    with pytest.raises(UsageError, match=r"manifest.json does not list any shards"):
        select_keys(folder)
    (tmp_path / "empty").mkdir()
    with pytest.raises(UsageError, match="No file matches"):
        select_keys(f"{tmp_path}/empty")


class RangeRequestHandler(SimpleHTTPRequestHandler):
    """A handler for byte ranges and ETags that also imitates the Hub's repository API."""

    sent: list[int] = []

    def send_head(self):
        path = self.path.partition("?")[0]
        if path.startswith("/api/datasets/"):
            record = self.describe_repository(path.removeprefix("/api/datasets/"))
            return self.answer(
                json.dumps(record).encode(), 200, {"Content-Type": "application/json"}
            )
        file_path = path.replace("/datasets/", "/").replace("/resolve/main", "")
        file = Path(self.translate_path(file_path))
        if not file.is_file():
            self.send_error(404)
            return None
        content = file.read_bytes()
        tag = {"ETag": f'"{hashlib.md5(content).hexdigest()}"', "Accept-Ranges": "bytes"}
        requested = self.headers.get("Range")
        if not requested:
            return self.answer(content, 200, tag)
        first, _, last = requested.removeprefix("bytes=").partition("-")
        start, end = int(first), min(len(content), int(last) + 1 if last else len(content))
        tag["Content-Range"] = f"bytes {start}-{end - 1}/{len(content)}"
        return self.answer(content[start:end], 206, tag)

    def describe_repository(self, requested: str):
        repository, _, folder = requested.partition("/tree/main")
        if not folder and "/tree/main" not in requested:
            return {"id": repository.removesuffix("/revision/main"), "sha": "0" * 40}
        root = Path(self.directory) / repository
        return [
            {"type": "file", "path": p.name, "size": p.stat().st_size, "oid": p.name}
            for p in sorted(root.iterdir())
        ]

    def answer(self, content: bytes, status: int, headers: dict[str, str]):
        self.send_response(status)
        for name, value in {"Content-Length": str(len(content)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.sent.append(len(content))
        return io.BytesIO(content)

    def log_message(self, *_):
        pass


@pytest.fixture
def server_url(tmp_path, monkeypatch):
    """Serve the temporary folder over HTTP, and yield its URL."""
    monkeypatch.setattr(RangeRequestHandler, "sent", [])
    handler = functools.partial(RangeRequestHandler, directory=str(tmp_path))
    server = ThreadingHTTPServer(("127.0.0.1", 0), handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    yield f"http://127.0.0.1:{server.server_port}"
    server.shutdown()
    server.server_close()


def test_a_folder_of_shards_is_read_over_http(server_url, tmp_path):
    pytest.importorskip("aiohttp")
    write_hub_dataset(tmp_path / "hub")
    data = Shards(name="x", shards=f"{server_url}/hub", split="validation")
    refs = list(data.index())
    assert [ref.key for ref in refs] == ["v/0", "v/1"]
    assert (data.read(refs[1]).encoded, data.read(refs[1]).label) == (b"image of v/1", 2)
    assert select_keys(f"{server_url}/hub/in-validation-{{00..01}}.tar") == ["v/0", "v/1"]
    assert load_tar_index(f"{server_url}/hub/in-train-00.tar", "x").stamp
    with pytest.raises(UsageError, match=r"x-0.tar does not exist"):
        select_keys(f"{server_url}/hub/x-0.tar")


def test_a_hub_repository_is_read_by_byte_ranges(server_url, tmp_path, monkeypatch):
    """The file system of huggingface_hub is pointed at the local server."""
    monkeypatch.setitem(fsspec.config.conf, "hf", {"endpoint": server_url})
    write_hub_dataset(tmp_path / "timm/in")
    big = {f"b/{i}.jpg": bytes(2_000_000) for i in range(4)}
    write_tar(tmp_path / "timm/in/in-train-00.tar", big)
    data = Shards(name="x", shards="hf://datasets/timm/in", split="validation")
    refs = list(data.index())
    assert [ref.key for ref in refs] == ["v/0", "v/1"]
    assert (data.read(refs[1]).encoded, data.read(refs[1]).label) == (b"image of v/1", 2)
    RangeRequestHandler.sent.clear()
    index = load_tar_index("hf://datasets/timm/in/in-train-00.tar", "x")
    assert len(index) == 4 and index.stamp
    assert sum(RangeRequestHandler.sent) < 100_000  # Only the headers are transferred.


def test_a_folder_of_shards_is_read_from_a_store(tmp_path):
    write_hub_dataset(tmp_path)
    fs = fsspec.filesystem("memory")
    for path in tmp_path.iterdir():
        fs.pipe_file(f"/selected/{path.name}", path.read_bytes())
    assert select_keys("memory://selected", split="validation") == ["v/0", "v/1"]
    assert select_keys("memory://selected/in-*.tar") == ["t/0", "v/0", "v/1"]
