"""Run `pixel-quorum repair` from Python, and read the outcome of a repair."""

import os
from collections.abc import Sequence
from typing import Any, NamedTuple

from torch import nn

from ..audits.evidence.rows import AUDIT
from ..audits.repair.field import check_raw_images_will_do
from ..audits.repair.result import REPAIRS_DIRECTORY, RepairResult
from ..audits.repair.source import FindingsSource
from ..audits.verdict.results import Verdict
from ..core.storage import RunDir, Storage
from ..core.system.exit_statuses import VERDICT_STATUSES
from ..core.system.torch_state import seed_host_generator
from ..errors import UsageError
from ..models.loading import set_training_mode
from ..models.pickled_network import CLASS_NAMES_ATTRIBUTE
from ..runtime.verification import read_last_accepted_settings
from ..studies.base.work.loading import build_model_loader
from .audits import AuditResult, load_audit_result
from .borrowing import use_pytorch_defaults
from .command_inputs import get_inputs_directory, list_paths
from .commands import as_list, check_settings, format_list, run_command
from .data_configs import are_equal_values
from .dataset_objects import store_dataset
from .dataset_paths import write_paths
from .findings import load_findings
from .stored_runs import locate_run
from .transforms import Transform


class Repaired(NamedTuple):
    """The result of `repair`.

    Attributes:
        report: What the repair gains and costs. `print` shows it as sentences and tables.
        model: A repaired copy of the module, on the CPU, in eval mode and without wrappers such as
            `DataParallel`. It is None if no weights were written, and `report` then says why.
    """

    report: RepairResult
    model: nn.Module | None


def repair(
    result: AuditResult | str | os.PathLike[str],
    findings: Any = None,
    *,
    groups: str | Sequence[str] = (),
    field: Any = None,
    transform: Transform | None = None,
    plugins: Sequence[str] = (),
    settings: Sequence[str] = (),
    verbose: bool = True,
) -> Repaired:
    """Refit the last layer of an audited model, as `pixel-quorum repair` does.

    The audited module is not changed. A repeated call computes only what is missing.

    Args:
        result: The result of `audit`, or a run directory.
        findings: One or several findings, concepts or error slices, as objects or by their IDs.
            None chooses all findings of the audit, or its error slices if it has no findings.
            An empty list, or None with `field`, chooses nothing, and only balances the classes.
        groups: One or several columns of the data set whose values define groups of images.
        field: Labelled images from the place of use, as one path or as a data set object. They
            join the fit, and judge the repair.
        transform: The transform of the audit. The field images need it if it does more than
            resize, crop and normalise, unless they are finished tensors.
        plugins: The packages that the run's stored settings may name. A result of `audit` already
            allows its own packages. The run directory of a module needs `["torch"]`, because the
            saved module can run code when it is opened.
        settings: Further arguments of the command, such as `["dataset.identity=none"]`, which a
            repair needs if the audit knows no subjects.
        verbose: Whether to print the command's output while it runs.

    Returns:
        The pair of the report and the repaired module. A refusal is a result, not an error.

    Raises:
        UsageError: If the arguments cannot work.
        RunError: If the repair ends early, or if too many images fail.

    Example:
        >>> result = audit(network, "photos/", out="runs/photos", transform=transform)
        >>> report, repaired = repair(result, findings=result.findings[:1])
    """
    check_settings(settings)
    out, allowed = locate_run(result, plugins, settings, argument="result")
    if findings is None:
        findings = _choose_findings(result, allowed) if field is None else []
    arguments = [
        format_list("findings", map(_get_id, as_list(findings))),
        *([format_list("groups", as_list(groups))] if groups else []),
        *([] if field is None else [f"field={_prepare_field(field, transform, out, allowed)}"]),
        *settings,
        format_list("plugins", allowed),
        f"out={out}",
    ]
    page = run_command(
        "repair", arguments, verbose=verbose, accepted_statuses=(0, *VERDICT_STATUSES)
    )
    # A repeated repair reuses its directory, so it need not be the newest repair of the run.
    report = load_repair(os.path.dirname(os.path.dirname(page)))
    return Repaired(report, _load_repaired_module(report, out, allowed))


