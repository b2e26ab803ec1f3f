"""Rows belong to the version of the user's code that made them."""

import os
import shutil
import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image

from pixel_quorum import compare_methods, load_comparison
from pixel_quorum.attribution.methods import HeatMap
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.core.components.user_code import functions
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.jobs.submit import compose_job
from pixel_quorum.runtime.run.session import RunSession
from tests.support import pets
from tests.support.commands import WITHOUT_RAY, run_job_inline
from tests.support.processes import RAY_ENVIRONMENT, run_job

pytestmark = pytest.mark.usefixtures("one_thread")
SETTINGS = (*pets.SETTINGS, "model.weights=pets.pth", "label_check=skip")
FUNCTION = ("methods=[mine.py:ours,saliency]",)
PLUGIN = ("methods=[plug,saliency]", "plugins=[mine]", "hydra.searchpath=[presets]")
MINE = """
from dataclasses import dataclass
import torch
from pixel_quorum.attribution.methods import HeatMap
from pixel_quorum.attribution.metrics import Measure
from mine_helpers import saturation

SIGN = -1

def ours(model, images, targets, noise=0):
    return SIGN * saturation(images) + noise * torch.rand(32, 32)

@dataclass(frozen=True, kw_only=True)
class Plug(HeatMap):
    def heatmaps(self, model, images_BCHW, targets):
        return ours(model, images_BCHW, targets)

@dataclass(frozen=True, kw_only=True)
class First:
    measures = {"first": Measure(more_is_better=True)}
    def forwards(self, n_players):
        return 0
    def judge(self, attribution, objective, game):
        yield from ()
        return {"measure": "first", "value": attribution.order[0] + 100}
"""


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    pets.save_pets(tmp_path / "pets", [{"name": "cat"}] * 6, with_boxes=False)
    torch.save(pets.network().state_dict(), "pets.pth")
    for name, text in {
        "mine.py": MINE,
        "mine_helpers.py": "def saturation(images):\n    return images.std(1)\n",
        "presets/methods/plug.yaml": "plug:\n  _target_: mine.Plug\n",
        "presets/metrics/first.yaml": "_target_: mine.First\n",
    }.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    yield
    forget_code()


def forget_code():
    """Leave this process as ignorant of the user's code as a new process."""
    functions._ADMITTED.clear()
    for name in ("mine", "mine_helpers"):
        sys.modules.pop(name, None)


def edit(old="SIGN = -1", new="SIGN = 1", file="mine.py"):
    assert old in Path(file).read_text()
    Path(file).write_text(Path(file).read_text().replace(old, new))


def read(out="run"):
    """Read the files as any other program does. A recomputed row has other `seconds`."""
    rows = pq.read_table(f"{out}/results").to_pylist()
    return sorted(rows, key=lambda row: [row[x] for x in ("method", "judge", "key", "objective")])


def evaluate(*arguments, out="run"):
    assert run_job_inline("run", "report=false", "pets", *SETTINGS, *arguments, f"out={out}") == 0
    forget_code()
    return read(out)


def untimed(rows):
    return [row | {"seconds": 0} for row in rows]


def check_replaced(before, after, fresh):
    assert untimed(after) == untimed(fresh) and after[0]["scores"] != before[0]["scores"]
    assert after[-1]["method"] == "saliency" and after[-12:] == before[-12:]


