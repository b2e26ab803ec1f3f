"""Reading shards from an object store, using an S3 server on the loopback interface."""

import logging
import threading

import fsspec
import numpy as np
import pyarrow.parquet as pq
import pytest
from werkzeug.serving import make_server
from werkzeug.wrappers import Response

from pixel_quorum.core.storage import Storage
from pixel_quorum.curves.export import maps
from pixel_quorum.data.shards import Shards
from pixel_quorum.data.tar.tar_index import load_tar_index
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar

pytest.importorskip("s3fs")
server = pytest.importorskip("moto.server")


@pytest.fixture(scope="module")
def endpoint():
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    s3 = server.ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    s3.start()
    host, port = s3.get_host_and_port()
    yield f"http://{host}:{port}"
    s3.stop()


@pytest.fixture
def store(endpoint, tmp_path, monkeypatch):
    import s3fs

    variables = {"ACCESS_KEY_ID": "x", "SECRET_ACCESS_KEY": "y", "ENDPOINT_URL_S3": endpoint}
    for name, value in variables.items():
        monkeypatch.setenv(f"AWS_{name}", value)
    monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    s3fs.S3FileSystem.clear_instance_cache()
    fs = s3fs.S3FileSystem()
    if not fs.exists("bucket"):
        fs.mkdir("bucket")
    return fs


def test_shards_of_a_bucket_are_indexed_and_read(store, tmp_path):
    members = {f"{k}.{e}": c for k in "abc" for e, c in (("jpg", b"x" * 5000), ("cls", b"3"))}
    content = write_tar(tmp_path / "0.tar", members).read_bytes()
    for folder in "pq":
        store.pipe_file(f"bucket/{folder}/0.tar", content)
    data = Shards(name="x", shards=["s3://bucket/p/*.tar", "s3://bucket/q/0.tar"])
    refs = list(data.index())
    assert [(ref.shard, ref.key) for ref in refs] == [
        (f"{f}/0.tar", k) for f in "pq" for k in "abc"
    ]
    assert data.read(refs[4]).encoded == b"x" * 5000 and data.read(refs[4]).label == 3
    before = load_tar_index("s3://bucket/p/0.tar", "0.tar").stamp
    store.pipe_file("bucket/p/0.tar", content.replace(b"x" * 5000, b"y" * 5000))  # of equal size
    assert load_tar_index("s3://bucket/p/0.tar", "0.tar").stamp != before


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("s3://bucket/none.tar", "does not exist"),
        ("s3://nobucket/x.tar", "bucket does not exist"),
        ("s3://nobucket/*.tar", "No file matches"),
    ],
)
def test_a_missing_bucket_or_shard_gives_a_one_line_error(store, url, message):
    with pytest.raises(UsageError, match=message) as caught:
        list(Shards(name="x", shards=url).index())
    assert "\n" not in str(caught.value)


REFUSALS = {
    "minio": (412, "<Code>PreconditionFailed</Code><Message>not held</Message><Key>k</Key>"),
    "without a word": (412, ""),
    "conflict": (409, "<Code>ConditionalRequestConflict</Code><Message>try later</Message>"),
}


class RewordedS3App:
    """An S3 server that reports a failed precondition as another provider does."""

    def __init__(self, status: int, message: str):
        self.app = server.DomainDispatcherApplication(server.create_backend_app)
        self.refusal = status, f"<Error>{message}</Error>".encode() if message else b""

    def __call__(self, environ, start_response):
        response = Response.from_app(self.app, environ)
        if response.status_code == 412:
            response.status_code, response.data = self.refusal
        return response(environ, start_response)


@pytest.mark.thorough
@pytest.mark.parametrize("provider", REFUSALS)
def test_creating_an_existing_object_fails_with_every_s3_error_format(provider, store, monkeypatch):
    s3_server = make_server("127.0.0.1", 0, RewordedS3App(*REFUSALS[provider]), threaded=True)
    threading.Thread(target=s3_server.serve_forever, daemon=True).start()
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", f"http://127.0.0.1:{s3_server.server_port}")
    type(store).clear_instance_cache()
    storage = Storage("s3://bucket/run")
    path = storage.path("lock", f"{provider}.json")
    storage.create(path, b"mine")
    with pytest.raises(FileExistsError):
        storage.create(path, b"yours")
    assert storage.fs.cat_file(path) == b"mine"
    s3_server.shutdown()
    type(store).clear_instance_cache()


class Azure(fsspec.AbstractFileSystem):
    """A stand-in for adlfs, which overwrites by default and ignores unknown arguments."""

    protocol = ("abfs", "az")

    def __init__(self):
        self.blobs = {}

    def pipe_file(self, path, value, overwrite=True, **ignored):
        if path in self.blobs and not overwrite:
            error = OSError("The specified blob already exists.")
            error.status_code, error.error_code = 409, "BlobAlreadyExists"
            raise error
        self.blobs[path] = value


class Google(Azure):
    """A stand-in for gcsfs, whose errors carry a code."""

    protocol = ("gs", "gcs")

    def pipe_file(self, path, value, mode="overwrite"):
        if path in self.blobs and mode == "create":
            error = Exception("At least one of the pre-conditions you specified did not hold., 412")
            error.code = 412
            raise error
        self.blobs[path] = value


@pytest.mark.parametrize("fs", [Azure(), Google()], ids=["azure", "google"])
def test_create_does_not_overwrite_on_azure_or_google(fs, monkeypatch):
    monkeypatch.setattr(fsspec.core, "url_to_fs", lambda url: (fs, "x"))
    Storage("memory://x").create("x/1", b"mine")
    with pytest.raises(FileExistsError):
        Storage("memory://x").create("x/1", b"yours")
    assert fs.blobs == {"x/1": b"mine"}
    monkeypatch.setattr(fs, "pipe_file", lambda *_, **__: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        Storage("memory://x").create("x/2", b"mine")


@pytest.mark.thorough
@pytest.mark.usefixtures("without_report")
def test_a_later_command_of_the_process_sees_a_replaced_and_an_added_tar(store, tmp_path):
    client = fsspec.filesystem("s3", skip_instance_cache=True)  # It stands for another program.
    rng, out = np.random.default_rng(0), tmp_path / "run"

    def upload(name):
        image = encode(pets.draw_pet("cat", rng)[0], "PNG")
        client.put(str(write_tar(tmp_path / name, {"a.png": image})), f"changing/{name}")

    def run():
        settings = (*pets.SETTINGS, "plugins=[tests]", "methods=[random_0]", "report=false")
        settings += ("model.output=softmax",)
        assert run_job_inline("run", "s3://changing/*.tar", *settings, f"out={out}") == 0
        return set(pq.read_table(out / "results")["image_hash"].to_pylist())

    client.mkdir("changing")
    upload("0.tar")
    before = run()
    upload("0.tar")
    with pytest.raises(UsageError, match="has other pixels"):
        next(maps(str(out)))
    upload("1.tar")
    assert len(after := run()) == 2 and after.isdisjoint(before)
