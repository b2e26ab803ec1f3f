"""Everything that the driver needs to know about the user's code, and that only a call can tell.

An `Examiner` lives in the process that computes the rows. The driver sends it a question, which is
one of its methods with plain arguments. `examination_sites` has the driver's side.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice

import numpy as np

from ....core.components.options import Settings
from ....core.components.user_code.debugging import skip_breakpoints
from ....core.storage import RunDir
from ....core.storage.trials import Trial, read_trial_image, read_trials
from ....data import SampleRef
from ....data.content import have_different_inputs
from ....errors import UsageError
from ....inference.engine import Engine
from ....models import Model
from ....models.library_patches import has_true_gradient, list_library_patches
from ....studies.base import registry
from ....studies.base.work import Row, Work
from ....studies.base.work.samples import iter_refs_of_rows, iter_spread_refs
from ....studies.base.work.trials import Subject, TrialImage
from .trial_calls import MAX_TRIED_IMAGES, Repetition, TrialCalls, make_failed_trial

ROW_TOLERANCE = 1e-3
"""The share of a column's largest value by which another device or batch may change a result."""


@dataclass
class Examiner:
    """Runs the code of one run's settings. It changes nothing in the run directory."""

    study: str
    settings: Settings
    model: Model
    calls: TrialCalls = field(default_factory=TrialCalls)
    built_work: Work | None = None

    @property
    def work(self) -> Work:
        """The work of the settings. A question that does not read it needs no data set."""
        if self.built_work is None:
            self.built_work = registry.build_work(self.study, self.settings, model=self.model)
        return self.built_work

    def check_settings(self) -> None:
        """Try all components on a synthetic image, or raise UsageError."""
        registry.build_checks(self.work).check_settings()

    def make_trial(
        self, place: int, stored: Trial | None, earlier: Sequence[Trial]
    ) -> tuple[Trial, bytes] | None:
        """Return today's trial with its input, or None if the subject cannot be tried.

        Raises:
            UsageError: If a function fails on every tried image, or would falsify a result.
        """
        # A plugin's key can differ between hosts, but its position cannot.
        subject = next(islice(registry.build_checks(self.work).iter_trial_subjects(), place, None))
        image = stored and self._load_image(stored)
        if not (stored and image and (trial := self.calls.renew(subject, image, stored, earlier))):
            if not (tried := self.calls.try_new_images(subject, self.work)):
                return (make_failed_trial(subject), b"") if subject.role == "network" else None
            trial, image = tried
        subject.check_trial(trial, self._run.read_stored_settings() if trial.ignores_model else ())
        if not trial.is_checked:
            with skip_breakpoints(prints_hint=False):  # These calls get altered inputs.
                trial = subject.check_results(image, trial)
        return trial, image.content

    def check_stored_trials(self, checked: set[str]) -> list[str]:
        """Repeat the run's trials, except those whose keys are in `checked`, which is updated.

        A difference raises UsageError. If another device may have caused it, a warning is returned.
        """
        trials, warnings = None, []
        for subject in registry.build_checks(self.work).iter_trial_subjects():
            if subject.key in checked or subject.has_declared_version:
                continue
            trials = read_trials(self._run) if trials is None else trials
            trial = trials.get(subject.key)
            if trial and trial.is_repeatable and (image := self._load_image(trial)):
                warnings += _judge_repetition(subject, self.calls.repeat(subject, image, trial))
            checked.add(subject.key)
        return warnings

    def reproduces_image(self, key: str, fingerprint: str, explains: bool) -> bool:
        """Check whether one image gives its stored rows again.

        This checks rows that were stored without a trial, and plugins that are not tried on their
        own, such as maskings and searches. Without `explains`, the stored orders are reused
        wherever their scores can be compared.
        """
        work = self.work
        requested = [row_id for row_id in work.expected_rows if row_id[0] == key]
        variant = self._run.kind.identity_columns[-1]
        for ref, stored in self._iter_stored_images(work, fingerprint):
            is_same = work.fingerprints[key] == fingerprint
            reused = (x for x in stored if not explains and (is_same or x.get("log_odds")))
            known = {(key, row[variant]): row for row in reused if row.get("order")}
            try:
                image = work.prepare_image(ref, requested, known)
                coroutine = work.compute_rows(image, requested, known)
                (rows,) = Engine(work.model).run([coroutine], in_flight=1)
            except ValueError:  # If no image can be checked, the rows are computed again.
                continue
            by_variant = {row[variant]: row for row in rows}
            return all(_rows_agree(row, by_variant.get(row[variant], rows[0])) for row in stored)
        return False

    def list_harmful_patches(self) -> list[str]:
        """Name the patches of libraries in this process, if they falsify the gradients."""
        work = self.work
        patches = list_library_patches(work.model.unmerged_module)
        for ref in iter_spread_refs(work.data, MAX_TRIED_IMAGES) if patches else ():
            with suppress(ValueError):  # The rows of an unreadable image report the cause.
                return [] if has_true_gradient(work.model, work.load_image(ref)[1]) else patches
        return []

    @property
    def _run(self) -> RunDir:
        return RunDir(str(self.settings["out"]), self.work.kind)

    def _load_image(self, trial: Trial) -> TrialImage | None:
        content = read_trial_image(self._run, trial.image)
        return TrialImage.decode(content) if content else None

    def _iter_stored_images(
        self, work: Work, fingerprint: str
    ) -> Iterator[tuple[SampleRef, list[Row]]]:
        """Yield a few images that have not changed, each with its stored rows."""
        stored = self._run.read(["shard", "key"], fingerprint=fingerprint, status="ok")
        for ref in islice(iter_refs_of_rows(work.data, stored), MAX_TRIED_IMAGES):
            where = {"fingerprint": fingerprint, "shard": ref.shard, "key": ref.key, "status": "ok"}
            rows = self._run.read(None, **where).to_pylist()
            with suppress(ValueError, UsageError):
                sample = work.read_sample(ref)
                for key in (key for key, own in work.fingerprints.items() if own == fingerprint):
                    sample = work.add_result_inputs(sample, key)
                if not have_different_inputs(rows[0]["content"], sample.content):
                    yield ref, rows


