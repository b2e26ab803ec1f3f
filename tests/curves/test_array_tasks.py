"""The tasks and the last job of an array give the results of a single command."""

import re
import shlex
from pathlib import Path

import duckdb
import pytest
import torch

from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.jobs._array import build_command
from pixel_quorum.jobs.submit import compose_job
from tests.support import pets
from tests.support.commands import ONE_METRIC, WITHOUT_RAY, run_job_inline
from tests.support.guide_table import assert_same_rows
from tests.support.submissions import build_preset_backend

SETTINGS = ("pets", *pets.SETTINGS, *WITHOUT_RAY, ONE_METRIC, "tracking=disabled")
FUNCTION = "def ours(model, images, targets):\n    return {}images\n"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}] * 2, with_boxes=False)


@pytest.fixture
def run_array(capsys):
    """Run all parts, and return the last job's status and the output of each part."""

    def run(n_tasks: int, *overrides: str) -> tuple[int, list[str]]:
        arguments, statuses, outputs = [*SETTINGS, *overrides], [], []
        for part in (*map(str, range(n_tasks)), "join"):
            capsys.readouterr()
            statuses.append(build_command(part, n_tasks, "id", "run").run(arguments))
            outputs.append("".join(capsys.readouterr()))
        assert not any(statuses[:-1]) and "report:" not in "".join(outputs[:-1])
        assert not re.search(r"images? in \d+ s", outputs[-1]), "The last job has computed rows."
        return statuses[-1], outputs

    return run


@pytest.mark.slow
def test_a_sweep_reports_its_valid_cells_and_names_the_broken_one(run_array):
    torch.save(pets.network().state_dict(), "a.pth")
    torch.save(pets.network(stamp=1).state_dict(), "b.pth")
    sweep = ("-m", "model.weights=a.pth,none.pth,b.pth", "methods=[saliency,random_0]")
    status, outputs = run_array(2, *sweep, "out=all")
    assert status == run_job_inline("run", *SETTINGS, *sweep, "out=one") == 1
    assert "The cell model.weights=none.pth has failed" in outputs[-1]
    assert_same_rows("all", "one")
    assert Path("all/tables/cells.tex").read_text() == Path("one/tables/cells.tex").read_text()
    assert not Path("all/tasks").exists()
    job = compose_job(["run", *SETTINGS, *sweep, "out=all"], build_preset_backend("slurm"))
    last_line = Path("all/command.txt").read_text().splitlines()[-1]
    assert shlex.split(last_line)[1:] == job.recorded_command


@pytest.mark.slow
def test_cells_with_their_own_directories_and_fewer_images_than_tasks(run_array):
    sweep = ("-m", "dataset.limit=1,2", "methods=[random_0]")
    status, outputs = run_array(3, *sweep, "report=false", "out=all/${dataset.limit}")
    assert status == 0 and "fewer images than tasks" in outputs[2]
    run_job_inline("run", "report=false", *SETTINGS, *sweep, "out=one/${dataset.limit}")
    for limit in (1, 2):
        assert_same_rows(f"all/{limit}", f"one/{limit}")


def read_seconds(method: str) -> list[tuple[float]]:
    query = "SELECT seconds FROM 'all/results/**/*.parquet' WHERE method = ? ORDER BY ALL"
    return duckdb.execute(query, [method]).fetchall()


@pytest.mark.slow
@pytest.mark.usefixtures("without_report")
def test_a_later_array_computes_only_the_edited_function_or_the_changed_image(run_array):
    methods = "methods=[mine.py:ours,saliency]"
    Path("mine.py").write_text(FUNCTION.format(""))
    run_job_inline("run", *SETTINGS, methods, "out=all")
    baseline_seconds = read_seconds("saliency")
    Path("mine.py").write_text(FUNCTION.format("-"))
    run_array(2, methods, "out=all")
    assert read_seconds("saliency") == baseline_seconds
    Path("pets/cat/000.png").write_bytes(Path("pets/dog/001.png").read_bytes())
    _, outputs = run_array(2, methods, "out=all")
    assert "1 image in " in outputs[0] and "nothing to compute" in outputs[1]
    run_job_inline("run", *SETTINGS, methods, "out=one")
    assert_same_rows("all", "one")


