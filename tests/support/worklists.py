"""Reconcile a work with a run directory as a session does, but without its lock and its workers."""

from dataclasses import dataclass, replace
from types import SimpleNamespace

from pixel_quorum.core.components.options import read_options
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.runtime.run.request import build_request
from pixel_quorum.runtime.run.reuse.current_rows import CurrentRows
from pixel_quorum.runtime.run.reuse.inspection import Inspector
from pixel_quorum.runtime.run.reuse.stored_state import StateReader
from pixel_quorum.runtime.run.reuse.worklist import Worklist
from pixel_quorum.runtime.run.settings import RunOptions
from pixel_quorum.runtime.run.user_code.examination_sites import LocalSite, Sites
from pixel_quorum.runtime.run.user_code.examiner import Examiner
from pixel_quorum.runtime.run.user_code.versions import UserCode
from pixel_quorum.studies.base.registry import build_costs
from pixel_quorum.studies.base.work import Work
from pixel_quorum.studies.base.work.costs import WorkCosts


@dataclass(frozen=True, kw_only=True)
class FakeWork(Work):
    """A work without a model, which has one row for each method and image."""

    kind = CURVES

    @property
    def expected_rows(self):
        return [(name, "insertion") for name in self.fingerprints]


class FakeCosts(WorkCosts):
    def estimate_forwards(self, requested, known):
        return 10 * len(requested) - 9 * sum(row in known for row in requested)


def build_fake_work(data, fingerprints: dict[str, str]) -> FakeWork:
    orders = {name: f"o-{name}" for name in fingerprints}
    model = SimpleNamespace(name="fake")
    return FakeWork(data=data, model=model, fingerprints=fingerprints, order_fingerprints=orders)


def request_all(work, settings=None):
    """Return the request for all images that a work's data set selects."""
    return build_request(work, settings or {}, list(work.data.select_samples()))


def open_rows(run, work, settings=None, *, retry=False, log=print) -> tuple[CurrentRows, Inspector]:
    settings = settings or {}
    request = replace(request_all(work, settings), retries_failed=retry)
    options = read_options(RunOptions, {"cluster": {}, **settings, "out": run.out})
    code = UserCode(run, options)
    site = LocalSite(Examiner("curves", {**settings, "out": run.out}, work.model, built_work=work))
    inspector = Inspector(run, work, code, options, Sites(site, site))
    return CurrentRows(StateReader(run), request, log), inspector


def scan_worklist(run, work, **options) -> Worklist:
    rows, inspector = open_rows(run, work, **options)
    rows.drop_invalid(inspector)
    costs = FakeCosts(work) if isinstance(work, FakeWork) else build_costs(work)
    return Worklist.from_balance(rows.request, rows.subtract(work), work, costs)
