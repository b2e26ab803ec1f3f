"""A finished run is recognised without loading the model, unless an input has changed."""

import pytest
from PIL import Image

from jobs import evaluate
from pipeline.data.shards import Shards
from pipeline.run import fingerprint_cache
from pipeline.run.fingerprint_cache import CachedFingerprints
from pipeline.run.session import RunSession
from pipeline.run.stamps import ShardStamps
from pipeline.run.stopping import StopSignal
from pipeline.storage import Storage
from tests.support.files import encode, write_tar
from tests.support.synthetic import curve, made, seal

ASKED = CachedFingerprints([("moxi", "insertion"), ("moxi", "deletion")], {"moxi": "ab"})


class LoadedError(Exception):
    """The model is wanted."""


def shard(path, *colours):
    photos = {f"{colour}.jpg": encode(Image.new("RGB", (8, 8), colour)) for colour in colours}
    return write_tar(path, photos)


def rows(*keys, **more) -> list[dict]:
    here = {"shard": "x.tar"} | more
    return [curve(key, "ab", objective=o, **here) for key in keys for _, o in ASKED.expected_rows]


@pytest.fixture
def asked(tmp_path, monkeypatch):
    """Settings of a run whose rows are there, by what is asked for beside it."""
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    tar = shard(tmp_path / "x.tar", "red", "blue")
    run = seal(tmp_path / "run", (rows("red", "blue"), made("ab")))
    stamps = ShardStamps(run)
    for index, _ in Shards(name="x", shards=str(tar)).select_samples():
        stamps.record(index, ASKED)
    stamps.save()

    def settings(*more):
        given = ["dataset.name=x", f"dataset.shards={tar}", f"out={run.out}", "players=patch2"]
        return evaluate.main.settings([*given, *more])

    found = settings()
    fingerprint_cache.save_cached_fingerprints(
        run, fingerprint_cache.compute_cache_key("curves", found), ASKED
    )
    return settings


@pytest.fixture
def again(monkeypatch):
    """The rows of a run that is whole, None where that takes its model."""

    def loaded(*_):
        raise LoadedError

    monkeypatch.setattr("pipeline.studies.work.load_configured_model", loaded)
    monkeypatch.setattr("pipeline.run.worker_cache.WorkerCache.start", loaded)

    def complete(settings):
        with RunSession("curves", StopSignal(), record=lambda *_: None) as session:
            try:
                return session.complete(settings).row_counts.present
            except LoadedError:
                return None

    return complete


@pytest.mark.thorough
def test_the_same_rows_are_there(asked, again, tmp_path, capsys):
    assert again(asked()) == 4
    assert "4 of 4 rows are there; nothing to compute" in capsys.readouterr().out
    assert again(asked("cluster.actors=3", "tracking=disabled")) == 4
    for other in ("players.grid=3", "dataset.limit=1", "engine.precision=bf16", "masking=blur"):
        assert again(asked(other)) is None, other
    seal(tmp_path / "run", ([curve("red", "of others")], made("of others")))
    assert again(asked()) == 4


@pytest.mark.parametrize("change", ["sample", "shard", "lost", "twice"])
def test_what_changed_is_looked_at(asked, again, tmp_path, change):
    (part,) = (tmp_path / "run" / "results").iterdir()
    if change == "sample":
        shard(tmp_path / "x.tar", "red", "green")
    elif change == "shard":
        shard(tmp_path / "x.tar", "red", "blue", "green")
    elif change == "lost":
        part.unlink()
    else:
        seal(tmp_path / "run", (rows("red"), made("ab")))
    assert again(asked()) is None


def test_rows_that_failed_are_there_unless_they_are_to_be_tried_again(asked, again, tmp_path):
    (part,) = (tmp_path / "run" / "results").iterdir()
    part.unlink()
    bad = rows("red", status="failed", error="no image")
    seal(tmp_path / "run", ([*bad, *rows("blue")], made("ab")))
    assert again(asked()) == 4 and again(asked("retry=failed")) is None


def test_weights_are_known_by_their_bytes(asked, tmp_path):
    weights = tmp_path / "mine.pth"
    mine = asked("model=timm", "model.name=resnet18", f"model.weights={weights}")
    weights.write_bytes(b"one")
    first = fingerprint_cache.compute_cache_key("curves", mine)
    weights.write_bytes(b"two")
    assert first != fingerprint_cache.compute_cache_key("curves", mine)
    weights.write_bytes(b"one")
    assert first == fingerprint_cache.compute_cache_key("curves", mine)


@pytest.mark.parametrize(
    "more",
    [
        ["model=timm", "model.name=hf-hub:me/mine"],
        ["model=timm", "model.name=local-dir:/models/mine"],
        ["model=timm", "model.name=resnet18", "model.weights=run.pth:model_ema"],
        ["model=transformers", "model.name=me/mine"],
        ["plugins=[pytest]"],
        ["dataset.keys=s3://lists/some.txt"],
    ],
)
def test_what_may_move_unseen_is_asked_of_the_model(asked, more):
    assert fingerprint_cache.compute_cache_key("curves", asked(*more)) is None


def test_a_damaged_file_is_none(tmp_path):
    (tmp_path / fingerprint_cache.CACHE_FILE).write_text("[")
    place = Storage(str(tmp_path))
    assert fingerprint_cache.load_cached_fingerprints(place, "x") is None
    fingerprint_cache.save_cached_fingerprints(place, "x", ASKED)
    assert fingerprint_cache.load_cached_fingerprints(place, "x") == ASKED
