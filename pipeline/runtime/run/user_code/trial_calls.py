"""Make and repeat trials in this process, on the device of the subject's model."""

import math
import uuid
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from typing import NamedTuple

import torch

from ....core.components import compute_fingerprint
from ....core.components.user_code.debugging import notice_error
from ....core.storage.trials import MAX_MACHINE_ERROR, Trial
from ....core.system.command_caches import cache_for_command
from ....core.system.patience import give_up_after
from ....data import SampleRef
from ....errors import UsageError
from ....studies.base.work import Work
from ....studies.base.work.trials import Subject, TrialImage, TrialResult

MAX_TRIED_IMAGES = 8
"""An exception fails only its image, so code is refused only if it fails on all of these."""
MAX_THREADS = 8
"""Each worker repeats a trial with the same number of threads, even if it has a single core."""
CPU_PATIENCE_S = 5.0
"""The longest time that a CPU spends on the trial of a GPU."""


class Repetition(NamedTuple):
    """How the result of a call compares with a trial.

    Attributes:
        error: The relative difference, or 0 if rounding may explain it.
        is_certain: Whether the environment cannot be the cause, because it is that of the trial or
            because the error is too large.
        obstacle: A sentence on why a call on another device gave no result.
        is_incomparable: Whether the result depends on random numbers that differ between devices.
    """

    error: float = 0.0
    is_certain: bool = False
    obstacle: str = ""
    is_incomparable: bool = False

    def describe(self, setting: str, place: str) -> str:
        """Return a sentence on the `error`, in which `place` says where the other result arose."""
        amount = f"by {self.error:.1%}" if self.error < math.inf else "completely"
        return f"{setting}: For the same image, its result differs {amount} {place}."


@dataclass
class TrialCalls:
    """Calls the user's code, and remembers each result for the rest of a command.

    Attributes:
        warnings: What the user has not been told yet.
    """

    warnings: list[str] = field(default_factory=list)
    _results: dict[tuple[str, str, int], TrialResult] = field(default_factory=dict)

    def call(self, subject: Subject, image: TrialImage, threads: int) -> TrialResult:
        """Return the result for an image, or raise UsageError."""
        if (key := (subject.key, image.name, threads)) not in self._results:
            self._results[key] = subject.run(image, threads)
        return self._results[key]

    def repeat(self, subject: Subject, image: TrialImage, trial: Trial) -> Repetition:
        """Compare the code with a trial. On the trial's kind of device, its errors are raised."""
        device, trial_device = subject.model.device.type, trial.environment["device"]
        is_slower = device == "cpu" != trial_device and subject.role != "network"
        try:
            with give_up_after(CPU_PATIENCE_S) if is_slower else nullcontext():
                return self._compare(subject, image, trial)
        except TimeoutError:
            return Repetition(obstacle=f"It takes more than {CPU_PATIENCE_S:g} s without a GPU.")
        except UsageError as error:
            if not is_slower:
                raise
            cause = str(error).removeprefix(f"{subject.setting}: ")
            return Repetition(obstacle=f"It fails without a GPU. {cause}")

    def renew(
        self, subject: Subject, image: TrialImage, stored: Trial, earlier: Sequence[Trial]
    ) -> Trial | None:
        """Return the stored trial, an earlier one or their successor, or None to start anew."""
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
        ]
        reference = next((x for x in of_here if x.revision == stored.revision), stored)
        try:
            repetition = self.repeat(subject, image, reference)
        except UsageError as error:
            notice_error(error)
            return None
        if repetition.obstacle:
            self.warnings.append(
                f"{subject.setting}: Its trial cannot be repeated here, so only edits of its "
                f"source are noticed. {repetition.obstacle}"
            )
            return stored
        trial = self._make_trial(subject, image, reference.threads)
        values = torch.tensor(trial.values)
        if len(trial.values) != len(reference.values):  # Neither chance nor rounding explains it.
            return self._examine(subject, image, trial)
        if not reference.is_repeatable:  # Its cause may have been mended outside the source.
            trial = self._examine(subject, image, trial)
            return replace(trial, revision=stored.revision) if trial.is_repeatable else stored
        if repetition.is_incomparable:
            print(
                f"{subject.setting}: This device draws other random numbers than that of the "
                "stored rows, so only edits of its source since then are noticed.",
                flush=True,
            )
        if subject.agrees(values, reference):
            moved = replace(reference, values=trial.values, environment=environment)
            return reference if repetition.is_certain else moved
        if repetition.error:
            # A GPU does not repeat the last digits, so an undone edit would get a new revision.
            for undone in (old for old in of_here if subject.agrees(values, old)):
                return undone
        trial = self._examine(subject, image, trial)
        if repetition.error and trial.is_repeatable:
            return trial
        return replace(trial, revision=stored.revision)

    def try_new_images(self, subject: Subject, work: Work) -> tuple[Trial, TrialImage] | None:
        """Return a trial on the first image that works. If none does, a function is refused."""
        errors: list[UsageError] = []
        is_network = subject.role == "network"
        for ref in _iter_candidates(work):
            try:
                image = work.read_trial_image(ref, subject)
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

    def take_warnings(self) -> list[str]:
        """Remove and return the warnings."""
        warnings, self.warnings = self.warnings, []
        return warnings

    def _compare(self, subject: Subject, image: TrialImage, trial: Trial) -> Repetition:
        values, environment = self.call(subject, image, trial.threads).values, subject.environment
        is_certain = environment == trial.environment
        if subject.agrees(values, trial) or not trial.is_repeatable:
            return Repetition(is_certain=is_certain)
        error = subject.measure_difference(image, trial.threads, values, torch.tensor(trial.values))
        draws_alike = environment["processor"] == trial.environment["processor"]
        if error and not draws_alike and subject.depends_on_seed(image, trial.threads, values):
            return Repetition(is_incomparable=True)
        return Repetition(error, is_certain or error > MAX_MACHINE_ERROR)

    def _make_trial(self, subject: Subject, image: TrialImage, threads: int) -> Trial:
        values = self.call(subject, image, threads).values.tolist()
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
            second = subject.run(image, trial.threads).values
            trial = replace(trial, is_repeatable=subject.agrees(second, trial))
        return replace(trial, ignores_model=subject.ignores_model(image, trial))


def make_failed_trial(subject: Subject) -> Trial:
    """Return a trial that matches no other, so that no row of an unchecked network is reused."""
    return Trial(
        revision=_draw_revision(subject.key),
        image="",
        values=[],
        environment=subject.environment,
        threads=1,
        is_repeatable=False,
        source=subject.source,
    )


@cache_for_command  # The cells of a sweep must not replace each other's rows.
def _draw_revision(key: str) -> str:
    return uuid.uuid4().hex[:16]


def _iter_candidates(work: Work) -> Iterator[SampleRef]:
    """Yield images for a new trial, beginning with those that all slices and limits share.

    The command's own images follow, because a function may have data for no others.
    """
    seen = set()
    for ignored in (("slice", "limit", "per_class"), ("slice",), ()):
        for ref in work.iter_spread_refs(MAX_TRIED_IMAGES, ignored):
            if (ref.shard, ref.key) not in seen:
                seen.add((ref.shard, ref.key))
                yield ref
