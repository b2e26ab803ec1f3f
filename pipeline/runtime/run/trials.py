"""Try the user's code before a run, and compare it with the trials that the directory keeps."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import chain, islice
from typing import NamedTuple

import numpy as np
import torch

from ...core.components import compute_fingerprint
from ...core.components.options import Settings
from ...core.components.user_code.debugging import notice_error
from ...core.storage import RunDir
from ...core.storage.trials import Trial, read_trials, save_trials
from ...data import SampleRef
from ...data.content import have_different_inputs
from ...errors import UsageError
from ...inference.engine import Engine
from ...models.loose_state import needs_gpu
from ...studies.base.work import Row, Work
from ...studies.base.work.trials import (
    Difference,
    Subject,
    TrialImage,
    TrialResult,
    measure_from_trial,
    repeat_trials,
)
from .caller_trials import ask_caller_to_repeat

MAX_TRIED_IMAGES = 8
"""An exception fails only its image, so code is refused only if it fails on all of these."""
MAX_THREADS = 8
"""Each worker repeats a trial with the same number of threads, even if it has a single core."""
UNCERTAIN_CAUSE = (
    "Another device or version of PyTorch may be the cause, so its rows are kept. If you have "
    "changed it, give it a new code_version, or a network a new model.version."
)
ROW_TOLERANCE = 1e-3
"""The share of a column's largest value by which another device or batch may change a result."""


class TriedCode(NamedTuple):
    """A subject with the trial that this command has made or reproduced."""

    subject: Subject
    trial: Trial


class Trials:
    """The trials of one command in one directory. All runs of the command share them."""

    def __init__(self, run: RunDir):
        self._run = run
        self._trials: dict[str, Trial | None] = {}
        self._images: dict[str, TrialImage] = {}
        self._results: dict[tuple[str, str], TrialResult] = {}
        self._warnings: set[str] = set()

    def try_work(self, settings: Settings, work: Work) -> list[list[TriedCode]]:
        """Return the tried code of each part of a work. This writes nothing, and needs no lock.

        Raises:
            UsageError: If a function fails on every tried image, or differs in the Python caller.
        """
        known = set(self._trials)
        tried = [list(self._try_part(settings, part)) for part in work.parts]
        if from_caller := {
            subject.key: trial
            for subject, trial in chain(*tried)
            if subject.is_from_caller and subject.key not in known
        }:
            ask_caller_to_repeat(settings, from_caller, self._encode_images())
        for code in chain(*tried):
            self._report(*code)
        return tried

    def save(self) -> None:
        """Store the trials for the workers and for later commands, under the directory's lock."""
        if trials := {key: trial for key, trial in self._trials.items() if trial}:
            save_trials(self._run, trials, self._encode_images())

    def reproduces_rows(self, work: Work, code: TriedCode, fingerprint: str) -> bool | None:
        """Compare code with a row that an earlier release has stored without a trial.

        The result is None if no row can tell.
        """
        subject, trial = code
        if work.answer is not None or not trial.is_repeatable:
            return None
        for ref, rows in self._iter_stored_images(work, fingerprint):
            expected = next((x for x in map(subject.read_row, rows) if x is not None), None)
            if expected is None:
                return None
            with suppress(ValueError, UsageError):
                image = replace(work.read_trial_image(ref, subject), target=rows[0]["target"])
                actual = self._call(subject, image, trial.threads).row_values
                error = subject.measure_difference(
                    image, trial.threads, actual, expected, other_seed=True, is_row=True
                )
                versions = self._run.read_provenance(fingerprint).get("versions", {})
                if error and versions.get("torch") != trial.environment["torch"]:
                    self._warn_of_difference(subject, error)
                    return True
                return not error
        return None

    def reproduces_image(self, work: Work, method: str, fingerprint: str) -> bool:
        """Check whether one image gives its stored rows again.

        This is the trial of plugins that are not tried on their own, such as maskings and searches.
        """
        requested = [row_id for row_id in work.expected_rows if row_id[0] == method]
        variant = self._run.kind.identity_columns[-1]
        for ref, stored in self._iter_stored_images(work, fingerprint):
            try:
                coroutine = work.compute_rows(work.prepare_image(ref, requested, {}), requested, {})
                (rows,) = Engine(work.model).run([coroutine], in_flight=1)
            except ValueError as error:
                self._warn(f"{method}: The stored rows of {ref.key} could not be checked. {error}")
                continue
            by_variant = {row[variant]: row for row in rows}
            return all(_rows_agree(row, by_variant.get(row[variant], {})) for row in stored)
        return False

    def _iter_stored_images(
        self, work: Work, fingerprint: str
    ) -> Iterator[tuple[SampleRef, list[Row]]]:
        """Yield a few images that have not changed, each with its stored rows."""
        stored = self._run.read(["shard", "key"], fingerprint=fingerprint, status="ok")
        for ref in islice(work.iter_refs_of_rows(stored), MAX_TRIED_IMAGES):
            where = {"fingerprint": fingerprint, "shard": ref.shard, "key": ref.key, "status": "ok"}
            rows = self._run.read(None, **where).to_pylist()
            with suppress(ValueError, UsageError):
                if not have_different_inputs(rows[0]["content"], work.read_sample(ref).content):
                    yield ref, rows

    def _try_part(self, settings: Settings, work: Work) -> Iterator[TriedCode]:
        for subject in work.iter_trial_subjects(settings):
            if subject.key not in self._trials:
                stored = read_trials(self._run).get(subject.key)
                trial = stored and self._repeat(subject, stored)
                self._trials[subject.key] = trial or self._try_new_images(subject, work)
            if trial := self._trials[subject.key]:
                yield TriedCode(subject, trial)

    def _repeat(self, subject: Subject, stored: Trial) -> Trial | None:
        """Return the stored trial or its successor, or None if it cannot be repeated."""
        image = self._images.get(stored.image) or TrialImage.load(self._run, stored.image)
        if image is None:
            return None
        try:
            trial = self._make_trial(subject, image, stored.threads)
        except UsageError as error:
            notice_error(error)
            return None
        values = torch.tensor(trial.values)
        if trial.environment == stored.environment and subject.agrees(values, stored):
            return stored
        trial = self._examine(subject, trial)
        if trial.is_repeatable and stored.is_repeatable and not subject.has_declared_version:
            error = measure_from_trial(subject, image, values, stored)
            if error and trial.environment == stored.environment:
                return trial
            if error:
                self._warn_of_difference(subject, error)
        return replace(trial, revision=stored.revision)

    def _try_new_images(self, subject: Subject, work: Work) -> Trial | None:
        errors: list[UsageError] = []
        for ref in _iter_candidates(work):
            try:
                image = work.read_trial_image(ref, subject)
            except (ValueError, UsageError):  # The image's rows will report the cause.
                continue
            try:
                trial = self._make_trial(subject, image, min(torch.get_num_threads(), MAX_THREADS))
            except UsageError as error:
                if needs_gpu(error, subject.model.device):
                    self._warn(
                        f"{subject.setting}: It names a GPU, so it cannot be tried here, and only "
                        "edits of its source are noticed. Take the device from its inputs instead."
                    )
                    return None
                if not subject.must_succeed:
                    return None
                notice_error(error)
                errors.append(error)
                continue
            return self._examine(subject, trial)
        if errors:
            raise errors[0]
        return None

    def _make_trial(self, subject: Subject, image: TrialImage, threads: int) -> Trial:
        values = self._call(subject, image, threads).values.tolist()
        self._images[image.name] = image
        return Trial(
            revision=compute_fingerprint([image.name, values]),
            image=image.name,
            values=values,
            environment=subject.environment,
            threads=threads,
        )

    def _call(self, subject: Subject, image: TrialImage, threads: int) -> TrialResult:
        if (subject.key, image.name) not in self._results:
            self._results[subject.key, image.name] = subject.run(image, threads)
        return self._results[subject.key, image.name]

    def _examine(self, subject: Subject, trial: Trial) -> Trial:
        """Find out whether a new result repeats, and whether it depends on the model."""
        image = self._images[trial.image]
        if subject.role != "network":  # A random network is refused when it is loaded.
            second = subject.run(image, trial.threads).values
            trial = replace(trial, is_repeatable=subject.agrees(second, trial))
        return replace(trial, ignores_model=subject.ignores_model(image, trial))

    def _report(self, subject: Subject, trial: Trial) -> None:
        warnings = subject.list_warnings(trial)
        if not trial.is_repeatable:
            warnings.append(
                "It gives another result in each call, so its rows cannot be reproduced, and only "
                "edits of its source are noticed. Draw from the global random generators, which "
                "are seeded for each image, and keep no state between calls."
            )
        self._warn(*(f"{subject.setting}: {text}" for text in warnings))

    def _encode_images(self) -> dict[str, bytes]:
        return {name: image.content for name, image in self._images.items()}

    def _warn_of_difference(self, subject: Subject, error: float) -> None:
        difference = Difference(subject, error, is_certain=False).describe("from the stored one")
        self._warn(f"{difference} {UNCERTAIN_CAUSE}")

    def _warn(self, *warnings: str) -> None:
        for text in warnings:
            if text not in self._warnings:
                self._warnings.add(text)
                print(f"warning: {text}", flush=True)


