"""The base class of the checks that a study's work must pass before any row is computed."""

import logging
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from ....attribution.metrics.protocol import MetricTraits
from ....data import SampleRef
from ....errors import UsageError
from .base import Work
from .missing_labels import check_samples_have_labels
from .trials import Subject, TrialImage

logger = logging.getLogger(__name__)


class ModelFiles(NamedTuple):
    """Files that another program has computed from a model, such as heatmaps.

    Attributes:
        setting: The setting that reads them.
        identity: A text that changes with their location and their content.
        summary: Sentences on how they were matched with the images.
    """

    setting: str
    identity: str
    summary: str


@dataclass(frozen=True)
class WorkChecks[StudyWork: Work]:
    """The checks of settings, labels and the user's code that come before the first row.

    A study with checks of its own returns a subclass from its `build_checks`.
    """

    work: StudyWork

    def check_settings(self) -> None:
        """Check that the components work together, before the first image is read.

        Raises:
            UsageError: If a setting would make every image fail.
        """

    def check_model_files(self) -> list[ModelFiles]:
        """Match any `ModelFiles` with the images, or raise UsageError. Only the driver asks."""
        return []

    def describe_inputs(self) -> list[str]:
        """Return lines and warnings on how the inputs are read. Only the driver calls this."""
        return []

    def iter_trial_subjects(self) -> Iterator[Subject]:
        """Yield each function, plugin and network of the user that needs a trial before the run.

        Finish the trial of one subject before asking for the next.
        """
        return iter(())

    def read_trial_image(self, ref: SampleRef, subject: Subject) -> TrialImage:
        """Return the inputs that a subject would get for a sample, or raise ValueError."""
        raise NotImplementedError

    @property
    def needs_labels(self) -> bool:
        """Whether a row depends on the output for which a label stands."""
        metrics = self.work.metrics.values()
        reads_labels = any(MetricTraits(metric).reads_labels for metric in metrics)
        return self.work.target == "label" or reads_labels

    def check_labels(self, refs: Iterable[SampleRef]) -> None:
        """Warn if needed labels have classes without an output, and check that labels exist.

        The samples are read only if the run explains the labels, or if `dataset.label` is not the
        default.

        `refs` are the first few samples. `UsageError` is raised if none of them has a label, or if
        labels are explained but no dataset class is a class of the model.
        """
        work = self.work
        if work.classes.warning and self.needs_labels:
            if work.target == "label" and work.classes.has_no_common_class:
                raise UsageError(f"target=label: {work.classes.warning}")
            logger.warning("labels: %s", work.classes.warning)
        expects_labels = work.target == "label" or work.data.label != "cls"
        if expects_labels and work.answer is None:
            check_samples_have_labels(work.data, refs)