@pytest.mark.usefixtures("without_report")
def test_the_share_of_failed_rows_is_that_of_all_tasks(run_array):
    Path("pets/dog/003.png").write_bytes(Path("pets/dog/003.png").read_bytes()[:100])
    assert run_array(2, "methods=[random_0]", "max_failed=0.3", "out=all")[0] == 0
    with pytest.raises(RunError, match=r"more than max_failed=0\.2"):
        run_array(2, "methods=[random_0]", "max_failed=0.2", "out=all")


@pytest.mark.usefixtures("without_report")
def test_an_array_continues_a_trial_run_on_one_image(run_array):
    for out, selection in {"all": ["dataset.limit=1", "dataset.seed=null"], "one": []}.items():
        run_job_inline("run", *SETTINGS, "methods=[saliency]", *selection, f"out={out}")
    _, outputs = run_array(2, "methods=[saliency]", "out=all")
    assert "1 image in " in outputs[0] and "2 images in " in outputs[1]
    assert_same_rows("all", "one")


@pytest.mark.usefixtures("without_report")
@pytest.mark.parametrize(("file", "text"), [("mine.py", FUNCTION.format("-")), ("sign", "-1")])
def test_an_array_keeps_another_method_that_was_edited_meanwhile(file, text):
    Path("sign").write_text("1")
    Path("mine.py").write_text(FUNCTION.format("int(open('sign').read()) * "))
    other = ("run", *SETTINGS, "methods=[mine.py:ours]", "out=all")
    arguments = [*SETTINGS, "methods=[random_0]", "out=all"]
    run_job_inline(*other)
    old_seconds = read_seconds("ours")
    assert build_command("0", 1, "id", "run").run(arguments) == 0
    Path(file).write_text(text)
    run_job_inline(*other)
    new_seconds = read_seconds("ours")
    assert build_command("join", 1, "id", "run").run(arguments) == 0
    assert read_seconds("ours") == new_seconds != old_seconds


@pytest.mark.usefixtures("without_report")
def test_the_array_of_edited_code_has_its_own_task_directories():
    arguments = [*SETTINGS, "methods=[mine.py:ours]", "out=all"]
    slurm, ids = build_preset_backend("slurm", "submit.tasks=2"), []
    for sign in "+-":
        Path("mine.py").write_text(FUNCTION.format(sign))
        script = slurm.preview(compose_job(["run", *arguments], slurm), "x")
        ids += set(re.findall(r"_array \S+ 2 (\S+) run", script))
        assert build_command("0", 2, ids[-1], "run").run(arguments) == 0
    assert build_command("join", 2, ids[1], "run").run(arguments) == 0
    assert [folder.name for folder in Path("all/tasks").iterdir()] == ids[:1]


def test_the_last_job_computes_the_rows_of_a_lost_task():
    arguments = [*SETTINGS, "methods=[random_0]", "out=all"]
    for part in ("0", "join"):
        assert build_command(part, 2, "id", "run").run(arguments) == 0
    assert duckdb.sql("SELECT DISTINCT n FROM 'all/summary.parquet'").fetchall() == [(4,)]
    assert not any("incomplete" in x.read_text().lower() for x in Path("all/tables").glob("*.tex"))


def test_a_stopped_sweep_is_unfinished_and_fails_its_task(capsys):
    arguments = [*SETTINGS, "-m", "masking=zero,blur", "cluster.time_limit_s=30.000001", "out=all"]
    assert build_command("0", 2, "id", "run").run(arguments) == 1
    assert re.search(
        r"(masking=blur is|2 cells are) unfinished. The run was stopped", capsys.readouterr().out
    )


@pytest.mark.parametrize(
    ("command", "cause"),
    [
        ("audit pets", "Only run can be divided"),
        ("run pets dataset.slice=0/2", "set dataset.slice themselves"),
        ("run pets until=decided until.method=gradcam until.against=random_0", "Early stopping"),
        ("run pets -m sweep=optuna players.grid=2,3", "An adaptive search"),
    ],
)
def test_work_that_cannot_be_divided_is_refused(command, cause):
    options = ("submit=slurm", "submit.tasks=2", "--dry-run")
    with pytest.raises(UsageError, match=cause):
        run_job_inline("submit", *options, "--", *command.split())
