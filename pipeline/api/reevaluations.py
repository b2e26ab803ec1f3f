"""Run `pixel-quorum reevaluate` from Python, to check or to promote a checkpoint."""

import os
from collections.abc import Sequence
from typing import Any

from ..core.storage import Storage
from ..core.system.exit_statuses import VERDICT_STATUSES
from ..errors import UsageError
from .audits import AuditResult
from .commands import check_settings, format_list, run_command
from .stored_runs import locate_run


def reevaluate(
    baseline: AuditResult | str | os.PathLike[str],
    weights: str | os.PathLike[str],
    *,
    out: str | os.PathLike[str],
    plugins: Sequence[str] = (),
    settings: Sequence[str] = (),
    verbose: bool = True,
) -> dict[str, Any]:
    """Test whether a checkpoint is worse than a baseline, as `pixel-quorum reevaluate` does.

    Args:
        baseline: The result of `audit`, a run directory, or the name of a promoted baseline.
        weights: The file or folder of the new checkpoint, which has the baseline's architecture.
        out: The directory of the checks. Use the same directory for every checkpoint.
        plugins: The packages that the baseline's stored settings may name, as for `repair`.
        settings: Further arguments of the command, such as `["tolerance.accuracy=0.01"]`.
        verbose: Whether to print the command's output while it runs.

    Returns:
        The content of `<out>/verdict.json`. Its entry `verdict` is "pass", "regression" or
        "inconclusive", for which `exit_status` is 0, 3 or 4. `summary` has the last lines of the
        output, `changes` has sentences on the accuracy, and `quantities` has each test. `means` has
        each method's means, unless a certain regression has ended the check, as `stopped_early`
        says. `first_checked` is the time of an earlier check of these weights, or None.

    Raises:
        UsageError: If the arguments cannot work, or if the checkpoint has other classes.
        RunError: If the check ends early, or if too many images fail.

    Example:
        >>> check = reevaluate("runs/photos", "latest.pth", out="runs/nightly")
        >>> assert check["verdict"] == "pass", check["summary"]
    """
    check_settings(settings)
    if not isinstance(weights, str | os.PathLike):
        raise UsageError(
            f"weights: An object of type {type(weights).__name__} is not a checkpoint's path. Save "
            "the model with torch.save(model.state_dict(), path), and pass that path."
        )
    run, allowed = locate_run(baseline, plugins, settings, argument="baseline")
    arguments = [
        f"baseline={run}",
        f"model.weights={os.fspath(weights)}",
        *settings,
        format_list("plugins", allowed),
        f"out={os.fspath(out)}",
    ]
    run_command("reevaluate", arguments, verbose=verbose, accepted_statuses=(0, *VERDICT_STATUSES))
    return Storage(os.fspath(out)).read_optional_json("verdict.json", dict)


def promote(
    run: AuditResult | str | os.PathLike[str],
    name: str,
    *,
    accept: str = "pass",
    plugins: Sequence[str] = (),
    settings: Sequence[str] = (),
    verbose: bool = True,
) -> None:
    """Make a checkpoint a named baseline, as `pixel-quorum reevaluate promote=true` does.

    Args:
        run: The result of `audit`, a run directory, or the `out` of `reevaluate`, whose latest
            checkpoint is promoted.
        name: The name of the baseline, which `reevaluate` then takes.
        accept: The worst verdict that is promoted: "pass", "inconclusive" or "regression".
        plugins: The packages that the run's stored settings may name.
        settings: Further arguments of the command, such as `["baselines=/srv/baselines"]`.
        verbose: Whether to print the command's output.

    Raises:
        UsageError: If the run is unfinished, or its checkpoint has a worse verdict than `accept`.
    """
    check_settings(settings)
    out, allowed = locate_run(run, plugins, settings, argument="run")
    arguments = ["promote=true", f"baseline={name}", f"accept={accept}", *settings]
    arguments += [format_list("plugins", allowed), f"out={out}"]
    run_command("reevaluate", arguments, verbose=verbose)
