"""Let the first worker of a large run time its GPU, so that the run can be fitted to the result."""

from ...core.system.error_messages import end_sentence
from ...core.system.terminal import announce_if_slow
from .errors import ClusterLostError, RunStoppedError
from .reuse.worklist import Worklist
from .settings import RunOptions
from .stopping import StopSignal
from .workers.first_worker import ask_first_worker
from .workers.pace import Pace
from .workers.pool import WorkerPool, describe_worker_error

MIN_FORWARDS_PER_GPU = 100_000
"""A smaller run keeps one worker for each GPU and the plain step, and takes no time for a trial."""


class GpuTrials:
    """Times each model of a command once.

    Args:
        n_runs: The expected number of runs. The length of a sweep is that of all its cells.
        stop: Ends the wait for a trial.
    """

    def __init__(self, n_runs: int, stop: StopSignal):
        self._n_runs = max(1, n_runs)
        self._stop = stop
        self._paces: dict[str, Pace | None] = {}

    def measure(self, options: RunOptions, worklist: Worklist, pool: WorkerPool) -> Pace | None:
        """Return the pace of a run's model, or None if it is unknown. No failure ends the run."""
        if not (pool.layout.uses_gpus and worklist.work.adapts_to_load):
            return None
        n_forwards = self._n_runs * worklist.n_forwards / pool.layout.n_gpus
        model_key = options.model_key
        if model_key not in self._paces and n_forwards >= MIN_FORWARDS_PER_GPU:
            timeout_s = options.cluster["placement_timeout_s"]
            self._paces[model_key] = self._ask(pool, worklist, n_forwards, timeout_s)
        return self._paces.get(model_key)

    def _ask(
        self, pool: WorkerPool, worklist: Worklist, n_forwards: float, timeout_s: float
    ) -> Pace | None:
        study, settings = worklist.work.kind.study, dict(worklist.request.settings)
        try:
            with announce_if_slow("Timing the GPU. A long run also compiles its network ..."):
                pace = ask_first_worker(
                    pool, self._stop, timeout_s, "measure_pace", study, settings, n_forwards
                )
        except ClusterLostError, RunStoppedError:
            raise
        except Exception as error:
            cause = end_sentence(describe_worker_error(error))
            print(
                f"The GPU could not be timed, so the network is not compiled: {cause}", flush=True
            )
            return None
        if pace is not None and pace.compilation_problem:
            print(
                f"The run continues without a compiled step. {pace.compilation_problem}", flush=True
            )
        return pace
