"""Lay out a verdict for programs and spreadsheets: as JSON, and as tables."""

import json
from typing import Any

from ...analysis.report.metric_tables import build_metric_table
from ...analysis.report.tables import Table, format_interval
from ...core.storage import Storage
from ...core.system.credentials import redact_secrets
from ...data.key_lists import format_key_list
from .accuracy import RateEstimate
from .advice import list_advice
from .data_sentences import describe_giveaway
from .failure_groups import FailureGroup
from .leaks import CLEAN_LIST_PATH
from .results import Verdict
from .sentences import describe_group, format_verdict, list_warnings, state_headline
from .shortcuts import describe_finding

JSON_PATH = "report/verdict.json"
"""The file in a run directory. `<out>/verdict.json` belongs to `pixel-quorum reevaluate`."""


def save_json(run: Storage, verdict: Verdict) -> None:
    """Write the file `JSON_PATH`, and the list of clean images to which it refers."""
    content = json.dumps(build_json(verdict), ensure_ascii=False, indent=1)
    run.write(run.path(JSON_PATH), content.encode())
    if verdict.leaks:
        run.write(run.path(CLEAN_LIST_PATH), format_key_list(verdict.leaks.clean_images).encode())


def build_json(verdict: Verdict) -> dict[str, Any]:
    """Return the content of the file `JSON_PATH`. docs/reference/files.md explains its keys."""
    stored, suspected = verdict.stored, verdict.suspected_subjects
    return {
        "out": redact_secrets(verdict.out),
        "model": verdict.model,
        "dataset": verdict.dataset,
        "images": verdict.n_images,
        "confidence": verdict.confidence,
        "headline": state_headline(verdict),
        "text": format_verdict(verdict),
        **_to_columns("accuracy", verdict.overall),
        "balanced_accuracy": verdict.balanced_accuracy,
        "auroc": verdict.auroc,
        "units": verdict.n_units,
        "split": verdict.setup.split,
        "multi_label": verdict.is_multi_label,
        "threshold": verdict.threshold,
        "warnings": list_warnings(verdict),
        "leaks": _build_leak_record(verdict),
        "suspected_subjects": suspected and suspected._asdict(),
        "better_thresholds": [gain._asdict() for gain in verdict.thresholds],
        "forecasts": {
            name: forecast and forecast._asdict()
            for name, forecast in (
                ("biases", verdict.bias_forecast),
                ("last_layer", verdict.refit_forecast),
                ("backbone", verdict.setup.backbone_forecast),
            )
        },
        "advice": [{"text": step.text, "command": step.command} for step in list_advice(verdict)],
        "giveaways": [
            {
                "kind": entry.kind,
                "description": entry.description,
                **entry.balanced_accuracy.to_columns("balanced_accuracy"),
                "chance": entry.chance,
                "statement": describe_giveaway(entry),
            }
            for entry in verdict.giveaways
        ],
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
        "failure_groups": [
            build_group_record(verdict, group)
            | {"images": group.images, "mistakes": group.mistakes}
            for group in verdict.failure_groups
        ],
        "findings": [
            {"class": verdict.name_class(finding.target)}
            | finding.summary
            | {"statement": describe_finding(verdict, finding)}
            for finding in verdict.findings
        ],
        "contexts_not_tested": [
            {"class": verdict.name_class(target), "reason": reason}
            for target, reason in stored.untested_contexts.items()
        ],
        "duplicates": verdict.units.copies,
    }


def build_group_record(verdict: Verdict, group: FailureGroup) -> dict[str, Any]:
    """Return the row of a group in failure_groups.parquet."""
    return {
        "id": group.id,
        "kind": group.kind,
        "attribute": group.attribute,
        "label": group.label,
        "class": None if group.label is None else verdict.name_class(group.label),
        **_to_columns("error_rate", group.error_rate),
        **_to_columns("rest_error_rate", group.rest_error_rate),
        "p": group.p_value,
        "statement": describe_group(group),
    }


def build_tables(verdict: Verdict) -> dict[str, Table]:
    """Return the tables for `<out>/tables` that have any rows, by the stem of their files."""
    classes = _list_class_records(verdict)
    tables = {
        "accuracy": Table(
            ["class", "images", "accuracy"],
            [
                [
                    record["class"],
                    str(record["accuracy_n"]),
                    format_interval(record, "accuracy", ".3f"),
                ]
                for record in classes
            ],
            "The accuracy of each class",
            classes,
        ),
        "metrics": build_metric_table(verdict.metrics),
        "leaks": Table(
            ["shard", "key", "training_shard", "training_key", "similarity", "other_label"],
            [
                [*copy[:4], f"{copy.similarity:.3f}", copy.other_label]
                for copy in (verdict.leaks.copies if verdict.leaks else ())
            ],
            "The copies of training images",
        ),
        "mistakes": Table(
            ["shard", "key", "label", "prediction"],
            [
                [*image, verdict.name_class(label), verdict.name_class(prediction)]
                for label, prediction, images in verdict.confusions
                for image in images
            ],
            "The misclassified images",
        ),
        "duplicates": Table(
            ["group", "shard", "key"],
            [
                [str(number), *image]
                for number, group in enumerate(verdict.units.copies, start=1)
                for image in group
            ],
            "The groups of near-duplicates",
        ),
    }
    return {name: table for name, table in tables.items() if table.rows}


def _build_leak_record(verdict: Verdict) -> dict[str, Any]:
    """Return the key `leaks`. Its figures are None if leaks were not checked."""
    leaks = verdict.leaks
    return {
        "checked": leaks is not None,
        "training_images": leaks and leaks.n_training,
        "images": leaks and len(leaks.images),
        "copies": leaks and leaks.n_copied,
        "label_conflicts": leaks and sum(bool(copy.other_label) for copy in leaks.copies),
        "shared_subjects": leaks and leaks.n_shared_subjects,
        **_to_columns("accuracy_without", leaks and leaks.accuracy_without),
        "classes": [
            {
                "label": label,
                "class": verdict.name_class(label),
                **_to_columns("accuracy_without", rate),
            }
            for label, rate in (leaks.class_accuracies_without.items() if leaks else ())
        ],
    }


def _list_class_records(verdict: Verdict) -> list[dict[str, Any]]:
    """Return the accuracy of each class."""
    return [
        {"label": label, "class": verdict.name_class(label), **_to_columns("accuracy", rate)}
        for label, rate in verdict.class_accuracies.items()
    ]


def _to_columns(name: str, rate: RateEstimate | None) -> dict[str, Any]:
    """Name the numbers of a rate. They are None if there is no rate."""
    names = [name + suffix for suffix in ("", "_low", "_high", "_count", "_n")]
    return dict(zip(names, rate, strict=True)) if rate else dict.fromkeys(names)
