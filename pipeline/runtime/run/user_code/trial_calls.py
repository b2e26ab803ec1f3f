"""Make and repeat trials in this process, on the device of the subject's model."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import torch
from torch import Tensor

from ....core.components import compute_fingerprint
from ....core.components.user_code.debugging import notice_error
from ....core.storage.trials import MAX_MACHINE_ERROR, Trial
from ....data import SampleRef
from ....errors import UsageError
from ....studies.base.registry import build_checks
from ....studies.base.work import Work
from ....studies.base.work.samples import iter_spread_refs
from ....studies.base.work.trials import Subject, TrialImage

MAX_TRIED_IMAGES = 8
"""An exception fails only its image, so code is refused only if it fails on all of these."""
MAX_THREADS = 8
"""Each worker repeats a trial with the same number of threads, even if it has a single core."""
OTHER_RANDOM_NUMBERS = "This device draws other random numbers than that of the trial."


class Repetition(NamedTuple):
    """How the result of a call compares with a trial.

    Attributes:
        error: The relative difference, or 0 if rounding may explain it.
        is_certain: Whether the environment cannot be the cause, because it is that of the trial or
            because the error is too large.
        obstacle: A sentence on why the call says nothing about the code.
    """

    error: float = 0.0
    is_certain: bool = False
    obstacle: str = ""

    def describe(self, setting: str, place: str) -> str:
        """Return a sentence on the `error`, in which `place` says where the other result arose."""
        amount = f"by {self.error:.1%}" if self.error < math.inf else "completely"
        return f"{setting}: For the same image, its result differs {amount} {place}."


@dataclass
class TrialCalls:
    """Calls the user's code, and remembers each result for the rest of a command."""

    _results: dict[tuple[str, str, int], Tensor] = field(default_factory=dict)

    def repeat(self, subject: Subject, image: TrialImage, trial: Trial) -> Repetition:
        """Compare the code with a repeatable trial. The code's errors are raised as UsageError."""
        values, environment = self._call(subject, image, trial.threads), subject.environment
        error = subject.measure_difference(image, values, trial)
        draws_alike = environment["processor"] == trial.environment["processor"]
        if error and not draws_alike and subject.depends_on_seed(image, trial.threads, values):
            return Repetition(obstacle=OTHER_RANDOM_NUMBERS)
        return Repetition(error, environment == trial.environment or error > MAX_MACHINE_ERROR)

    def attempt(self, subject: Subject, image: TrialImage, trial: Trial) -> Repetition:
        """Repeat a trial in a process that need not be able to run the code."""
        try:
            return self.repeat(subject, image, trial)
        except UsageError as error:
            return Repetition(obstacle=str(error).removeprefix(f"{subject.setting}: "))

    def renew(
        self, subject: Subject, image: TrialImage, stored: Trial, earlier: Sequence[Trial]
    ) -> Trial | None:
        """Return the stored trial, an earlier one or their successor, or None to start anew.

        A revision is kept only if a call here confirms it.
        """
        environment = subject.environment
        of_source = [x for x in (stored, *earlier) if x.source == subject.source]
        if not stored.source:  # An earlier release has not recorded it.
            stored = replace(stored, source=subject.source)
            of_source = [replace(x, source=subject.source) for x in (stored, *earlier)]
        elif stored.source != subject.source:  # An edit that is undone finds its revision again.
            if not (of_source := [x for x in of_source if x.image == stored.image]):
                return None
            stored = of_source[0]
        of_here = [
            trial
            for trial in of_source
            if (trial.environment, trial.image) == (environment, stored.image)
            and trial.is_repeatable
        ]
        reference = next((x for x in of_here if x.revision == stored.revision), stored)
        try:
            trial = self._make_trial(subject, image, reference.threads)
            repetition = self.repeat(subject, image, reference) if reference.is_repeatable else None
        except UsageError as error:
            notice_error(error)
            return None
        values = torch.tensor(trial.values)
        if repetition and subject.agrees(values, reference):
            moved = replace(reference, values=trial.values, environment=environment)
            return reference if repetition.is_certain else moved
        if repetition and not (repetition.error or repetition.obstacle):  # It is only rounding.
            return replace(self._examine(subject, image, trial), revision=stored.revision)
        # A GPU does not repeat the last digits, so an undone edit would get a new revision.
        undone = next((old for old in of_here if subject.agrees(values, old)), None)
        return undone or self._examine(subject, image, trial)

    def try_new_images(self, subject: Subject, work: Work) -> tuple[Trial, TrialImage] | None:
        """Return a trial on the first image that works. If none does, a function is refused."""
        errors: list[UsageError] = []
        is_network = subject.role == "network"
        for ref in _iter_candidates(work):
            try:
                image = build_checks(work).read_trial_image(ref, subject)
            except ValueError, UsageError:  # The image's rows will report the cause.
                continue
            except Exception as error:
                if is_network:  # A function may fail on single images, with any exception.
                    continue
                if not (errors and isinstance(error, RuntimeError)):
                    raise
                break  # The function's error has left the GPU unusable.
            try:
                trial = self._make_trial(subject, image, min(torch.get_num_threads(), MAX_THREADS))
            except UsageError as error:
                if is_network:
                    continue
                if not subject.must_succeed:
                    return None
                notice_error(error)
                errors.append(error)
                continue
            return self._examine(subject, image, trial), image
        if errors:
            raise errors[0]
        return None

    def _call(self, subject: Subject, image: TrialImage, threads: int) -> Tensor:
        if (key := (subject.key, image.name, threads)) not in self._results:
            self._results[key] = subject.run(image, threads)
        return self._results[key]

    def _make_trial(self, subject: Subject, image: TrialImage, threads: int) -> Trial:
        values = self._call(subject, image, threads).tolist()
        return Trial(
            revision=compute_fingerprint([image.name, values, subject.source]),
            source=subject.source,
            image=image.name,
            values=values,
            environment=subject.environment,
            threads=threads,
        )

    def _examine(self, subject: Subject, image: TrialImage, trial: Trial) -> Trial:
        """Find out whether a new result repeats, and whether it depends on the model."""
        if subject.role != "network":  # A random network is refused when it is loaded.
            second = subject.run(image, trial.threads)
            trial = replace(trial, is_repeatable=subject.agrees(second, trial))
        return replace(trial, ignores_model=subject.ignores_model(image, trial))


def make_failed_trial(subject: Subject) -> Trial:
    """Return a trial that cannot be repeated, so that no row of an unchecked network is reused."""
    return Trial(
        revision="",
        image="",
        values=[],
        environment=subject.environment,
        threads=1,
        is_repeatable=False,
        source=subject.source,
    )


def _iter_candidates(work: Work) -> Iterator[SampleRef]:
    """Yield images for a new trial, beginning with those that all slices and limits share.

    The command's own images follow, because a function may have data for no others.
    """
    seen = set()
    for ignored in (("slice", "limit", "per_class"), ("slice",), ()):
        for ref in iter_spread_refs(work.data, MAX_TRIED_IMAGES, ignored):
            if (ref.shard, ref.key) not in seen:
                seen.add((ref.shard, ref.key))
                yield ref
