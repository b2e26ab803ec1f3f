"""Imports and setup that the fork server does once, so that each job need not repeat them."""

from contextlib import suppress
from importlib import import_module

WORKER_MODULES = """
    pipeline.runtime.run.workers.image_pipeline pipeline.models.timm pipeline.models.tokens
    pipeline.curves.build pipeline.studies.undesirable.build
    pipeline.audits.evidence.build pipeline.audits.fill_trial.build pipeline.audits.findings.build
    pipeline.audits.repair.build pipeline.audits.similarity.build
    sklearn.decomposition sklearn.linear_model torch.fx.experimental.symbolic_shapes
    grpc pydantic.main wcwidth jsonschema requests google.protobuf.message
""".split()
"""The modules that workers and Ray import, either at startup or lazily."""
JOB_MODULES = """
    jobs.evaluate jobs.undesirable jobs.aggregate jobs.reevaluate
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
