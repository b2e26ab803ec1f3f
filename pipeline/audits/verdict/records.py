"""Lay out a verdict for programs and spreadsheets: as JSON, and as tables."""

import json
from typing import Any

from ...analysis.report.metric_tables import build_metric_table
from ...analysis.report.tables import Table, format_interval
from ...core.storage import Storage
from ...core.system.credentials import redact_secrets
from ...data.key_lists import format_key_list
from ...migrations.audits import upgrade_failure_groups
from .accuracy import name_rate_columns
from .checks import Problem
from .leaks import CLEAN_LIST_PATH
from .results import Verdict
from .sentences import format_verdict, list_advice, list_warnings, state_headline
from .statements import Statement

JSON_PATH = "report/verdict.json"
"""The file in a run directory. `<out>/verdict.json` belongs to `pixel-quorum reevaluate`."""


def save_json(run: Storage, verdict: Verdict) -> None:
    """Write the file `JSON_PATH`, and the list of clean images to which it refers."""
    content = json.dumps(build_json(verdict), ensure_ascii=False, indent=1)
    run.write(run.path(JSON_PATH), content.encode())
    if verdict.leaks:
        run.write(run.path(CLEAN_LIST_PATH), format_key_list(verdict.leaks.clean_images).encode())


def read_verdict_record(run: Storage, verdict: Verdict) -> dict[str, Any]:
    """Return the stored verdict, so that an upgrade cannot change what a regression check tests.

    The record is built anew if the file is missing or describes another model. The file of an
    earlier release gives only its error slices.
    """
    stored: dict[str, Any] = run.read_optional_json(JSON_PATH, dict)
    owner = {"model": verdict.model, "dataset": verdict.dataset, "images": verdict.n_images}
    is_own = all(stored.get(key) == value for key, value in owner.items())
    if is_own and stored.get("weights") == verdict.setup.weights:
        return stored
    record = build_json(verdict)
    is_same_model = is_own and stored.get("accuracy") == verdict.accuracy
    if is_same_model and (groups := upgrade_failure_groups(stored)) is not None:
        record["failure_groups"] = groups
    return record


def build_json(verdict: Verdict) -> dict[str, Any]:
    """Return the content of the file `JSON_PATH`. docs/files.md explains its keys."""
    assessment = verdict.assessment
    content = {
        "out": redact_secrets(verdict.out),
        "model": verdict.model,
        "weights": verdict.setup.weights,
        "dataset": verdict.dataset,
        "images": verdict.n_images,
        "confidence": verdict.confidence,
        "headline": state_headline(verdict),
        "decision": verdict.decision,
        "decision_text": assessment.state_decision(),
        "problems": list(map(build_problem_record, verdict.problems)),
        "checks": {
            name: {key: getattr(result, key) for key in ("title", "status", "reason", "could_miss")}
            for name, result in verdict.checks.items()
        },
        "requirements": [result._asdict() for result in assessment.requirements],
        "text": format_verdict(verdict),
        **name_rate_columns("accuracy", verdict.overall),
        "balanced_accuracy": verdict.balanced_accuracy,
        "auroc": verdict.auroc,
        "units": verdict.n_units,
        "split": verdict.setup.split,
        "multi_label": verdict.is_multi_label,
        "threshold": verdict.threshold,
        "warnings": list_warnings(verdict),
        "forecasts": {
            name: forecast and forecast._asdict()
            for name, forecast in (
                ("biases", verdict.bias_forecast),
                ("last_layer", verdict.refit_forecast),
                ("backbone", verdict.setup.backbone_forecast),
            )
        },
        "advice": [{"text": step.text, "command": step.command} for step in list_advice(verdict)],
        "metrics": verdict.metrics,
        "classes": _list_class_records(verdict),
        "confusions": [
            {
                "label": verdict.name_class(label),
                "prediction": verdict.name_class(prediction),
                "count": len(images),
                "images": images,
            }
            for label, prediction, images in verdict.confusions
        ],
        "unfit_images": sorted(assessment.unfit_images),
    }
    for check in assessment.checks:
        for key, value in check.build_record(verdict).items():
            content.setdefault(key, value)
    return content


def build_problem_record(problem: Problem) -> dict[str, Any]:
    """Return a problem as verdict.json and trackers have it."""
    record = {
        name: getattr(problem, name) for name in ("check", "question", "severity", "title", "text")
    }
    step = problem.step or Statement("")
    return record | {"cost": float(problem.cost), "step": step.text, "command": step.command}


def build_tables(verdict: Verdict) -> dict[str, Table]:
    """Return the tables for `<out>/tables` that have any rows, by the stem of their files."""
    classes = _list_class_records(verdict)
    tables = {
        "accuracy": Table(
            ["class", "images", "accuracy"],
            [[x["class"], str(x["accuracy_n"]), format_interval(x, "accuracy")] for x in classes],
            "The accuracy of each class",
            classes,
        ),
        "metrics": build_metric_table(verdict.metrics),
        "mistakes": Table(
            ["shard", "key", "label", "prediction"],
            [
                [*image, verdict.name_class(label), verdict.name_class(prediction)]
                for label, prediction, images in verdict.confusions
                for image in images
            ],
            "The misclassified images",
        ),
    }
    for result in verdict.checks.values():
        for name, table in result.tables.items():
            tables.setdefault(name, table)
    return {name: table for name, table in tables.items() if table.rows}


def _list_class_records(verdict: Verdict) -> list[dict[str, Any]]:
    """Return the accuracy of each class."""
    return [
        {"label": label, "class": verdict.name_class(label), **name_rate_columns("accuracy", rate)}
        for label, rate in verdict.class_accuracies.items()
    ]
