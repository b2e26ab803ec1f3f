"""Run the steps of a search for findings in this process, without Ray."""

from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

from pipeline.audits.findings.build import build
from pipeline.audits.findings.options import FindingsOptions
from pipeline.audits.findings.results import StoredFindings, load_findings
from pipeline.audits.findings.rows import EVIDENCE
from pipeline.audits.findings.search.steps import (
    FIRST_STEPS,
    LAST_STEPS,
    TEST_STEPS,
    Step,
    compute_findings,
)
from pipeline.core.storage import RunDir, Writer
from pipeline.core.storage.writer import register_writer
from pipeline.inference.engine import Engine
from pipeline.models import Model
from pipeline.studies.base import AggregationOptions
from pipeline.studies.base.work import build_provenance


class InProcessSession:
    """Computes the missing rows of each step with a given model, and counts the passes."""

    def __init__(self, model: Model, in_flight: int = 4, reverse: bool = False):
        self.model, self.in_flight, self.reverse = model, in_flight, reverse
        self.passes: dict[str, int] = {}

    def complete_step(
        self, settings: Mapping[str, Any], unit: str = "images", stage: str = ""
    ) -> Any:
        work = build(settings, model=self.model)
        run = RunDir(settings["out"], EVIDENCE)
        (fingerprint,) = work.fingerprints.values()
        stored = run.read(["key"], fingerprint=fingerprint) if run.list_parts() else None
        stored_keys = set(stored["key"].to_pylist()) if stored else set()
        refs = [ref for ref in work.data.index() if ref.key not in stored_keys]
        expected_rows = work.expected_rows
        tasks = (
            work.compute_rows(work.prepare_image(ref, expected_rows, {}), expected_rows, {})
            for ref in refs[:: -1 if self.reverse else 1]
        )
        results = Engine(self.model).run(tasks, in_flight=self.in_flight)
        rows = [row for rows in results for row in rows]
        assert not [row["error"] for row in rows if row["status"] != "ok"]
        self.passes[settings["step"]] = sum(row["evaluations"] for row in rows)
        if rows:
            writer = Writer(run, register_writer(run), build_provenance(settings, work))
            writer.stage(rows)
            writer.close()
        return SimpleNamespace(fingerprints=work.fingerprints)


def search_for_findings(
    out: Any, dataset: Mapping[str, Any], session: InProcessSession, on_verdict=None, **options: Any
) -> StoredFindings:
    """The findings of the session's model on a dataset.

    By default nothing is downloaded, and every image counts, however alike the drawings are.
    """
    defaults = {"image_text_model": None, "duplicates": False}
    settings = {
        "out": str(out),
        "dataset": dict(dataset),
        "model": {"_target_": "toy", "name": session.model.name},
        "engine": {"precision": "fp32"},
    }
    steps = (
        *FIRST_STEPS,
        *TEST_STEPS,
        Step("", lambda _: on_verdict and on_verdict()),
        *LAST_STEPS,
    )
    compute_findings(settings, session, FindingsOptions(**defaults | options), steps)
    return load_findings(RunDir(str(out), EVIDENCE), AggregationOptions())
