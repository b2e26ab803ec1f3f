"""Imports and setup that the fork server does once, so that each job need not repeat them."""

from contextlib import suppress
from importlib import import_module

WORKER_MODULES = """
    pixel_quorum.runtime.run.workers.image_pipeline pixel_quorum.models.timm
    pixel_quorum.models.tokens
    pixel_quorum.curves.build pixel_quorum.studies.undesirable.build
    pixel_quorum.audits.evidence.build pixel_quorum.audits.fill_trial.build
    pixel_quorum.audits.findings.build pixel_quorum.reevaluation.first_pass.build
    pixel_quorum.audits.repair.build pixel_quorum.audits.similarity.build
    sklearn.decomposition sklearn.linear_model torch.fx.experimental.symbolic_shapes
    grpc pydantic.main wcwidth jsonschema requests google.protobuf.message
""".split()
"""The modules that workers and Ray import, either at startup or lazily."""
JOB_MODULES = """
    pixel_quorum.jobs.undesirable pixel_quorum.jobs.aggregate
    pixel_quorum.jobs.reevaluate
    pixel_quorum.runtime.run.session pixel_quorum.runtime.run.driver
    pixel_quorum.runtime.tracking.progress
    pixel_quorum.runtime.sweep.running pixel_quorum.runtime.sweep.comparison
    pixel_quorum.reevaluation.run pixel_quorum.audits.run pixel_quorum.runtime.aggregation
    pixel_quorum.curves.report.section pixel_quorum.studies.undesirable.section
    pixel_quorum.analysis.report.page pixel_quorum.analysis.statistics.decision
    pixel_quorum.jobs.audit pixel_quorum.jobs.findings pixel_quorum.jobs.run
    pixel_quorum.jobs.verify jinja2 pixel_quorum.runtime.verification
    pixel_quorum.audits.findings.search.steps pixel_quorum.audits.findings.study
    pixel_quorum.audits.verdict.presentation pixel_quorum.audits.verdict.steps
    wandb.apis.public
""".split()
"""The modules that jobs import, either at startup or lazily."""

for name in (*JOB_MODULES, *WORKER_MODULES):
    with suppress(ImportError):  # A job that needs the module reports the error.
        import_module(name)
# This caches the defaults of components, which are read from their source files.
import_module("pixel_quorum.jobs.run").main.settings(["dataset=demo"], here=False)
import_module("pixel_quorum.data.classes.class_matching").load_imagenet_spellings()
