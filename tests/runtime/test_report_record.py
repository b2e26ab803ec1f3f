"""A repeated `run` keeps its report only while nothing that the report shows has changed."""

from unittest.mock import Mock

import pytest
from PIL import Image

from pixel_quorum.core.storage import Storage
from pixel_quorum.runtime import aggregation
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.thorough


@pytest.fixture
def writes_report(tmp_path, monkeypatch):
    """Return a function that runs the command, and tells whether it has written a report."""
    spy = Mock(wraps=aggregation.aggregate_and_report)
    monkeypatch.setattr(aggregation, "aggregate_and_report", spy)
    (tmp_path / "images").mkdir()
    for colour in ("red", "blue"):
        Image.new("RGB", (32, 32), colour).save(tmp_path / f"images/{colour}.png")
    arguments = [f"dataset={tmp_path}/images", f"out={tmp_path}/run", "players.grid=2"]
    arguments += ["model=test_resnet", "model.weights=random", "methods=[random_0]"]

    def run(*overrides: str) -> bool:
        spy.reset_mock()
        assert run_job_inline("run", *arguments, *overrides) == 0
        return spy.called

    return run


@pytest.mark.slow
def test_a_report_is_kept_until_its_files_images_or_settings_change(
    writes_report, tmp_path, capsys
):
    assert writes_report()
    answer = capsys.readouterr().out.partition("\n\n")[2]
    assert not writes_report()
    assert "insertion AUC" in answer and capsys.readouterr().out.endswith(answer)
    (tmp_path / "run/summary.csv").unlink()
    assert writes_report()
    run = Storage(str(tmp_path / "run"))
    run.write(run.path("report/index.html"), b"The report of another command.")
    assert writes_report()
    Image.new("RGB", (32, 32), "green").save(tmp_path / "images/red.png")
    assert writes_report()
    assert writes_report("display_names.random_0=Chance")
    assert not writes_report("display_names.random_0=Chance")


def test_a_repeated_command_retries_failed_tracking(writes_report, monkeypatch):
    monkeypatch.setattr(
        "pixel_quorum.runtime.tracking.evaluation_run.open_tracker",
        Mock(return_value=Mock(run_id="rows")),
    )
    open_tracker = Mock(side_effect=[OSError("The disk is full."), Mock(run_id="report")])
    monkeypatch.setattr("pixel_quorum.runtime.tracking.summaries.open_tracker", open_tracker)
    assert [writes_report("tracking=offline") for _ in range(3)] == [True, True, False]


def test_a_repeated_command_retries_images_that_the_report_lacks(writes_report, monkeypatch):
    reader = "pixel_quorum.analysis.report.image_reader.RunImageReader.read"
    monkeypatch.setattr(reader, Mock(side_effect=OSError("The store does not answer.")))
    assert writes_report() and writes_report()


def test_a_report_of_an_unchanged_function_is_kept(writes_report, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "unchanged.py").write_text("def ours(model, images, targets): return images")
    arguments = ("methods=[unchanged.py:ours]", "metrics=[regions,entropy]")
    assert [writes_report(*arguments) for _ in range(2)] == [True, False]
