"""Check that the user's methods and metrics still return what they did for the baseline.

Otherwise, a check would blame the checkpoint for a change of a file that a function reads.
"""

from collections.abc import Iterator
from functools import partial
from itertools import islice

from ..core.components.options import Settings, read_options
from ..core.storage import RunDir
from ..core.storage.trials import Trial, read_trial_image, read_trials
from ..curves.rows import CURVES
from ..curves.trial_subjects import build_subjects
from ..errors import RunError, UsageError
from ..models import Model
from ..runtime.run.errors import ClusterLostError
from ..runtime.run.settings import ModelOptions, RunOptions
from ..runtime.run.stopping import listen_for_stop
from ..runtime.run.user_code.examination_sites import LocalSite, Sites
from ..runtime.run.user_code.examiner import Examiner
from ..runtime.run.user_code.trial_calls import Repetition
from ..runtime.run.workers.local_pool import choose_local_device
from ..runtime.run.workers.worker_cache import WorkerCache
from ..runtime.run.workers.worker_site import WorkerSite
from ..studies.base.work import load_configured_model
from ..studies.base.work.trials import Subject, TrialImage
from .baseline_settings import list_baseline_evaluations
from .baselines import Baseline


def check_baseline_code(baseline: Baseline, check_settings: Settings) -> list[str]:
    """Repeat the baseline's trials with its own checkpoint, on the device of a check's evaluation.

    The result holds notes. If the code has certainly changed, UsageError is raised.
    """
    run, options = baseline.open_rows(CURVES), read_options(RunOptions, check_settings)
    if not read_trials(run):
        return []
    evaluations: list[Settings] = [
        settings | {"out": options.out, "cluster": options.cluster}
        for settings in list_baseline_evaluations(baseline, run, options.plugins)
    ]
    device = choose_local_device(options) if options.is_in_process else "cpu"
    model = load_baseline_model(baseline, evaluations[0], device)
    if model is None:
        return [
            "The baseline's checkpoint is no longer at its path, so it is unknown whether your "
            "code still gives the baseline's results."
        ]
    repetitions = list(_repeat_trials(run, evaluations, model))
    if any(subject.role == "network" and repetition.error for subject, repetition in repetitions):
        # A new architecture is what a check is meant to test, and it changes all other trials.
        return ["warning: The network's code has changed since the baseline was computed."]
    return [note for subject, x in repetitions if (note := _judge(subject.setting, x))]


def load_baseline_model(baseline: Baseline, settings: Settings, device: str) -> Model | None:
    """Load the baseline's checkpoint, or return None if it is no longer at its path."""
    try:
        model = load_configured_model(settings, device)
    except UsageError:
        return None
    return model if model.weights_hash.startswith(baseline.weights) else None


def _repeat_trials(
    run: RunDir, evaluations: list[Settings], model: Model
) -> Iterator[tuple[Subject, Repetition]]:
    """Repeat each trial once. With Ray, a worker loads the checkpoint for the first function."""
    trials = {key: trial for key, trial in read_trials(run).items() if trial.is_repeatable}
    with listen_for_stop(evaluations[0]) as stop, WorkerCache(ModelOptions.load_model) as workers:
        for settings in evaluations:
            options = read_options(RunOptions, settings)
            local = LocalSite(Examiner(CURVES.study, settings, model))
            wait_for_pool = partial(workers.wait_for_pool, options)
            worker = WorkerSite(CURVES.study, settings, options, wait_for_pool, stop)
            sites = Sites(functions=local if options.is_in_process else worker, network=local)
            for position, subject in enumerate(build_subjects(settings, model)):
                trial = None if subject.has_declared_version else trials.pop(subject.key, None)
                if not (trial and (image := read_trial_image(run, trial.image))):
                    continue
                question = partial(_repeat_trial, position=position, trial=trial, image=image)
                try:
                    repetition = sites.choose(subject.role).ask(question, subject.setting)
                except ClusterLostError:
                    raise
                except RunError as error:  # The workers' hosts may lack the old checkpoint.
                    repetition = Repetition(obstacle=str(error))
                stop.raise_before_work()
                yield subject, repetition


def _repeat_trial(examiner: Examiner, position: int, trial: Trial, image: bytes) -> Repetition:
    """Call the code. It needs neither the baseline's directory nor its data set."""
    subject = next(islice(build_subjects(examiner.settings, examiner.model), position, None))
    return examiner.calls.attempt(subject, TrialImage.decode(image), trial)


def _judge(setting: str, repetition: Repetition) -> str:
    """Return a note unless the trial was reproduced, or raise UsageError."""
    if repetition.obstacle:
        return (
            f"{setting}: It is unknown whether this code still gives the baseline's results. "
            f"{repetition.obstacle}"
        )
    if not repetition.error:
        return ""
    text = repetition.describe(setting, "from the baseline's, even with the baseline's checkpoint")
    if repetition.is_certain:
        raise UsageError(
            f"{text} A file or a library that it uses has changed, or an upgrade has changed how "
            "its heatmaps are enlarged. Restore that, or repeat the baseline's command and promote "
            "it again."
        )
    return f"warning: {text} Another device or version of PyTorch may be the cause."
