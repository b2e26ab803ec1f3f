"""What the release 448260c6 has stored opens whole, gives the same means and is not recomputed.

The archive holds the inputs of d8debf47's archive, and the results of the commands in `write_runs`.
That release has written `REMOVED_FORMS` as `run ... judge=pointing judge.tolerance=0`, and as
`evaluate ... masking@curve_masking=blur` with the preset `moxi_beam`.
"""

from pathlib import Path

import optuna
import pyarrow.parquet as pq
import pytest
from optuna.storages.journal import JournalFileBackend, JournalStorage

from pixel_quorum import load_comparison
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT
from tests.support.releases import (
    approximate_stored,
    assert_audit_is_repeated_unchanged,
    assert_opens_with_stored_numbers,
    list_numbers,
    read_quantities,
    read_row_files,
    unpack_release_with_old_intervals,
)

pytestmark = pytest.mark.usefixtures("one_thread")
DATA = ("pets", "dataset.boxes=pets/boxes.csv", "label_check=skip")
NETWORK = (*DATA, *pets.SETTINGS, "model.weights=pets.pth", "players.grid=4")
TIMM_NETWORK = (
    *(*DATA, "model=vit_tiny_patch16_224", "model.weights=vit.pth", "players.grid=4"),
    "model.kwargs={img_size:32,patch_size:8,embed_dim:12,depth:1,num_heads:2,num_classes:2}",
    "model.preprocessing={input_size:[3,32,32],crop_pct:1.0}",
)
COMMANDS = {
    "recommended": (*NETWORK, "methods=[moxi_fast,mine.py:ours,random_0]", "metrics=[recommended]"),
    "default": (*TIMM_NETWORK, "methods=[moxi_fast,smdl_fast,saliency]", "curve_maskings=[blur]"),
    "sweep": ("-m", *NETWORK, "methods=[moxi_fast,random_0]", "masking=zero,blur"),
    "optuna": (
        *("-m", *NETWORK, "methods=[moxi_fast,random_0]", "masking=choice(zero,blur,mean)"),
        *("sweep=optuna", "sweep.trials=2"),
    ),
}
REMOVED_FORMS = {
    "judge": (
        *(*NETWORK, "methods=[saliency,random_0]"),
        *("metrics=[pointing]", "metrics.pointing.tolerance=0"),
    ),
    "evaluate": (
        *(*NETWORK, "methods=[moxi_beam]", "curve_maskings=[blur]", "report=false"),
        "plugins=[benchmarks]",
        f"hydra.searchpath=[{ROOT}/benchmarks/attribution/conf]",
    ),
}
AUDIT = (
    *("audit", "pets", *pets.SETTINGS, "model.weights=pets.pth", "plugins=[tests]", "out=audit"),
    *("findings.concepts=0", "findings.image_text_model=null"),
)
REEVALUATE = ("reevaluate", "plugins=[tests,torch,benchmarks]", "label_check=skip")
BASELINES = ("recommended", "judge", "evaluate")


def write_runs():
    for command in (
        *(("run", *COMMANDS[out], f"out={out}") for out in COMMANDS),
        *(("run", *REMOVED_FORMS[out], f"out={out}") for out in REMOVED_FORMS),
        ("aggregate", "out=evaluate"),
        *(("reevaluate", "promote=true", f"baseline={x}", f"out={x}") for x in BASELINES),
        (
            "reevaluate",
            "promote=true",
            "baseline=default",
            "out=default",
            "+where.curve_masking=zero",
        ),
        (*REEVALUATE, "baseline=recommended", "out=nights", "model.weights=pets.pth"),
        (*REEVALUATE, "baseline=judge", "out=judge_nights", "model.weights=pets.pth"),
        AUDIT,
    ):
        assert run_job_inline(*command) == 0


@pytest.fixture(autouse=True)
def stored_runs(without_report):
    with unpack_release_with_old_intervals("448260c6"):
        yield


@pytest.mark.parametrize("out", [*COMMANDS, *REMOVED_FORMS])
def test_the_rows_give_the_stored_numbers_without_a_change_to_any_file(out):
    assert_opens_with_stored_numbers(out, ["benchmarks"] if out == "evaluate" else [])


def test_the_rows_of_a_search_that_has_left_the_library_open_without_its_class():
    """Only the class can tell that the method has no heatmap whose magnitudes a metric reads."""
    stored = list_numbers(
        pq.read_table("evaluate/summary.parquet").drop_columns("reads_magnitudes")
    )
    opened = list_numbers(load_comparison("evaluate").aucs)
    assert {key: opened[key] for key in stored} == approximate_stored(stored)


def is_replaced(row):
    """The release has stored another order than the imputed curve of a heatmap has followed.

    Its mosaics have shared 64 partners.
    """
    return row["judge"] == "mosaic" or (row["method"] == "ours" and "pooling=rank" in row["judge"])


def read_kept_rows(out):
    rows = RunDir(out, CURVES).read().to_pylist()
    return {(x["key"], x["fingerprint"], x["objective"]): x for x in rows if not is_replaced(x)}


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("out", [*COMMANDS, "judge"])
def test_the_same_command_computes_only_the_wrong_rows(out):
    rows = read_kept_rows(out)
    assert rows
    assert run_job_inline("run", *(COMMANDS | REMOVED_FORMS)[out], f"out={out}") == 0
    assert read_kept_rows(out) == rows
    assert run_job_inline("verify", f"out={out}") == 0