@pytest.mark.sampled(every=4)
@pytest.mark.parametrize(
    ("method", "change", "cause"),
    [
        (FUNCTION, ("return SIGN", "return -SIGN"), "ours"),
        (FUNCTION, ("images.std", "-images.std", "mine_helpers.py"), "saturation"),
        (FUNCTION, (), "SIGN"),
        (PLUGIN, ("images.std", "-images.std", "mine_helpers.py"), "saturation"),
    ],
)
@pytest.mark.thorough
def test_an_edit_replaces_only_its_rows_and_reports_the_difference(method, change, cause, capsys):
    before = evaluate(*method)
    edit(*change)
    after = evaluate(*method)
    assert f"has changed ({cause})" in capsys.readouterr().out
    check_replaced(before, after, evaluate(*method, out="fresh"))
    result = load_comparison("run")
    assert len(result.edits) == 2 and "previous version" in repr(result)
    for found in result.edits.to_pylist():
        differences = [
            new["auc_probability"] - old["auc_probability"]
            for old, new in zip(before[:12], after[:12], strict=True)
            if new["objective"] == found["objective"]
        ]
        assert found["difference"] == pytest.approx(np.mean(differences))
        assert found["low"] < found["difference"] < found["high"] and found["outcome"] == "better"
    run_job_inline("verify", "out=run")


@pytest.mark.thorough
def test_the_differences_have_the_titles_of_the_tables_columns():
    arguments = (*FUNCTION, "metrics=[regions,smdl_iclr,sparseness]")
    before = evaluate(*arguments)
    edit()
    after = evaluate(*arguments)

    def compute_difference(judge, objective):
        return np.mean(
            [
                new["value"] - old["value"]
                for old, new in zip(before, after, strict=True)
                if (new["method"], new["objective"]) == ("ours", objective)
                if new["judge"].startswith(judge)
            ]
        )

    text = repr(load_comparison("run")).partition("previous version\n")[2].partition("\n\n")[0]
    assert [line.split(" [")[0].split(" on ")[0].strip() for line in text.splitlines()] == [
        f"ours, {title}: {compute_difference(judge, objective):+.3f}"
        for title, judge, objective in (
            ("insertion AUC, patches", "regions", "insertion"),
            ("deletion AUC, patches", "regions", "deletion"),
            ("insertion AUC, pixels", "pixel_steps", "insertion"),
            ("deletion AUC, pixels", "pixel_steps", "deletion"),
            ("sparseness, patches", "complexity", "insertion"),
        )
    ]


@pytest.mark.sampled(every=4)
@pytest.mark.parametrize("method", [FUNCTION, PLUGIN])
def test_an_undone_edit_and_a_comment_cost_only_the_changed_images(method):
    before = evaluate(*method)
    edit()
    shutil.copy("pets/cat/001.png", "pets/cat/000.png")
    evaluate(*method)
    edit("SIGN = 1", "SIGN = (-1)  # It was right.")
    after = evaluate(*method)
    assert len(after) == 24 and after[2:12] == before[2:12]
    assert after[0]["scores"] == after[2]["scores"] != before[0]["scores"]


def test_a_second_edit_is_compared_with_the_first():
    means = []
    for old, new in [("-1", "-1"), ("-1", "1"), ("1", "-2")]:
        edit(f"SIGN = {old}", f"SIGN = {new}")
        rows = evaluate("methods=[mine.py:ours]")
        means.append(np.mean([row["value"] for row in rows if row["objective"] == "deletion"]))
    differences = {
        x["objective"]: x["difference"] for x in load_comparison("run").edits.to_pylist()
    }
    assert means[2] - means[1] > 0.01
    assert differences["deletion"] == pytest.approx(means[2] - means[1])


@pytest.mark.slow
def test_no_metric_keeps_the_rows_or_orders_of_an_old_version():
    evaluate(*PLUGIN, "metrics=[first]")
    edit()
    after = evaluate(*PLUGIN)
    assert untimed(after[:12]) == untimed(evaluate(*PLUGIN, out="fresh")[:12]) and len(after) == 36


@pytest.mark.slow
def test_an_edited_metric_scores_the_stored_orders():
    before = evaluate(*PLUGIN, "metrics=[first]")
    edit("+ 100", "+ 200")
    expected = [row | {"value": row["value"] + 100} for row in before]
    assert evaluate(*PLUGIN, "metrics=[first]") == expected