def _judge_repetition(subject: Subject, repetition: Repetition) -> list[str]:
    """Raise UsageError if a worker runs other code, or return a warning if it may do so."""
    if not repetition.error:
        return []
    is_network = subject.role == "network"
    place = "between the driver and a worker" if is_network else "between two workers"
    text = repetition.describe(subject.setting, place)
    if is_network and (patches := list_library_patches(subject.model.unmerged_module)):
        raise UsageError(
            f"{text} A patch of {', '.join(patches)} may change the network for all methods. "
            "Apply it inside the function that needs it."
        )
    text += " Give all hosts the same files and libraries, and seed your own random generators."
    if repetition.is_certain:
        raise UsageError(text)
    return [text]


def _rows_agree(stored: Row, computed: Row) -> bool:
    """Compare two rows. With another metric, only the explanation and the model's output count."""
    columns = ["order" if stored.get("scores") is None else "scores"]
    if stored["fingerprint"] == computed.get("fingerprint"):
        columns += ["probability", "value", "phi"]
    pairs = [(stored[x], computed.get(x)) for x in columns if stored.get(x) is not None]
    rows = (stored, computed)
    if all(row.get("log_odds") is not None for row in rows):  # Every curve has the whole image.
        old, new = (row["log_odds"][0 if row["objective"] == "deletion" else -1] for row in rows)
        pairs.append(([old, 1], [new, 1]))  # The 1 gives log-odds near 0 a tolerance too.
    for pair in pairs:
        old, new = (np.asarray(values, float) for values in pair)
        tolerance = ROW_TOLERANCE * np.abs(old[np.isfinite(old)]).max(initial=0)
        if old.shape != new.shape or not np.allclose(old, new, 0, tolerance, equal_nan=True):
            return False
    return computed.get("status") == "ok"
