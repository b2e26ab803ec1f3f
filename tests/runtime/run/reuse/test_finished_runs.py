"""A finished run is recognised without loading the model, unless an input has changed."""

from dataclasses import replace

import pytest
from PIL import Image

from pixel_quorum.core.components.options import read_options
from pixel_quorum.core.storage import Storage
from pixel_quorum.data.shards import Shards
from pixel_quorum.jobs import run as main_job
from pixel_quorum.runtime.run.request import RunRequest
from pixel_quorum.runtime.run.reuse import fingerprint_cache
from pixel_quorum.runtime.run.reuse.stamps import ShardStamps
from pixel_quorum.runtime.run.session import RunSession
from pixel_quorum.runtime.run.settings import RunOptions
from pixel_quorum.runtime.run.stopping import StopSignal
from pixel_quorum.studies.base.result import Result
from tests.support.files import encode, write_tar
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

RESULT = Result(key="moxi", method="moxi", fingerprint="ab", variants=("insertion", "deletion"))
REQUEST = RunRequest(results=(RESULT,), dataset="x")


class ModelLoadedError(Exception):
    """The run has tried to load the model."""


def write_shard(path, *colours):
    photos = {f"{colour}.jpg": encode(Image.new("RGB", (8, 8), colour)) for colour in colours}
    return write_tar(path, photos)


def make_rows(*keys, **overrides) -> list[dict]:
    columns = {"shard": "x.tar"} | overrides
    return [
        make_curve_row(key, "ab", objective=o, **columns) for key in keys for o in RESULT.variants
    ]


def compute_key(settings) -> str | None:
    options = read_options(RunOptions, settings)
    return fingerprint_cache.compute_cache_key("curves", settings, options)


@pytest.fixture
def make_settings(tmp_path, monkeypatch):
    """Store a finished run, and return a function that composes its settings with overrides."""
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    tar = write_shard(tmp_path / "x.tar", "red", "blue")
    run = write_parts(tmp_path / "run", (make_rows("red", "blue"), make_provenance("ab")))
    images = list(Shards(name="x", shards=str(tar)).select_samples())
    ShardStamps(run).record(replace(REQUEST, images=images))

    def settings(*overrides):
        required = ["dataset.name=x", f"dataset.shards={tar}", f"out={run.out}", "players=patch2"]
        return main_job.main.settings([*required, *overrides])

    defaults = settings()
    fingerprint_cache.save_cached_request(run, compute_key(defaults), REQUEST)
    return settings


@pytest.fixture
def rerun(monkeypatch):
    """Return a function that repeats a run and counts its rows, or gives None if a model loads."""

    def refuse_loading(*_):
        raise ModelLoadedError

    monkeypatch.setattr("pixel_quorum.studies.base.work.load_configured_model", refuse_loading)
    monkeypatch.setattr(
        "pixel_quorum.runtime.run.workers.worker_cache.WorkerCache.start", refuse_loading
    )

    def complete(settings):
        with RunSession("curves", StopSignal(), record=lambda *_: None) as session:
            try:
                return session.complete(settings).row_counts.present
            except ModelLoadedError:
                return None

    return complete


def test_finished_run_skips_model_unless_result_settings_change(
    make_settings, rerun, tmp_path, capsys
):
    assert rerun(make_settings()) == 4
    assert "4 of 4 rows are there; nothing to compute" in capsys.readouterr().out
    assert rerun(make_settings("cluster.actors=3", "tracking=disabled")) == 4
    for override in ("players.grid=3", "dataset.limit=1", "engine.precision=bf16", "masking=blur"):
        assert rerun(make_settings(override)) is None, override
    write_parts(
        tmp_path / "run", ([make_curve_row("red", "of others")], make_provenance("of others"))
    )
    assert rerun(make_settings()) == 4


@pytest.mark.parametrize("change", ["sample", "shard", "lost", "twice"])
def test_changed_samples_or_rows_require_the_model(make_settings, rerun, tmp_path, change):
    (part,) = (tmp_path / "run" / "results").iterdir()
    if change == "sample":
        write_shard(tmp_path / "x.tar", "red", "green")
    elif change == "shard":
        write_shard(tmp_path / "x.tar", "red", "blue", "green")
    elif change == "lost":
        part.unlink()
    else:
        write_parts(tmp_path / "run", (make_rows("red"), make_provenance("ab")))
    assert rerun(make_settings()) is None


def test_failed_rows_count_as_finished_unless_retried(make_settings, rerun, tmp_path):
    (part,) = (tmp_path / "run" / "results").iterdir()
    part.unlink()
    failed_rows = make_rows("red", status="failed", error="no image")
    write_parts(tmp_path / "run", ([*failed_rows, *make_rows("blue")], make_provenance("ab")))
    assert rerun(make_settings()) == 4 and rerun(make_settings("retry=failed")) is None


def test_cache_key_depends_on_content_of_weights(make_settings, tmp_path):
    weights = tmp_path / "mine.pth"
    settings = make_settings("model=timm", "model.name=resnet18", f"model.weights={weights}")
    weights.write_bytes(b"one")
    first = compute_key(settings)
    weights.write_bytes(b"two")
    assert first != compute_key(settings)
    weights.write_bytes(b"one")
    assert first == compute_key(settings)


@pytest.mark.parametrize(
    "overrides",
    [
        ["model=timm", "model.name=hf-hub:me/mine"],
        ["model=timm", "model.name=local-dir:/models/mine"],
        ["model=timm", "model.name=resnet18", "model.weights=run.pth:model_ema"],
        ["model=transformers", "model.name=me/mine"],
        ["plugins=[pytest]"],
        ["dataset.keys=s3://lists/some.txt"],
    ],
)
def test_inputs_that_can_change_unnoticed_have_no_cache_key(make_settings, overrides):
    assert compute_key(make_settings(*overrides)) is None


def test_damaged_cache_file_is_ignored_and_replaced(tmp_path):
    storage = Storage(str(tmp_path))
    fingerprint_cache.save_cached_request(storage, "x", REQUEST)
    (tmp_path / fingerprint_cache.CACHE_FILE).write_text("[")
    assert fingerprint_cache.load_cached_request(storage, "x") is None
    fingerprint_cache.save_cached_request(storage, "x", REQUEST)
    assert fingerprint_cache.load_cached_request(storage, "x") == REQUEST
