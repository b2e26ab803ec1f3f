"""Say at the start of a long run which settings would shorten it. No setting is changed."""

from typing import TYPE_CHECKING

from ...core.system.error_messages import end_sentence
from ...core.system.terminal import announce_if_slow
from .errors import ClusterLostError, RunStoppedError
from .reuse.worklist import Worklist
from .settings import ModelOptions
from .stopping import StopSignal
from .workers.first_worker import ask_first_worker
from .workers.pool import WorkerPool, describe_worker_error

if TYPE_CHECKING:
    from ...inference.game.precision_trial import PrecisionTrial

LONG_RUN_FORWARDS = 10_000
"""From so many forward passes, a command says which setting would save passes."""
TRIAL_FORWARDS = 100_000
"""From so many, it tries mixed precision, which takes up to a thousand passes for each masking."""
MIN_ADVISED_SPEEDUP = 1.2
MAX_WAIT_S = 120.0
"""The longest wait for the worker, and then for its answer."""


class SpeedAdvisor:
    """Advises the runs of one command. It names a saving once, and times each model once.

    Args:
        n_runs: The expected number of runs. The length of a sweep is that of all its cells.
        stop: Ends the wait for a trial.
    """

    def __init__(self, n_runs: int, stop: StopSignal):
        self._n_runs = max(1, n_runs)
        self._stop = stop
        self._has_named_saving = False
        self._tried_models: set[str] = set()

    def advise(self, options: ModelOptions, worklist: Worklist, pool: WorkerPool) -> None:
        """Print the advice for a run that has images to compute."""
        from ...inference.acceleration import supports_mixed_precision  # It imports PyTorch.

        work, n_forwards = worklist.work, self._n_runs * worklist.n_forwards
        if n_forwards < LONG_RUN_FORWARDS:
            return
        lease = next(worklist.build_leases(worklist.images))
        forecast = worklist.costs.forecast_image(lease.missing_rows, list(lease.orders))
        if forecast is None:
            return
        if not self._has_named_saving and (saving := forecast.describe_saving()):
            self._has_named_saving = True
            print(saving, flush=True)
        precision = options.engine.precision
        could_be_mixed = precision == "fp32" and supports_mixed_precision(work.model)
        if could_be_mixed and n_forwards >= TRIAL_FORWARDS:
            self._try_mixed_precision(options.model_key, worklist, pool)

    def _try_mixed_precision(self, model_key: str, worklist: Worklist, pool: WorkerPool) -> None:
        """Print the result of a trial. A trial that fails does not end the run."""
        if model_key in self._tried_models:
            return
        self._tried_models.add(model_key)
        study, settings = worklist.work.kind.study, dict(worklist.request.settings)
        try:
            with announce_if_slow("Waiting for a worker, which times mixed precision ..."):
                trial = ask_first_worker(
                    pool, self._stop, MAX_WAIT_S, "try_mixed_precision", study, settings
                )
        except ClusterLostError, RunStoppedError:
            raise
        except Exception as error:
            cause = end_sentence(describe_worker_error(error))
            print(
                f"engine.precision=mixed may be faster, but its trial has failed: {cause}",
                flush=True,
            )
        else:
            if trial is not None:
                print(describe_trial(trial), flush=True)


def describe_trial(trial: PrecisionTrial) -> str:
    """State the gain of mixed precision and the change of the outputs."""
    if problem := trial.describe_problem():
        return f"engine.precision=mixed would be refused. {problem}"
    gain = f"engine.precision=mixed would make the forward passes {trial.speedup:.1f} times as fast"
    evidence = f"In a trial, {trial.describe_change()}."
    if trial.speedup < MIN_ADVISED_SPEEDUP:
        return f"{gain}, which is not worth it. {evidence}"
    return (
        f"{gain}. {evidence} It can change the orders of searches, and does not reuse rows in "
        "fp32. This run keeps fp32."
    )
