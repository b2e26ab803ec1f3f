"""Runs the first command of the README on a single image."""

import time
from contextlib import suppress

import psutil

from pipeline.evaluation.rows import CURVES
from pipeline.storage import RunDir
from tests.support.processes import Started


def test_it_ends_in_a_report_and_leaves_no_process(tmp_path, resnet18):
    out = tmp_path / "run"
    running = Started("quickstart", f"out={out}", "photographs=1")
    begun: set[psutil.Process] = set()
    while running.returncode is None:
        with suppress(psutil.NoSuchProcess):  # it may end between the two questions
            begun |= set(psutil.Process(running.pid).children(recursive=True))
        time.sleep(0.2)
    said = running.wait()
    assert running.returncode == 0, said
    assert f"a first picture: {out}/first.png" in said
    assert running.stdout.rstrip().endswith(f"report: {out}/report/index.html")
    assert (out / "first.png").is_file() and (out / "report" / "index.html").is_file()
    rows = RunDir(str(out), CURVES).read(["method", "objective", "auc_probability"]).to_pylist()
    area = {(r["method"], r["objective"]): r["auc_probability"] for r in rows}
    assert area["moxi_fast", "insertion"] > area["random_0", "insertion"]
    assert area["moxi_fast", "deletion"] < area["random_0", "deletion"]
    assert len(begun) >= 4 and not [p for p in begun if p.is_running() and p.status() != "zombie"]
