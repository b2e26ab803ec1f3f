"""What each job would do anew, done by the process that jobs are forked from."""

from tests.support import rare_collections  # noqa: F401

# isort: split
import gc
from contextlib import suppress
from importlib import import_module

from tests.support.forked_workers import IMPORTED as BY_WORKERS

IMPORTED = """
    pytest tests.support.processes jobs.evaluate jobs.undesirable jobs.aggregate jobs.reevaluate
    pipeline.run.session pipeline.run.driver pipeline.tracking.progress
    pipeline.sweep.running pipeline.sweep.comparison pipeline.reevaluation.nightly
    pipeline.evaluation.report.section pipeline.undesirable.section
    pipeline.report.page pipeline.statistics.decision
""".split()
"""What jobs import first, and what they put off until they need it."""

for name in (*IMPORTED, *BY_WORKERS):
    with suppress(ImportError):  # the job that needs it says so
        import_module(name)
# defaults of components are read from their sources, once in a process
import_module("jobs.evaluate").main.settings(["dataset=demo"], here=False)
gc.freeze()  # a fork that looks through it has to copy it
