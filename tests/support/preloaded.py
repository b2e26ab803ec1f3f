"""Imports and setup that the fork server does once, so that each job need not repeat them."""

from tests.support import gc_thresholds  # noqa: F401

# isort: split
import atexit
import gc
from contextlib import suppress
from importlib import import_module

from tests.support.forked_workers import WORKER_MODULES

JOB_MODULES = """
    pytest tests.support.processes jobs.evaluate jobs.undesirable jobs.aggregate jobs.reevaluate
    pipeline.runtime.run.session pipeline.runtime.run.driver pipeline.runtime.tracking.progress
    pipeline.runtime.sweep.running pipeline.runtime.sweep.comparison
    pipeline.reevaluation.run pipeline.audits.run pipeline.runtime.aggregation
    pipeline.curves.report.section pipeline.studies.undesirable.section
    pipeline.analysis.report.page pipeline.analysis.statistics.decision
    jobs.audit jobs.findings jobs.run jobs.verify jinja2 pipeline.runtime.verification
    pipeline.audits.findings.search.steps pipeline.audits.findings.study
    pipeline.audits.verdict.presentation pipeline.audits.verdict.steps
    wandb.apis.public
""".split()
"""The modules that jobs import, either at startup or lazily."""

for name in (*JOB_MODULES, *WORKER_MODULES):
    with suppress(ImportError):  # A job that needs the module reports the error.
        import_module(name)
# This caches the defaults of components, which are read from their source files.
import_module("jobs.evaluate").main.settings(["dataset=demo"], here=False)
import_module("pipeline.data.classes.class_matching").load_imagenet_spellings()
gc.freeze()  # Otherwise garbage collection in a fork would copy the shared memory.
atexit.register(gc.unfreeze)  # Otherwise Triton prints a long leak report when the server ends.