@pytest.mark.slow
def test_a_search_that_has_become_a_plugin_gives_its_stored_rows_and_those_of_the_own_masking():
    stored = read_kept_rows("evaluate")
    assert run_job_inline("run", *REMOVED_FORMS["evaluate"], "out=evaluate") == 0
    rows = read_kept_rows("evaluate")
    assert len(rows) == 2 * len(stored) > 0
    for identity, row in stored.items():
        assert rows[identity]["order"] == row["order"]
        assert rows[identity]["value"] == pytest.approx(row["value"], abs=1e-4)


def test_a_sweep_records_each_cell_once():
    stored = Path("sweep/sweep.json").read_text()
    assert run_job_inline("run", *COMMANDS["sweep"], "out=sweep") == 0
    assert Path("sweep/sweep.json").read_text() == stored


def test_an_adaptive_sweep_repeats_the_stored_trials():
    assert run_job_inline("run", *COMMANDS["optuna"], "out=optuna") == 0
    storage = JournalStorage(JournalFileBackend("optuna/optuna.journal"))
    studies = [
        optuna.load_study(study_name=name, storage=storage)
        for name in optuna.get_all_study_names(storage)
    ]
    stored, repeated = ([(x.params, x.value) for x in study.trials] for study in studies)
    assert repeated == stored


def test_new_files_name_real_classes_and_list_their_metric():
    assert run_job_inline("run", *REMOVED_FORMS["judge"], "out=new") == 0
    footers = [pq.read_schema(path).metadata[b"pixel_quorum"] for path in read_row_files("new")]
    for text in [*map(bytes.decode, footers), Path("new/config.yaml").read_text()]:
        assert "pixel_quorum.attribution.metrics.boxes.Boxes" in text
        assert "pipeline." not in text
        assert "judge" not in text


def test_stored_rows_and_new_rows_join_to_one_result():
    assert run_job_inline("run", *REMOVED_FORMS["judge"], "methods=[sobel_edges]", "out=new") == 0
    assert run_job_inline("aggregate", "out=both", "join=[judge,new]") == 0
    summary = pq.read_table("both/summary.parquet")
    assert set(summary["method"].to_pylist()) == {"saliency", "random_0", "sobel_edges"}
    assert len(summary["judge"].unique()) == 1


def test_stored_mosaics_are_marked_and_share_no_column_with_new_ones(capsys):
    command = (*NETWORK, "methods=[saliency]", "metrics=[mosaic]", "out=recommended")
    assert run_job_inline("run", *command) == 0
    assert run_job_inline("aggregate", "out=recommended") == 0
    assert "64 shared partners" in " ".join(capsys.readouterr().out.split())
    summary = pq.read_table("recommended/summary.parquet").to_pylist()
    (new_metric,) = {row["judge"] for row in summary if row["method"] == "saliency"}
    assert {row["method"] for row in summary if row["judge"] == new_metric} == {"saliency"}


def test_a_baseline_with_stored_mosaics_is_refused_until_it_is_renewed():
    check_arguments = (*REEVALUATE, "baseline=recommended", "out=nights", "model.weights=pets.pth")
    with pytest.raises(UsageError, match="by other rules"):
        run_job_inline(*check_arguments)
    assert run_job_inline("run", *COMMANDS["recommended"], "out=recommended") == 0
    assert (
        run_job_inline(*REEVALUATE, "promote=true", "baseline=recommended", "out=recommended") == 0
    )
    assert run_job_inline(*check_arguments) == 0


def test_the_stored_regression_check_keeps_its_rows_and_its_quantities():
    out = "judge_nights"
    rows, stored = read_kept_rows(out), read_quantities(out)
    Path(out, "verdict.json").unlink()
    assert (
        run_job_inline(*REEVALUATE, "baseline=judge", f"out={out}", "model.weights=pets.pth") == 0
    )
    assert read_kept_rows(out) == rows
    repeated = read_quantities(out)
    assert repeated.keys() == stored.keys()
    for title, quantity in stored.items():
        assert repeated[title] == pytest.approx(quantity, abs=1e-6)


@pytest.mark.parametrize(
    ("baseline", "weights"), [("default", "vit.pth"), ("evaluate", "pets.pth")]
)
def test_a_new_regression_check_scores_as_its_baseline_has(baseline, weights):
    check_arguments = (f"baseline={baseline}", "out=new", f"model.weights={weights}")
    assert run_job_inline(*REEVALUATE, *check_arguments) == 0
    stored, repeated = (
        {
            (row["key"], row["fingerprint"], row["objective"]): row["value"]
            for row in pq.read_table(f"{out}/results").to_pylist()
        }
        for out in (baseline, "new")
    )
    assert repeated == pytest.approx({row: stored[row] for row in repeated}, abs=1e-4)


def test_the_same_audit_keeps_its_rows_and_its_verdict():
    assert_audit_is_repeated_unchanged(AUDIT)