@pytest.mark.slow
def test_a_declared_version_prevents_or_forces_the_recomputation(capsys):
    before = evaluate(*FUNCTION)
    edit()
    after = evaluate(*FUNCTION)
    version = capsys.readouterr().out.partition("code_version was ")[2][:16]
    assert evaluate(*FUNCTION, f"methods.ours.code_version={version}") == before
    forced = evaluate(*FUNCTION, "methods.ours.code_version=2")
    assert forced[0]["scores"] == after[0]["scores"] and forced[0]["seconds"] != after[0]["seconds"]


@pytest.mark.slow
def test_rows_without_a_record_are_kept_only_if_they_agree():
    before = evaluate(*PLUGIN)
    shutil.rmtree("run/code")
    assert evaluate(*PLUGIN) == before
    shutil.rmtree("run/code")
    edit()
    check_replaced(before, evaluate(*PLUGIN), evaluate(*PLUGIN, out="fresh"))


@pytest.mark.thorough
def test_a_plugin_that_is_edited_during_its_run_leaves_no_rows(monkeypatch):
    compute = RunSession.compute
    monkeypatch.setattr(RunSession, "compute", lambda *x: edit() or compute(*x))
    with pytest.raises(RunError, match=r"mine\.py was edited during the run"):
        evaluate(*PLUGIN)
    assert {row["method"] for row in read()} == {"saliency"}


@pytest.mark.thorough
def test_functions_that_declare_the_same_version_keep_their_own_rows():
    edit("SIGN = -1", "SIGN = -1\nother = lambda _, x, targets: x\nother.code_version = 1")
    evaluate("methods=[mine.py:other]")
    assert len(evaluate("methods=[mine.py:ours]", "methods.ours.code_version=1")) == 24


def test_an_exception_fails_only_its_image():
    Image.new("RGB", (32, 32)).save("pets/cat/002.png")
    edit("    return", "    assert images.max() > -1\n    return", "mine_helpers.py")
    rows = evaluate(*FUNCTION, "max_failed=1", "engine.images_in_flight=6")
    failed = [row for row in rows if row["status"] == "failed"]
    assert [row["key"] for row in failed] == ["cat/002"] * 2
    assert "mine_helpers.py, line 2" in failed[0]["error"]


@pytest.mark.thorough
def test_a_function_for_gpus_is_refused_by_a_run_on_the_cpu():
    edit("saturation(images)", "saturation(images.cuda())")
    with pytest.raises(UsageError, match=r"mine\.py, line 11"):
        evaluate(*FUNCTION, "cluster.gpus_per_actor=0")


def test_a_misspelt_argument_is_refused():
    with pytest.raises(UsageError, match=r"methods.ours.nois: .* Use one of noise"):
        evaluate(*FUNCTION, "methods.ours.nois=1")


@pytest.mark.slow
def test_workers_sweep_an_argument_with_the_random_numbers_of_each_key(tmp_path, forked_processes):
    sweep = ("-m", "pets", *SETTINGS, "methods=[mine.py:ours]", "methods.ours.noise=0,9")
    run_job("run", "report=false", *sweep, "out=swept", "tracking=disabled", cwd=tmp_path)
    swept = {(row["fingerprint"], row["key"]): row["scores"] for row in read("swept")}
    assert len(set(map(tuple, swept.values()))) >= 10
    Path("pets/cat/000.png").unlink()
    for row in evaluate("methods=[mine.py:ours]", "methods.ours.noise=9"):
        assert row["scores"] == pytest.approx(swept[row["fingerprint"], row["key"]])


@pytest.mark.thorough
def test_readers_never_run_the_code_and_a_regression_check_needs_consent():
    edit("SIGN = -1", "SIGN = 1; open('imported', 'w').close()")
    before = evaluate("methods=[mine.py:ours,mine.py:Plug,plug]", *PLUGIN[1:])
    for name in ("mine.py", "mine_helpers.py", "imported"):
        Path(name).unlink()
    assert run_job_inline("aggregate", "out=run") == 0
    run_job_inline("show", "out=run", "key=cat/000", "file=shown.png")
    assert len(load_comparison("run").rows) == 36
    check_arguments = ("reevaluate", "baseline=run", "+where.method=[Plug,ours]", "out=night")
    with pytest.raises(UsageError, match=r"allow it with plugins=\[tests,torch\]"):
        run_job_inline(*check_arguments, "plugins=[tests]")
    assert not Path("imported").exists()
    assert run_job_inline(*check_arguments, "plugins=[tests,torch]") == 0
    assert untimed(read("night")) == untimed(before[:24])


