"""Run the steps of a verdict that lie before and after the search for shortcuts."""

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import Any, Protocol

from ...analysis.statistics.units import SIBLINGS_PATH, SUBJECTS_PATH, group_images, save_groups
from ...core.storage import RunDir, Storage
from ...core.system.credentials import redact_secrets
from ...data import build_dataset
from ...data.identities import Identities, read_identities
from ...errors import UsageError
from ...models import Model
from ..base import AggregationOptions
from ..findings.results import load_findings
from ..findings.rows import EVIDENCE
from ..findings.step_runner import Session
from ..similarity.leaks import search_leaks
from ..similarity.looks import find_looks
from .accuracy import LabelledImages
from .audit_setup import AuditSetup
from .audited_data import AuditedData
from .remedies import forecast_probe

MIN_GROUP_MISTAKES = 6
"""Fewer mistakes hardly ever confirm a group, so the images are not embedded for them."""


class SwitchingSession(Session, Protocol):
    """The part of a `RunSession` that lets its workers compute another study."""

    def switch_to_helper_study(self, study: str) -> AbstractContextManager[None]:
        """Let the steps inside a block compute another study."""
        ...


def check_threshold(threshold: float | None, model: Model) -> None:
    """Raise UsageError if a threshold is given, but cannot decide the model's classes."""
    if threshold is not None and model.n_classes != 2 and model.output != "sigmoid":
        raise UsageError(
            f"threshold={threshold}: A threshold decides between two classes, or on each label of "
            f"a model with model.output=sigmoid. This model has {model.n_classes} classes."
        )


def record_subjects(settings: Mapping[str, Any]) -> Identities:
    """Read the subjects of the dataset, and store which images share one."""
    identities = read_identities(build_dataset(settings))
    save_groups(Storage(settings["out"]), SUBJECTS_PATH, group_images(identities.values))
    return identities


def record_setup(
    session: SwitchingSession,
    settings: Mapping[str, Any],
    data: AuditedData,
    model: Model,
    warnings: Sequence[str],
) -> None:
    """Find the subjects and the leaks of an audit, and store them with the doubts so far."""
    run, held_out = Storage(settings["out"]), {**settings, "dataset": data.held_out}
    identities, leaks = record_subjects(settings), None
    if data.training:
        with session.switch_to_helper_study("similarity"):
            channels = model.transform.channels
            leaks = search_leaks(session, held_out, data.training, identities, channels)
    save_groups(run, SIBLINGS_PATH, leaks.siblings if leaks else ())
    warnings = [*data.warnings, *warnings, identities.warning, *(leaks.warnings if leaks else ())]
    if model.output == "sigmoid" and not settings["findings"]["enabled"]:
        warnings.append("With findings.enabled=false, only the top label of each image is judged.")
    AuditSetup(
        dataset=settings["dataset"]["name"],
        weights=model.weights_hash[:8],
        split=data.held_out.get("split"),
        other_splits=data.other_splits,
        identity_source=identities.source,
        threshold=settings["threshold"],
        warnings=redact_secrets(list(dict.fromkeys(filter(None, warnings)))),
        leaks=leaks if leaks and leaks.n_training else None,
        has_last_layer=model.last_layer is not None,
    ).save(run)


def record_looks(session: SwitchingSession, settings: Mapping[str, Any]) -> None:
    """Add the looks and their probe to the set-up, once the search has stored its verdict."""
    run = RunDir(settings["out"], EVIDENCE)
    options = AggregationOptions(plugins=settings.get("plugins", ()))
    stored = load_findings(run, options)
    if stored.image_reader is None or not len(stored.evidence):
        return
    setup = AuditSetup.load(run, stored.evidence)
    images = LabelledImages.select(
        stored.evidence, stored.units, options.confidence, setup.threshold
    )
    if images.is_wrong_n.sum() >= MIN_GROUP_MISTAKES:
        side = min(stored.image_reader.preprocessing["input_size"][1:])
        with session.switch_to_helper_study("similarity"):
            looks, embeddings = find_looks(session, settings, images.rows, side)
        forecast = embeddings and forecast_probe(
            images.keep(embeddings.is_embedded_n), embeddings.embedding_mD
        )
        replace(setup, looks=looks, backbone_forecast=forecast).save(run)
