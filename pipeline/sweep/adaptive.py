"""Search among cells with Optuna, which keeps a journal in the run directory.

    <out>/optuna.journal    every trial: asked for, told, or under way when its driver was killed

A trial that was under way is taken up again with its own parameters. What it is worth is read from
the rows of its cell, which are content-addressed: nothing is computed twice.
"""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING, Any, ClassVar, Literal

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.components import compute_fingerprint, limits
from pipeline.components.limits import at_least, setting
from pipeline.errors import UsageError
from pipeline.storage import RunDir
from pipeline.studies import Study
from pipeline.sweep import Axis, format_options

if TYPE_CHECKING:
    import optuna

JOURNAL_FILE = "optuna.journal"
FREE = ("cluster", "tracking", "lock", "retry", "max_failed", "out", "published", "table")
"""Settings that no row depends on: a search goes on whatever they are."""
Worth = Callable[[Mapping[str, str]], float | None]
"""What a cell of these options is worth, None where it failed."""


@dataclass(frozen=True, kw_only=True)
class Adaptive:
    """Cells one after another, by what came out of those before."""

    adaptive: ClassVar[bool] = True
    trials: int = setting(20, at_least(1))  # in all, those of earlier commands among them
    seed: int = 0
    # what is optimised: this column of the rows, averaged over images
    measure: str = "auc_probability"
    # of rows of this objective (of masks: this trial); null: all
    facet: str | int | None = "deletion"
    method: str | None = None  # of this method's rows, by its name in methods; null: all
    # minimize | maximize; null: what is better, as the judge says
    direction: Literal["minimize", "maximize"] | None = None
    fail_fast: bool = False  # true: the first trial that goes wrong ends the sweep

    def __post_init__(self):
        limits.check_limits(self, "sweep")

    def resolve_direction(self, study: Study, settings: Mapping[str, Any]) -> "Adaptive":
        """With the direction that is better in rows of such settings, unless one is given. Raises
        UsageError where these rows do not agree."""
        if self.direction is not None:
            return self
        facet = None if self.facet is None else str(self.facet)
        more = study.is_more_better(settings, self.measure, facet, self.method)
        if more is None:
            raise UsageError(
                f"sweep.facet=null: more {self.measure} is better of insertion, less of deletion; "
                "give sweep.facet=insertion or deletion, or sweep.direction"
            )
        return replace(self, direction="maximize" if more else "minimize")

    def search(
        self, out: str, axes: Sequence[Axis], settings: Mapping[str, Any], worth: Worth
    ) -> Iterator[str]:
        """Trials until there are enough, those of earlier commands among them; what has become of
        each. `settings`: of any cell; others than FREE begin another search.

        To be called under the run directory's lock, once it is `directed`. Raises
        UsageError where Optuna is not installed, and where `out` is no local folder.
        """
        study = self._study(out, axes, settings)
        import optuna

        waiting = [t._trial_id for t in study.get_trials(states=(optuna.trial.TrialState.RUNNING,))]
        while waiting or len(study.trials) < self.trials:
            # its own seed for each, so that a search which was killed goes on as it would have
            study.sampler = optuna.samplers.TPESampler(seed=self.seed + len(study.trials))
            trial = optuna.trial.Trial(study, waiting.pop(0)) if waiting else study.ask()
            value = worth({axis.option: _suggested(trial, axis) for axis in axes})
            if value is None:
                study.tell(trial, state=optuna.trial.TrialState.FAIL)
                yield f"trial {trial.number}: failed"
            else:
                study.tell(trial, value)
                yield f"trial {trial.number}: {self.measure} {value:.4f}"
        done = study.get_trials(states=(optuna.trial.TrialState.COMPLETE,))
        if done:
            best = study.best_trial
            said = format_options({option: _text(value) for option, value in best.params.items()})
            what = f"{self.measure} {best.value:.4f}"
            yield f"best of {len(done)} trials: {best.number}, {what}; {said}"

    def check(self, run: RunDir, methods: Sequence[str]) -> None:
        """Raise UsageError for rows that there will not be."""
        if self.method is not None and self.method not in methods:
            raise UsageError(
                f"sweep.method={self.method}: it is not among methods; use one of "
                f"{', '.join(methods)}"
            )
        known = run.kind.schema
        if self.measure not in known.names or not pa.types.is_floating(
            known.field(self.measure).type
        ):
            names = [f.name for f in known if pa.types.is_floating(f.type)]
            raise UsageError(f"sweep.measure={self.measure}: use one of {', '.join(names)}")

    def compute_trial_value(self, run: RunDir, fingerprints: Mapping[str, str]) -> float | None:
        """Mean over a cell's rows, given its fingerprints by method; None where none is ok."""
        mine = [p for name, p in fingerprints.items() if self.method in (None, name)]
        rows = run.read(["fingerprint", "status", run.kind.variant_column, self.measure])
        kept = pc.and_(
            pc.is_in(rows["fingerprint"], value_set=pa.array(mine)), pc.equal(rows["status"], "ok")
        )
        if self.facet is not None:
            facet = pc.equal(pc.cast(rows[run.kind.variant_column], pa.string()), str(self.facet))
            kept = pc.and_(kept, facet)
        values = rows.filter(kept)[self.measure].drop_null().to_numpy()
        mean = float(np.mean(values)) if len(values) else float("nan")
        return None if np.isnan(mean) else mean

    def _study(self, out: str, axes: Sequence[Axis], settings: Mapping[str, Any]) -> "optuna.Study":
        try:
            import optuna
            from optuna.storages import JournalStorage
            from optuna.storages.journal import JournalFileBackend, JournalFileOpenLock
        except ImportError:
            raise UsageError(
                "sweep=optuna: Optuna is not installed; pip install 'pixel-quorum[sweep]'"
            ) from None
        place = RunDir(out, kind=None)  # type: ignore[arg-type]
        if not place.is_local:
            raise UsageError(f"out={out}: Optuna's journal is a local file; give a folder")
        optuna.logging.set_verbosity(optuna.logging.WARNING)
        swept = {axis.option for axis in axes}
        direction = self.direction or "minimize"
        content = {
            "axes": [asdict(axis) for axis in axes],
            "settings": _without({k: v for k, v in settings.items() if k not in FREE}, swept),
            "worth": [self.measure, self.facet, self.method, direction, self.seed],
        }
        journal = place.path(JOURNAL_FILE)
        lock = JournalFileOpenLock(journal)  # the usual one is a link, which not all disks have
        return optuna.create_study(
            study_name=compute_fingerprint(content),
            storage=JournalStorage(JournalFileBackend(journal, lock)),
            direction=direction,
            load_if_exists=True,
        )


def _without(settings: Mapping[str, Any], swept: set[str]) -> Any:
    """Settings less those that the options name, whatever depends on them being told by axes."""
    tree = json.loads(json.dumps(settings))
    for option in swept:
        *path, last = option.lstrip("+~").partition("@")[0].replace("/", ".").split(".")
        node = tree
        for name in path:
            node = node.get(name, {}) if isinstance(node, dict) else {}
        if isinstance(node, dict):
            node.pop(last, None)
    return tree


def _suggested(trial: "optuna.Trial", axis: Axis) -> str:
    """What Optuna proposes, or has proposed when the trial was begun, as a command line has it."""
    if axis.values:
        return str(trial.suggest_categorical(axis.option, list(axis.values)))
    if axis.whole:
        return _text(trial.suggest_int(axis.option, int(axis.low), int(axis.high), log=axis.log))
    return _text(trial.suggest_float(axis.option, axis.low, axis.high, log=axis.log))


def _text(value: Any) -> str:
    return repr(value) if isinstance(value, float) else str(value)