@pytest.mark.thorough
def test_a_submitted_command_needs_none_of_the_files(tmp_path):
    expected = evaluate(*FUNCTION)
    backend = SimpleNamespace(remote=True, get_extra_overrides=lambda settings: [])
    command = ["run", "report=false", "pets", *SETTINGS, *FUNCTION, f"out={tmp_path}/sent"]
    job = compose_job(command, backend)
    edit()
    assert compose_job(command, backend).id != job.id
    for name in ("mine.py", "mine_helpers.py"):
        Path(name).unlink()
    forget_code()
    assert run_job_inline(job.name, *job.overrides) == 0
    assert untimed(read("sent")) == untimed(expected)


def compare(methods, out="run"):
    settings = [*SETTINGS[1:], "tracking=disabled", "metrics=[regions]"]
    return compare_methods(
        "module", "pets", methods=methods, out=out, settings=[*settings, *WITHOUT_RAY]
    )


@pytest.mark.slow
def test_an_edited_closure_leaves_an_earlier_result_its_rows():
    def build(sign):
        return {"Ours (s=0.5)": lambda _, x, targets: sign * x.std(1), "saliency": "saliency"}

    first, before = compare(build(-1)), read()
    compare(build(1)), compare(build(1), "fresh")
    check_replaced(before, read(), read("fresh"))
    assert first.rows.sort_by("method").to_pylist() == before and "<svg" in first._repr_html_()


@pytest.mark.slow
def test_partials_objects_and_instances_of_plugins_are_methods():
    def scale(model, images, targets, factor):
        return factor * images.std(1)

    class Doubled:
        def __call__(self, *inputs):
            return scale(*inputs, 2)

    @dataclass(frozen=True, kw_only=True)
    class Plugin(HeatMap):
        factor: int

        def heatmaps(self, *inputs):
            return scale(*inputs, self.factor)

    compare([partial(scale, factor=1), Doubled(), Plugin(factor=3), Saliency()])
    rows = {row["method"]: row for row in read()}
    for name, factor in [("Doubled", 2), ("Plugin", 3)]:
        assert rows[name]["scores"] == pytest.approx(factor * np.array(rows["scale"]["scores"]))
    assert len(evaluate("methods=[saliency]")) == 48


@pytest.mark.slow
def test_an_edited_cell_of_a_notebook_reaches_real_workers(forked_processes, tmp_path):
    start_kernel = pytest.importorskip("jupyter_client.manager").start_new_kernel
    manager, client = start_kernel(cwd=str(tmp_path), env=os.environ | RAY_ENVIRONMENT)

    def run_cells(sign, out):
        settings = [*SETTINGS[1:], "tracking=disabled"]
        for cell in (
            f"def helper(images):\n    return {sign}images.std(1)",
            "def ours(model, images, targets):\n    return helper(images)",
            "from pixel_quorum import compare_methods\n"
            f"compare_methods('module', 'pets', methods=[ours, 'saliency'], metrics='regions', "
            f"{out=}, {settings=});",
        ):
            reply = client.execute_interactive(cell, timeout=600)["content"]
            assert reply["status"] == "ok", reply
        return read(out)

    try:
        before, after, fresh = run_cells("-", "run"), run_cells("", "run"), run_cells("", "fresh")
    finally:
        client.stop_channels()
        manager.shutdown_kernel(now=True)
    assert after[12:] == before[12:] and after[0]["scores"] != before[0]["scores"]
    for row, expected in zip(after, fresh, strict=True):
        assert row["fingerprint"] == expected["fingerprint"]
        assert row["probability"] == pytest.approx(expected["probability"], abs=1e-5)
