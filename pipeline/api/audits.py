"""Run `pixel-quorum audit` from Python.

The command runs as a process of its own, so the caller's process gets neither Ray nor new signal
handlers. A module and a data set object are first written to files in the run directory.
"""

import os
from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import Any

from torch import nn

from ..analysis.report.bundle import VERDICT_STYLE_SHEET
from ..audits.evidence.rows import AUDIT
from ..audits.verdict.decision import EXIT_STATUSES
from ..audits.verdict.presentation import load_verdict, render_verdict_html
from ..audits.verdict.results import Verdict
from ..audits.verdict.sentences import format_verdict
from ..core.storage import RowScope, RunDir, Storage
from ..core.storage.scope import load_last_scope
from ..core.system.torch_state import seed_host_generator
from ..errors import RunError, UsageError
from ..runtime.verification import read_last_accepted_settings
from ..studies.base import AggregationOptions, summarize_run
from .borrowing import use_pytorch_defaults
from .command_inputs import build_command, get_inputs_directory, list_paths
from .dataset_objects import store_training_set
from .transforms import Transform


@dataclass(frozen=True, kw_only=True, repr=False)
class AuditResult(Verdict):
    """The accuracy, error slices and shortcuts of a model. It prints as text or notebook HTML.

    Attributes:
        report: The path of the HTML report.
    """

    report: str

    def __repr__(self) -> str:
        return format_verdict(self)

    def _repr_html_(self) -> str:
        """Return the verdict as the report shows it."""
        return f"<style>{VERDICT_STYLE_SHEET.read_text('utf8')}</style>{render_verdict_html(self)}"


def audit(
    model: str | os.PathLike[str] | nn.Module,
    dataset: Any,
    *,
    out: str | os.PathLike[str],
    train: Any = None,
    transform: Transform | None = None,
    class_names: Sequence[str] | str | None = None,
    settings: Sequence[str] = (),
    verbose: bool = True,
) -> AuditResult:
    """Find out how good a classifier is, where it fails and why, as `pixel-quorum audit` does.

    A repeated call computes only what is missing.

    Args:
        model: Whatever the command takes as `model=`, or a module, which is not changed.
        dataset: Whatever the command takes as its data set, such as a folder or a pattern of tars.
            Or a PyTorch or Hugging Face data set whose items are pairs of an image and a label, or
            dictionaries with `image` and `label`, or a loader of such items. A label may be a
            vector of zeros and ones. Further values are searched for error slices. Float tensors
            count as finished inputs of the model, unless they still need `transform`.
        out: The run directory. It must be local if a module or a data set object is passed.
        train: The training images, as one path or as an object like `dataset`. They are searched
            for copies of the audited images and for their subjects. Random augmentation can hide
            copies, except in an `ImageFolder`, whose files are read.
        transform: Any deterministic function from an image to the model's input. A module needs it
            unless it comes from timm or transformers, or the data set returns tensors.
        class_names: The names of the model's outputs in their order, or `imagenet`. By default
            they come from the model, or else from the data set.
        settings: Further arguments of the command, such as `["model.weights=mine.pth"]`. A
            network with a single logit needs `model.output=sigmoid`. With
            `evidence.enabled=false`, the call returns without the evidence of single images.
        verbose: Whether to print the command's output while it runs.

    Returns:
        The verdict, with `decision`, `problems`, `checks`, `accuracy`, `failure_groups` and
        `findings`. A requirement that is missed makes the decision `blocked`, and raises nothing.

    Raises:
        UsageError: If the arguments cannot work, or if another class order or preprocessing fits
            the labels far better. The message then says what to add to `settings`.
        RunError: If the audit ends early, or if too many images fail.

    Example:
        >>> result = audit(network, "photos/", out="runs/photos", transform=transform)
        >>> print(result.accuracy, [group.description for group in result.failure_groups])
    """
    command = build_command(model, dataset, out, transform, class_names, settings)
    further = [] if train is None else [f"train={_prepare_training_set(train, command.directory)}"]
    command.run("audit", further, verbose=verbose, accepted_statuses=set(EXIT_STATUSES.values()))
    return load_audit_result(os.fspath(out))


@use_pytorch_defaults()
def _prepare_training_set(train: Any, run: Storage) -> str:
    """Return the path from which the command reads the training images."""
    if len(paths := list_paths(train)) > 1:
        raise UsageError("train: Pass one path. A pattern can name several folders or tars.")
    with seed_host_generator(0):
        return paths[0] if paths else store_training_set(train, get_inputs_directory(run, "train"))


@use_pytorch_defaults()
def load_audit_result(out: str, plugins: Sequence[str] | None = None) -> AuditResult:
    """Read the verdict on the model and the images of a run directory's last audit.

    Without `plugins`, the stored plugins are trusted, which suits only the caller's own audit.
    """
    run = RunDir(out, AUDIT)
    *_, settings = read_last_accepted_settings(run)
    allowed = settings["plugins"] if plugins is None else plugins
    options = AggregationOptions(plugins=allowed, confidence=settings["findings"]["confidence"])
    scopes: dict[str, RowScope | None] = {}
    if settings["evidence"].get("enabled", True):
        scopes["audit"] = load_last_scope(run, AUDIT)
    if settings["findings"]["enabled"]:
        scopes["findings"] = None
    summaries = summarize_run(out, options, scopes)
    verdict = load_verdict(summaries, options)
    if verdict is None:
        raise RunError(f"out={out}: No image could be classified. The report lists the errors.")
    parts = {field.name: getattr(verdict, field.name) for field in fields(verdict)}
    return AuditResult(**parts, report=run.location("report", "index.html"))
