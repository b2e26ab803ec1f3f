"""The adaptive strategy, which searches for the best cell with Optuna.

Optuna records every trial in `<out>/optuna.journal`. A trial that was running when the driver was
killed is resumed with the same parameters. A trial's value is read from the rows of its cell, which
are found by their fingerprints, so nothing is computed twice. If a release adds a setting, the same
command starts a new study, whose seeds repeat the earlier trials from their stored rows.
"""

import json
import logging
import os
import shutil
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from ...core.components import compute_fingerprint
from ...core.components.limits import at_least, between, check_limits, setting
from ...core.components.run_settings import select_row_settings
from ...core.storage import RunDir, Storage
from ...errors import RunError, UsageError
from ...studies.base import Study
from .definition import MAX_CELLS, Axis, format_options

if TYPE_CHECKING:
    import optuna

JOURNAL_FILE = "optuna.journal"
EvaluateCell = Callable[[Mapping[str, str]], float | None]
"""Runs the cell with these options and returns its value, or None if the cell has failed."""
logger = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class Adaptive:
    """Chooses each cell with Optuna, from the results of the earlier cells."""

    adaptive: ClassVar[bool] = True
    # The total number of trials, including those of earlier commands.
    trials: int = setting(20, between(1, MAX_CELLS))
    seed: int = setting(0, at_least(0))  # Different seeds give independent searches.
    # The column of the rows to optimise. It is averaged over the images.
    measure: str = "auc_probability"
    # Use only the rows of this objective, or for masks of this trial number. null uses all rows.
    facet: str | int | None = "deletion"
    # Use only the rows of this method, by its name in `methods`. null uses all methods.
    method: str | None = None
    # minimize | maximize. null chooses the direction in which the metric is better.
    direction: Literal["minimize", "maximize"] | None = None
    fail_fast: bool = False  # If true, the first trial that fails ends the sweep.

    def __post_init__(self):
        check_limits(self, "sweep")

    def check(self, run: RunDir, methods: Sequence[str]) -> None:
        """Raise `UsageError` unless `method` is run and `measure` is a floating-point column."""
        if self.method is not None and self.method not in methods:
            raise UsageError(
                f"sweep.method={self.method}: This method is not in methods=. Use one of "
                f"{', '.join(methods)}."
            )
        columns = [field.name for field in run.kind.schema if pa.types.is_floating(field.type)]
        if self.measure not in columns:
            raise UsageError(
                f"sweep.measure={self.measure}: The rows have no such floating-point column. Use "
                f"one of {', '.join(columns)}."
            )

    def resolve_direction(self, study: Study, settings: Mapping[str, Any]) -> Adaptive:
        """Return the strategy with the metric's `direction`, unless the user has set another."""
        if settings.get("curve_points") and self.measure.startswith("auc_"):
            raise UsageError(
                f"sweep.measure={self.measure}: With curve_points, this column is biased. Set "
                "sweep.measure=value, which is the estimate of the whole curve's AUC."
            )
        if self.direction is not None:
            return self
        variant = None if self.facet is None else str(self.facet)
        more_is_better = study.is_more_better(settings, self.measure, variant, self.method)
        if more_is_better is None:
            raise UsageError(
                f"sweep.facet=null: A higher {self.measure} is better for insertion but worse for "
                "deletion. Set sweep.facet to insertion or deletion, or set sweep.direction."
            )
        return replace(self, direction="maximize" if more_is_better else "minimize")

    def search(
        self,
        out: str,
        axes: Sequence[Axis],
        settings: Mapping[str, Any],
        evaluate_cell: EvaluateCell,
    ) -> Iterator[str]:
        """Run trials until the journal holds `trials` of them.

        The caller must hold the lock of the run directory and must have resolved the direction.

        A line is yielded for each trial, and a last line for the best successful trial. `settings`
        are those of any cell. A change in them starts a new search, unless the setting is swept or
        affects no trial's value.

        Raises:
            UsageError: If Optuna cannot be imported, or `out` is not a local directory.
            RunError: If the journal cannot be written.
        """
        journal = _locate_journal(out)
        with translate_journal_errors(journal):
            study = self._open_study(journal, axes, settings)
        from optuna.samplers import TPESampler
        from optuna.trial import Trial, TrialState

        interrupted = study.get_trials(states=(TrialState.RUNNING,))
        while interrupted or len(study.trials) < self.trials:
            # With one seed per trial, a resumed search continues as if it had not been killed.
            number = interrupted[0].number if interrupted else len(study.trials)
            (seed,) = np.random.SeedSequence([self.seed, number]).generate_state(1)
            study.sampler = TPESampler(seed=int(seed))
            with translate_journal_errors(journal):
                trial = Trial(study, interrupted.pop(0)._trial_id) if interrupted else study.ask()
                options = {axis.option: _suggest_value(trial, axis) for axis in axes}
            value = evaluate_cell(options)
            # The sampler ranks a pruned trial last. It never sees a trial in the state FAIL, so a
            # choice that always fails would look unexplored and be tried again and again.
            state = TrialState.PRUNED if value is None else TrialState.COMPLETE
            with translate_journal_errors(journal):
                study.tell(trial, value, state)
            result = "failed" if value is None else f"{self.measure} {value:.4f}"
            yield f"trial {trial.number}: {result}"
        if completed := study.get_trials(states=(TrialState.COMPLETE,)):
            best = study.best_trial
            options = format_options({option: str(value) for option, value in best.params.items()})
            result = f"{self.measure} {best.value:.4f}"
            yield f"best of {len(completed)} trials: trial {best.number}, {result}, with {options}"

    def compute_trial_value(self, run: RunDir, fingerprints: Mapping[str, str]) -> float | None:
        """Average `measure` over the successful rows of a cell that match `method` and `facet`.

        `fingerprints` are the cell's, by method. The result is None without rows or for a NaN.
        """
        selected = [value for name, value in fingerprints.items() if self.method in (None, name)]
        variant_column = run.kind.variant_column
        rows = run.read(["fingerprint", "status", variant_column, self.measure])
        mask = pc.and_(
            pc.is_in(rows["fingerprint"], value_set=pa.array(selected)),
            pc.equal(rows["status"], "ok"),
        )
        if self.facet is not None:
            has_variant = pc.equal(pc.cast(rows[variant_column], pa.string()), str(self.facet))
            mask = pc.and_(mask, has_variant)
        values = rows.filter(mask)[self.measure].drop_null().to_numpy()
        mean = float(np.mean(values)) if len(values) else float("nan")
        return None if np.isnan(mean) else mean

    def _open_study(
        self, journal: Path, axes: Sequence[Axis], settings: Mapping[str, Any]
    ) -> optuna.Study:
        """Load or create the Optuna study whose name is the fingerprint of this search.

        `UsageError` is raised if Optuna cannot be imported.
        """
        try:
            import optuna
            from optuna.storages import JournalStorage
            from optuna.storages.journal import JournalFileBackend, JournalFileOpenLock
        except ImportError as error:
            raise UsageError(
                f"sweep=optuna: Optuna is not installed or cannot be imported ({error}). Run `pip "
                "install 'pixel-quorum[sweep]'`."
            ) from None
        optuna.logging.set_verbosity(optuna.logging.WARNING)
        direction = self.direction or "minimize"
        row_settings = select_row_settings(settings, keep=["until"])
        identity = {
            "axes": [asdict(axis) for axis in axes],
            "settings": _remove_swept_settings(row_settings, {axis.option for axis in axes}),
            "worth": [self.measure, self.facet, self.method, direction, self.seed],
        }
        if metrics := settings.get("metrics"):  # A fingerprint ignores their order.
            identity["worth"].append(next(iter(metrics)))
        repair_journal(journal)
        # Optuna's default lock is a symbolic link, which some file systems do not support.
        lock = JournalFileOpenLock(str(journal))
        return optuna.create_study(
            study_name=compute_fingerprint(identity),
            storage=JournalStorage(JournalFileBackend(str(journal), lock)),
            direction=direction,
            load_if_exists=True,
        )


