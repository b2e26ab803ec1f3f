"""A request is recorded before its rows, and every command reads what it lacks from that record."""

import csv
import signal
from collections import Counter
from concurrent.futures import Future
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image

import pixel_quorum
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves import run as main_job
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data import build_dataset
from pixel_quorum.errors import RunError
from pixel_quorum.jobs import run as run_command
from pixel_quorum.runtime.run import session
from pixel_quorum.runtime.run.driver import Driver
from pixel_quorum.runtime.run.driver_model import DriverModel
from pixel_quorum.runtime.run.stopping import StopSignal
from pixel_quorum.runtime.run.workers.worker_cache import WorkerCache
from pixel_quorum.runtime.verification import verify_run
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline
from tests.support.files import encode
from tests.support.worklists import build_fake_work, scan_worklist

pytestmark = pytest.mark.usefixtures("one_thread")
N_IMAGES = 60
SETTINGS = (
    *pets.SETTINGS,
    *STATEMENTS,
    "model.weights=pets.pth",
    "methods=[saliency,random_0]",
    "out=run",
)


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    animals = [{"name": name} for name in ("cat", "dog") for _ in range(N_IMAGES // 2)]
    pets.save_pets(tmp_path / "pets", animals, with_boxes=False)
    torch.save(pets.network().state_dict(), "pets.pth")


def stop_when(patch, condition):
    """Let every run behave as after Ctrl-C while a condition holds."""
    patch.setattr(StopSignal, "reason", property(lambda _: "Ctrl-C" if condition() else None))


def list_keys():
    return set(pq.read_table("run/results")["key"].to_pylist())


def stop_after_some_images(monkeypatch):
    drivers, evaluate = [], Driver.evaluate
    with monkeypatch.context() as patch:
        patch.setattr(Driver, "evaluate", lambda self: drivers.append(self) or evaluate(self))
        patch.setattr("pixel_quorum.runtime.run.driver.TICK_INTERVAL_S", 0.01)
        stop_when(patch, lambda: drivers and drivers[0].schedule.done >= 15)
        with pytest.raises(RunError, match=f"of {N_IMAGES} images are done"):
            run_job_inline("run", "pets", *SETTINGS)


@pytest.mark.slow
@pytest.mark.usefixtures("without_report")
def test_an_export_calls_a_stopped_run_incomplete_until_it_is_withdrawn(monkeypatch, capsys):
    def export_steps():
        capsys.readouterr()
        assert run_job_inline("export", "out=run", "what=steps") == 0
        return "".join(capsys.readouterr())

    stop_after_some_images(monkeypatch)
    keys = list_keys()
    assert "incomplete" in export_steps()
    assert "incomplete" in Path("run/steps/.export/record.json").read_text()
    assert run_job_inline("compact", "out=run", "withdraw=true") == 0
    assert run_job_inline("verify", "out=run") == 0
    assert "incomplete" not in export_steps() and list_keys() == keys


@pytest.mark.slow
def test_a_stopped_run_covers_both_classes_and_is_incomplete_until_it_is_repeated(
    monkeypatch, capsys
):
    stop_after_some_images(monkeypatch)
    keys = list_keys()
    counts = Counter(key.partition("/")[0] for key in keys)
    assert len(keys) < N_IMAGES and min(counts["cat"], counts["dog"]) >= len(keys) / 4
    n_missing = 4 * (N_IMAGES - len(keys))
    assert verify_run(RunDir("run", CURVES)).missing.count == n_missing
    assert f"Means of {len(keys)} images (incomplete)" in capsys.readouterr().out
    assert "(incomplete)" in Path("run/tables/results.tex").read_text()
    with pytest.warns(UserWarning, match=f"lacks {n_missing} of its rows"):
        pixel_quorum.load_comparison("run")
    capsys.readouterr()
    run_job_inline("aggregate", "out=run")
    assert f"lacks {n_missing} of its rows" in capsys.readouterr().out

    assert run_job_inline("run", "pets", *SETTINGS) == 0
    assert "incomplete" not in capsys.readouterr().out + Path("run/tables/results.tex").read_text()


def test_a_run_that_dies_before_its_first_row_has_recorded_its_request(monkeypatch):
    def die(_):
        raise SystemError

    monkeypatch.setattr(Driver, "evaluate", die)
    with pytest.raises(SystemError):
        run_job_inline("run", "pets", *SETTINGS, "dataset.limit=7", "report=false")
    check = verify_run(RunDir("run", CURVES))
    assert check.expected == check.missing.count == 7 * 4


@pytest.mark.slow
def test_a_stop_just_after_the_preview_counts_the_images_of_the_preview(monkeypatch):
    monkeypatch.setattr(main_job, "PREVIEW_THRESHOLD_S", 0.0)
    stop_when(monkeypatch, Path("run/report/index.html").exists)
    with pytest.raises(RunError, match=f"8 of {N_IMAGES} images are done"):
        run_job_inline("run", "pets", *SETTINGS)
    assert len(list_keys()) == 8


@pytest.mark.slow
@pytest.mark.parametrize("axis", [("dataset.limit=5,20",), ("dataset.limit=9", "dataset.seed=1,2")])
def test_each_cell_of_a_sweep_over_images_has_the_mean_of_its_own_images(axis):
    assert run_job_inline("run", "-m", "pets", *SETTINGS, *axis) == 0
    rows = pq.read_table("run/results").to_pylist()
    aucs = {
        x["key"]: x["auc_probability"]
        for x in rows
        if (x["method"], x["objective"]) == ("random_0", "insertion")
    }
    option, _, values = axis[-1].partition("=")
    expected = []
    for value in values.split(","):
        settings = run_command.main.settings(["pets", *SETTINGS, *axis[:-1], f"{option}={value}"])
        expected.append(np.mean([aucs[ref.key] for ref in build_dataset(settings).index()]))
    with Path("run/tables/cells.csv").open(encoding="utf-8-sig") as file:
        (line,) = (
            x
            for x in csv.DictReader(file)
            if (x["method"], x["objective"]) == ("random_0", "insertion")
        )
    low, mean, high = (
        np.array([float(x) for name, x in line.items() if name.startswith(f"{column}/")])
        for column in ("low", "value", "high")
    )
    assert mean == pytest.approx(expected)
    assert (low < mean).all() and (mean < high).all()


def test_the_images_of_a_table_are_mixed_but_share_reads_of_their_row_groups():
    image = encode(pets.draw_pet("cat", np.random.default_rng(0))[0], "PNG")
    table = pa.table({"image": [{"bytes": image, "path": f"{n}.png"} for n in range(1000)]})
    pq.write_table(table, "pets.parquet", row_group_size=250)
    data = build_dataset(run_command.main.settings(["pets.parquet"]))
    worklist = scan_worklist(RunDir("run", CURVES), build_fake_work(data, {"one": "f"})).shuffle(0)
    group_n = np.array([position // 250 for _, position in worklist.images])
    assert np.count_nonzero(np.diff(group_n)) < 100  # A plain shuffle changes the group 750 times.
    assert np.bincount(group_n[:300], minlength=4).min() > 40


def test_ctrl_c_during_the_start_of_ray_ends_the_run_before_the_model_is_loaded(monkeypatch):
    def start(*_):
        signal.raise_signal(signal.SIGINT)
        return Future()

    monkeypatch.setattr(WorkerCache, "start", start)
    monkeypatch.setattr(session, "RAY_HEAD_START_S", 600)
    monkeypatch.setattr(DriverModel, "load", lambda *_: pytest.fail("The model was loaded."))
    with pytest.raises(RunError, match="stopped by Ctrl-C before its work began"):
        run_job_inline("run", "pets", *SETTINGS, "cluster.actors=1")


def test_verify_notices_changed_and_removed_images(capsys):
    assert run_job_inline("run", "pets", *SETTINGS, "dataset.limit=4", "report=false") == 0
    rows = pq.read_table("run/results").to_pylist()
    removed, changed, touched, _ = (
        next(Path("pets").glob(f"{key}.*")) for key in sorted({row["key"] for row in rows})
    )
    removed.unlink()
    Image.new("RGB", (40, 40), "teal").save(changed)
    touched.touch()
    problems = f"{len(rows) // 4} changed in results, {len(rows) // 4} unreachable in results"
    with pytest.raises(RunError, match=problems):
        run_job_inline("verify", "out=run")
    Path("pets").rename("moved")
    with pytest.raises(RunError, match=f"{len(rows)} unreachable"):
        run_job_inline("verify", "out=run")
    assert "add shards=<path>" in capsys.readouterr().out
    with pytest.raises(RunError, match=problems):
        run_job_inline("verify", "out=run", "shards=moved")