def check_worker_results(
    run: RunDir, settings: Settings, work: Work, checked: set[str]
) -> list[str]:
    """Repeat the driver's trials, except those whose keys are in `checked`, which is updated.

    A difference raises UsageError. If another device may have caused it, a warning is returned.
    """

    def iter_new_subjects() -> Iterator[Subject]:
        for part in work.parts:
            for subject in part.iter_trial_subjects(settings):
                if subject.key not in checked:
                    yield subject
                    checked.add(subject.key)

    warnings = []
    for difference in repeat_trials(run, iter_new_subjects()):
        message = (
            f"{difference.describe('between the driver and a worker')} Give all hosts the same "
            "files and libraries, and seed any random generator of your own."
        )
        if difference.is_certain:
            raise UsageError(message)
        warnings.append(message)
    return warnings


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


def _rows_agree(stored: Row, computed: Row) -> bool:
    """Compare two rows. Of a row with another metric, only the explanation counts."""
    columns = ["order" if stored.get("scores") is None else "scores"]
    if stored["fingerprint"] == computed.get("fingerprint"):
        columns += ["probability", "value", "phi"]
    for column in (column for column in columns if stored.get(column) is not None):
        old, new = np.asarray(stored[column], float), np.asarray(computed.get(column), float)
        tolerance = ROW_TOLERANCE * np.abs(old[np.isfinite(old)]).max(initial=0)
        if old.shape != new.shape or not np.allclose(old, new, 0, tolerance, equal_nan=True):
            return False
    return computed.get("status") == "ok"
