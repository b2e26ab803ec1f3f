"""Look for the shortcuts of a model on a dataset, and measure what the search alone costs.

    python -m benchmarks.findings dataset=data/imagenette/images model=resnet50 out=runs/nette
    python -m benchmarks.findings dataset=data/marked.tar model=resnet18 out=runs/marked

The arguments are those of `pixel-quorum run`, but no orders are computed. The sheets of all
concepts are written to <out>/curated/sheets. Use a new `out`, because stored rows cost nothing.
"""

import argparse
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import psutil
import pyarrow.compute as pc

from pixel_quorum.audits.export import export_findings
from pixel_quorum.audits.findings.image_rows import read_step_rows
from pixel_quorum.audits.findings.options import BoxOptions, FindingsOptions
from pixel_quorum.audits.findings.results import StoredFindings, load_findings
from pixel_quorum.audits.findings.rows import EVIDENCE, ROW_STEPS
from pixel_quorum.audits.findings.search.steps import compute_findings
from pixel_quorum.audits.findings.study import summarise_findings
from pixel_quorum.core.storage import RunDir
from pixel_quorum.jobs import run as main_job
from pixel_quorum.runtime.run.session import RunSession
from pixel_quorum.runtime.run.stopping import listen_for_stop
from pixel_quorum.studies.base import AggregationOptions

MEMORY_POLL_INTERVAL_S = 1.0


def measure_search(
    overrides: Sequence[str], options: FindingsOptions | None = None
) -> tuple[StoredFindings, dict[str, Any]]:
    """Start Ray workers and search for findings, as `pixel-quorum findings` does.

    Returns:
        The findings, and the cost: the forward `passes` of each step, `seconds`, `cpu_seconds` and
        `peak_gb`.
    """
    settings = main_job.main.settings([*overrides, "tracking=disabled"])
    with (
        _watch_processes() as cost,
        listen_for_stop(settings) as stop,
        RunSession("findings", stop, record=lambda *_: None, record_scope=False) as session,
    ):
        compute_findings(settings, session, options)
    run = RunDir(settings["out"], EVIDENCE)
    stored = load_findings(run, AggregationOptions(plugins=settings["plugins"]))
    return stored, {"passes": _count_passes(run, stored.manifest), **cost}


def _count_passes(run: RunDir, manifest: Mapping[str, Any]) -> dict[str, int]:
    """Return the number of forward passes of each step that ran."""
    return {
        step: pc.sum(read_step_rows(run, manifest, step)["evaluations"]).as_py()
        for step in ROW_STEPS
        if step in manifest
    }


@contextmanager
def _watch_processes() -> Iterator[dict[str, float]]:
    """Yield a dictionary that gets the time and peak memory of this process and its children."""
    driver = psutil.Process()
    cpu_seconds_before = sum(driver.cpu_times()[:2])
    cpu_seconds: dict[int, float] = {}
    total_bytes = [0]
    is_done = threading.Event()

    def poll() -> None:
        """Sample all processes until the block ends."""
        while not is_done.wait(MEMORY_POLL_INTERVAL_S):
            with suppress(psutil.Error):  # A process may end while it is being measured.
                processes = [driver, *driver.children(recursive=True)]
                cpu_seconds.update(
                    {process.pid: sum(process.cpu_times()[:2]) for process in processes}
                )
                total_bytes.append(sum(process.memory_info().rss for process in processes))

    cost: dict[str, float] = {}
    start = time.monotonic()
    threading.Thread(target=poll, daemon=True).start()
    try:
        yield cost
    finally:
        is_done.set()
    cost["seconds"] = round(time.monotonic() - start)
    cost["cpu_seconds"] = round(sum(cpu_seconds.values()) - cpu_seconds_before)
    cost["peak_gb"] = round(max(total_bytes) / 1e9, 1)


def main() -> None:
    """Run one search, and print its results and its cost."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("overrides", nargs="+", help="The model, the dataset and out.")
    parser.add_argument("--without-boxes", action="store_true", help="Ignore the dataset's boxes.")
    arguments = parser.parse_args()
    boxes = BoxOptions(field=None) if arguments.without_boxes else BoxOptions()
    _, cost = measure_search(arguments.overrides, FindingsOptions(boxes=boxes))
    settings = main_job.main.settings(arguments.overrides)
    run = RunDir(settings["out"], EVIDENCE)
    options = AggregationOptions(plugins=settings["plugins"])
    summary = summarise_findings(run, options)
    print(summary.document.to_text())
    print(export_findings(run, summary.results, run.location("curated")))
    print(f"{sum(cost['passes'].values())} passes in all: {cost}")


if __name__ == "__main__":
    main()