def load_repair(directory: str | os.PathLike[str]) -> RepairResult:
    """Read what `pixel-quorum repair` has stored.

    Args:
        directory: The path or URL of a repair, or of a run directory to read its newest repair.

    Returns:
        The outcome. `print` shows it as sentences and tables, `weights` is the file of the
        repaired model, and `numbers` has every rate before and after.

    Raises:
        UsageError: If the directory holds no repair.

    Example:
        >>> repair = load_repair("runs/photos")
        >>> print(repair.status, repair.numbers["accuracy/change"])
    """
    storage = Storage(os.fspath(directory))
    numbers = sorted(filter(str.isdecimal, storage.list_names(REPAIRS_DIRECTORY)), key=int)
    numbered = [Storage(storage.location(REPAIRS_DIRECTORY, name)) for name in reversed(numbers)]
    for candidate in (storage, *numbered):
        if result := RepairResult.load(candidate):
            return result
    raise UsageError(
        f"directory={storage.out}: It holds no repair. Run `pixel-quorum repair` first, and give "
        "its `out`, or its `to` if you have set that."
    )


@use_pytorch_defaults()
def _prepare_field(
    field: Any, transform: Transform | None, out: str, plugins: Sequence[str]
) -> str:
    """Return the path from which the command reads the field images."""
    if len(paths := list_paths(field)) > 1:
        raise UsageError("field: Pass one path. A pattern can name several folders or tars.")
    if paths and transform is None:
        return paths[0]
    source = FindingsSource.open(out, plugins)
    reader = source.stored.image_reader
    assert reader is not None
    audited, directory = reader.preprocessing, get_inputs_directory(Storage(out), "field")
    with seed_host_generator(0):  # A loader would advance the caller's random numbers.
        if paths:
            assert transform is not None
            stored = write_paths(paths, transform, (), directory)
        else:
            n_channels = audited["input_size"][0]
            stored = store_dataset(field, transform, directory, n_channels, in_place=False)
    for name, value in (stored.data_config or {}).items():
        if not are_equal_values(value, audited[name]):
            raise UsageError(
                f"field: These images are prepared with {name}={value}, but the audited images "
                f"with {audited[name]}. Give both the same transform."
            )
    if stored.data_config is None:
        check_raw_images_will_do(source)
    return stored.paths[0]


def _get_id(finding: Any) -> str:
    """Return the ID that an entry of the argument `findings` stands for, or raise UsageError."""
    finding_id = getattr(finding, "id", finding)
    if not isinstance(finding_id, str):
        raise UsageError(
            f"findings: An object of type {type(finding).__name__} has no ID. Pass IDs such as "
            "'context-0', or entries of the audit's findings or failure_groups."
        )
    return finding_id


def _choose_findings(
    result: Verdict | str | os.PathLike[str], plugins: Sequence[str]
) -> Sequence[Any]:
    """Return all findings of a run, or else the error slices of its audit."""
    if isinstance(result, Verdict):
        return result.findings or result.failure_groups
    out = os.fspath(result)
    findings = load_findings(out, plugins=plugins).findings
    if findings or not read_last_accepted_settings(RunDir(out, AUDIT)):
        return findings
    return load_audit_result(out, plugins).failure_groups


@use_pytorch_defaults()
def _load_repaired_module(
    report: RepairResult, out: str, plugins: Sequence[str]
) -> nn.Module | None:
    """Build the run's network with the repaired weights, or return None if there are none."""
    if report.weights is None:
        return None
    settings = FindingsSource.open(out, plugins).settings
    setting = "name" if report.weights.rstrip("/") == report.directory else "weights"
    loader = build_model_loader(
        {**settings, "model": {**settings["model"], setting: report.weights}}
    )
    module = loader.load_network(plugins)
    vars(module).pop(CLASS_NAMES_ATTRIBUTE, None)
    set_training_mode(module, False)
    return module