def _locate_journal(out: str) -> Path:
    """Return the path of the journal, or raise `UsageError` if `out` is not a local directory."""
    storage = Storage(out)
    if not storage.is_local:
        raise UsageError(
            f"out={out}: Optuna keeps its journal in a local file. Set out to a local directory."
        )
    return Path(storage.path(JOURNAL_FILE))


def _remove_swept_settings(settings: Mapping[str, Any], options: set[str]) -> Any:
    """Return a deep copy of the settings without the swept ones, which the axes describe."""
    remaining = json.loads(json.dumps(settings))
    for option in options:
        key = option.lstrip("+~").partition("@")[0].replace("/", ".")
        *parents, name = key.split(".")
        node = remaining
        for parent in parents:
            node = node.get(parent, {}) if isinstance(node, dict) else {}
        if isinstance(node, dict):
            node.pop(name, None)
    return remaining


def _suggest_value(trial: optuna.Trial, axis: Axis) -> str:
    """Return Optuna's value for an axis as text. A resumed trial gets its earlier value again."""
    if axis.values:
        return str(trial.suggest_categorical(axis.option, list(axis.values)))
    if axis.whole:
        return str(trial.suggest_int(axis.option, int(axis.low), int(axis.high), log=axis.log))
    return str(trial.suggest_float(axis.option, axis.low, axis.high, log=axis.log))


def repair_journal(path: Path) -> None:
    """Remove a lock that a killed process has left, and cut the journal at its first damaged line.

    Each line builds on all earlier lines, so only the lines before the damage can be trusted. The
    trials behind it are run again, which costs little because their rows are stored. If more than
    the last line is removed, a copy of the whole journal is kept.

    The caller must hold the lock of the run directory, so that no other process uses the journal.
    """
    Path(f"{path}.lock").unlink(missing_ok=True)
    if not path.exists():
        return
    lines = path.read_bytes().splitlines(keepends=True)
    intact_lines = list(takewhile(_is_intact, lines))
    if len(intact_lines) < len(lines) - 1:
        logger.error(
            "Line %d of %s is damaged, so the search continues from the line before it. The whole "
            "journal is kept as %s.",
            len(intact_lines) + 1,
            path,
            shutil.copyfile(path, f"{path}.damaged"),
        )
    if len(intact_lines) < len(lines):
        os.truncate(path, sum(map(len, intact_lines)))


@contextmanager
def translate_journal_errors(path: Path) -> Iterator[None]:
    """Convert an `OSError` of the block into a `RunError` that names the journal."""
    try:
        yield
    except OSError as error:
        raise RunError(
            f"{path}: Optuna's journal cannot be updated ({error.strerror or error}). Fix the "
            "cause and run the same command again to continue the search."
        ) from None


def _is_intact(line: bytes) -> bool:
    """Return whether a line is a complete JSON object with its line break."""
    try:
        return line.endswith(b"\n") and isinstance(json.loads(line), dict)
    except ValueError:
        return False
