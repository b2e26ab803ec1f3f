"""Have the user's code tried before a run, and keep the trials in the run directory."""

import logging
import uuid
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from ....core.components.options import Settings
from ....core.storage import RunDir
from ....core.storage.trials import Trial, read_earlier_trials, read_trials, save_trials
from ....core.system.command_caches import cache_for_command
from ....studies.base.registry import build_checks
from ....studies.base.work import Work
from ....studies.base.work.trials import Subject
from .caller_trials import ask_caller_to_repeat
from .examination_sites import Sites
from .examiner import Examiner

logger = logging.getLogger(__name__)

UNREPEATABLE_NOTE = (
    "%s gives another result in each call, so it cannot be checked for changes, and every command "
    "computes its rows again. Draw from the global random generators, which are seeded for each "
    "image, and keep no state between calls. Otherwise give it a code_version."
)


class TriedCode(NamedTuple):
    """A subject with the trial that this command has made or reproduced."""

    subject: Subject
    trial: Trial


class Trials:
    """The trials of one command in one directory. All runs of the command share them."""

    def __init__(self, run: RunDir):
        self._run = run
        self._trials: dict[str, Trial | None] = {}
        self._predecessors: dict[str, Trial | None] = {}
        self._images: dict[str, bytes] = {}

    def try_work(self, settings: Settings, work: Work, sites: Sites) -> list[TriedCode]:
        """Return the code whose trials decide which rows are current. This needs no lock.

        Raises:
            UsageError: If a function fails on every tried image, or differs in the Python caller.
        """
        known, tried = set(self._trials), []
        for place, subject in enumerate(build_checks(work).iter_trial_subjects()):
            trial = self._try(place, subject, sites) if subject.needs_trial else None
            if trial and not subject.has_declared_version:
                tried.append(TriedCode(subject, trial))
        if from_caller := {
            subject.key: trial
            for subject, trial in tried
            if subject.is_from_caller and trial.is_repeatable and subject.key not in known
        }:
            ask_caller_to_repeat(settings, from_caller, self._images)
        return tried

    def forget_overtaken(self) -> bool:
        """Forget the trials of code for which another command has stored a trial meanwhile.

        Call it under the lock. The result says whether any code has to be compared again.
        """
        stored = read_trials(self._run) if self._trials else {}
        n_trials = len(self._trials)
        self._trials = {
            key: trial
            for key, trial in self._trials.items()
            if stored.get(key) in (trial, self._predecessors[key])
        }
        return len(self._trials) < n_trials

    def save(self) -> None:
        """Store the trials for the workers and for later commands, under the directory's lock."""
        if trials := {key: trial for key, trial in self._trials.items() if trial}:
            save_trials(self._run, trials, self._images)

    def _try(self, place: int, subject: Subject, sites: Sites) -> Trial | None:
        if subject.key not in self._trials:
            trial = stored = read_trials(self._run).get(subject.key)
            if not (stored and subject.has_declared_version) or stored.ignores_model:
                earlier = read_earlier_trials(self._run).get(subject.key, [])
                question = partial(Examiner.make_trial, place=place, stored=stored, earlier=earlier)
                reply = sites.choose(subject.role).ask(question, subject.setting)
                trial, image = reply or (None, b"")
                if trial and image:
                    self._images[trial.image] = image
                if trial and not (trial.is_repeatable or subject.has_declared_version):
                    trial = replace(trial, revision=_draw_revision(subject.key))
                    if trial.values:
                        logger.info(UNREPEATABLE_NOTE, subject.setting)
            self._trials[subject.key], self._predecessors[subject.key] = trial, stored
        return self._trials[subject.key]


@cache_for_command  # The cells of a sweep must not replace each other's rows.
def _draw_revision(key: str) -> str:
    """Return a revision that no stored row has, for code that cannot be checked."""
    return uuid.uuid4().hex[:16]
