"""An audit chooses its ranking arithmetic once, records it in its rows, and continues with it."""

import gc
import weakref

import pytest

from pixel_quorum.audits.evidence import ranking
from pixel_quorum.audits.evidence.rows import AUDIT
from pixel_quorum.audits.fast_copies import Choice
from pixel_quorum.core.storage import RunDir
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import audit, run
from pixel_quorum.studies.base import registry
from tests.support.processes import run_job
from tests.support.synthetic import make_provenance, write_parts

SMALL = (
    *("dataset.name=demo", "dataset.limit=2", "model=timm", "model.name=test_resnet"),
    *("model.weights=random", "+model.kwargs.num_classes=10", "players.grid=4"),
    "+model.preprocessing.input_size=[3,64,64]",
)
CPUS = {"cpu"}


@pytest.fixture(scope="module")
def settings(demo_shards):
    return audit.main.settings([*SMALL, "masking=zero", f"dataset.shards={demo_shards}"])


@pytest.fixture(scope="module")
def work(settings):
    return registry.build_work("audit", settings)


def with_engine(settings, **engine):
    return settings | {"engine": settings["engine"] | engine}


def test_the_rows_of_a_model_in_bf16_do_not_claim_fp32(settings, work):
    in_bf16 = registry.build_work("audit", with_engine(settings, precision="bf16"))
    assert [x.names["ranking_precision"] for x in (work, in_bf16)] == ["fp32", "bf16"]


@pytest.fixture
def settle(settings, work, tmp_path, monkeypatch):
    """Settle the ranking of a large run, whose trial would choose fp16."""
    monkeypatch.setattr(ranking, "is_worth_a_copy", lambda *_: True)
    monkeypatch.setattr(ranking, "choose_ranking_precision", lambda *_, **__: Choice("fp16", ""))

    def settle_after(stored_engine, weights_hash=work.model.weights_hash, **engine):
        if stored_engine is not None:
            metadata = make_provenance("ab") | {"weights_hash": weights_hash}
            metadata["config"] = settings | {"engine": stored_engine}
            row = {"shard": "s", "key": "a", "fingerprint": "ab", "status": "ok"}
            write_parts(tmp_path, ([row], metadata), kind=AUDIT)
        directory = RunDir(str(tmp_path), AUDIT)
        return ranking.choose_ranking(
            directory, with_engine(settings, **engine), work, lambda: CPUS
        )

    return settle_after


@pytest.mark.parametrize(
    ("stored", "engine", "expected"),
    [
        (None, {"ranking": None}, "fp32"),
        (None, {}, "fp16"),
        ({"precision": "fp32"}, {"ranking": "auto"}, "fp32"),  # Rows of an earlier release.
        ({"ranking": "int8"}, {"ranking": "auto"}, "int8"),
        ({"ranking": "int7"}, {"ranking": "auto"}, "fp16"),  # That format no longer exists.
        ({"ranking": "bf16"}, {}, "bf16"),
        ({"ranking": "int8"}, {"ranking": "int8"}, "int8"),
        ({"ranking": "int8"}, {"ranking": "fp32"}, "fp32"),
        ({"ranking": "fp32"}, {"ranking": "fp16"}, "fp16"),
    ],
)
def test_resumed_run_keeps_its_ranking_precision_unless_overridden(
    settle, stored, engine, expected
):
    assert settle(stored, **engine).precision == expected


def test_rows_of_another_model_do_not_count(settle):
    assert settle({"ranking": "int8"}, weights_hash="other", ranking="auto").precision == "fp16"


@pytest.mark.parametrize("precision", ["auto", "int8", "bf16"])
def test_run_refuses_a_fast_copy_and_names_the_setting_that_replaces_it(precision):
    assert run.main.settings([*SMALL, "dataset=demo", "engine.ranking=fp32"])
    with pytest.raises(UsageError, match=r"only `audit` .*engine\.precision=mixed"):
        run.main.settings([*SMALL, "dataset=demo", f"engine.ranking={precision}"])


def test_consecutive_runs_share_a_fast_copy_that_ends_with_their_work(settings, work):
    in_bf16 = with_engine(settings, ranking="bf16")
    trial_work = registry.build_work("fill_trial", in_bf16, model=work.model)
    audit_work = registry.build_work("audit", in_bf16, model=work.model)
    assert audit_work.fast_copy is trial_work.fast_copy
    assert (audit_work.ranking, work.ranking) == ("bf16", "fp32")
    fast_copy = weakref.ref(audit_work.fast_copy)
    del trial_work, audit_work
    gc.collect()
    assert fast_copy() is None


def test_tiny_run_stays_in_fp32_without_a_message(settings, work, tmp_path):
    auto = with_engine(settings, ranking="auto")
    choice = ranking.choose_ranking(RunDir(str(tmp_path), AUDIT), auto, work, pytest.fail)
    assert choice == ("fp32", "")


def test_only_a_fast_copy_changes_the_fingerprints(settings, work):
    def build(precision, model):
        return registry.build_work("audit", with_engine(settings, ranking=precision), model=model)

    int8_work = build("int8", work.model)
    assert work.fingerprints != int8_work.fingerprints != build("bf16", work.model).fingerprints
    for precision in (None, "auto", "fp32"):
        assert build(precision, int8_work.model).fingerprints == work.fingerprints


@pytest.mark.slow
def test_rows_in_int8_do_not_depend_on_batches_or_resuming(demo_shards, shared_ray, tmp_path):
    def compute(name, *overrides):
        out = str(tmp_path / name)
        arguments = (*SMALL, f"dataset.shards={demo_shards}", shared_ray, "tracking=disabled")
        run_job(
            "audit", "masking=zero", "findings.enabled=false", *arguments, f"out={out}", *overrides
        )
        columns = ["key", "fingerprint", "ranking_precision", "evidence", "evaluations"]
        return RunDir(out, AUDIT).read(columns).sort_by("key").to_pylist()

    whole = compute("whole", "engine.ranking=int8")
    assert [row["ranking_precision"] for row in whole] == ["int8", "int8"]
    compute("resumed", "engine.ranking=int8", "dataset.limit=1", "engine.tokens_per_batch=1")
    assert compute("resumed") == whole


def test_a_slice_weighs_a_copy_against_the_work_of_all_slices(
    settings, work, tmp_path, monkeypatch
):
    forwards = []
    monkeypatch.setattr(ranking, "is_worth_a_copy", lambda _, n: forwards.append(n))
    whole = with_engine(settings, ranking="auto")
    for part in (None, "1/2"):
        auto = whole | {"dataset": whole["dataset"] | {"slice": part}}
        sliced = registry.build_work("audit", auto, model=work.model)
        ranking.choose_ranking(RunDir(str(tmp_path), AUDIT), auto, sliced, lambda: CPUS)
    assert forwards[0] == forwards[1] > 0
