"""What a regression check takes from the audit: a baseline's findings, and their repeated tests.

Only this module and `shortcuts` import the audit. `optional_findings` opens it.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, Self

import pyarrow as pa

from ..analysis.statistics.units import list_image_names
from ..audits.findings.manifest import read_manifest
from ..audits.predictions.table_model import is_prediction_table
from ..audits.repair.result import REPAIRS_DIRECTORY
from ..audits.repair.retests import (
    Checkpoint,
    Reference,
    get_finding_key,
    open_retests,
    read_checkpoints,
    read_predictions,
    retest_checkpoint,
)
from ..audits.verdict.audited_data import drop_training_rows
from ..audits.verdict.prediction_import import ImportedPredictions, import_predictions
from ..audits.verdict.records import read_verdict_record
from ..audits.verdict.results import build_verdict
from ..core.storage import Storage
from ..core.storage.provenance import StoredSettings, choose_most_complete
from ..data.moving import MovedFiles
from ..runtime.config.job_schemas import ReevaluateConfig
from ..runtime.run.session import RunSession
from ..runtime.run.stopping import listen_for_stop
from ..studies.base import AggregationOptions
from .image_groups import ImageGroups
from .predictions import Predictions
from .shortcuts import ShortcutCheck, check_shortcuts


@dataclass(frozen=True)
class Findings:
    """What the audits and searches of a baseline have found, and how a checkpoint fares in that.

    Attributes:
        reference: The baseline's outcomes, with the searches that they belong to.
        retest: The checkpoint's outcomes, once the tests have been repeated.
    """

    reference: Reference
    retest: Checkpoint | None = None

    @classmethod
    def load(cls, run: str, weights: str | None, plugins: Sequence[str]) -> Self | None:
        """Read what a directory's audits, searches and checks have found about a checkpoint."""
        reference = Reference.load(run, weights, plugins)
        return cls(reference) if reference else None

    @property
    def is_promoted_check(self) -> bool:
        """Whether the baseline was itself checked against an earlier baseline."""
        return bool(self.reference.checkpoint.baseline)

    @property
    def is_retest_of_repair(self) -> bool:
        """Whether the retested weights come from a repair of these findings."""
        if self.retest is None:
            return False
        weights = Storage(str(self.retest.settings.get("weights"))).location()
        repairs = (source.run.location(REPAIRS_DIRECTORY) for source in self.reference.sources)
        return weights.startswith(tuple(repairs))

    def count_tests(self) -> int:
        """Count the tests of all findings, each of which becomes a quantity of the check."""
        return sum(len(finding.outcomes) for _, finding in self.reference.list_findings())

    def iter_original_searches(self) -> Iterator[tuple[str, StoredSettings]]:
        """Yield the directory and the settings of each finding that no check has tested again."""
        outcomes = self.reference.checkpoint.outcomes
        for source, finding in self.reference.list_findings():
            if not (self.is_promoted_check and get_finding_key(finding) in outcomes):
                fingerprint = source.stored.evidence["fingerprint"][0].as_py()
                yield source.run.out, source.run.index_stored_settings()[fingerprint]

    def add_groups(self, groups: ImageGroups, weights: str) -> None:
        """Add the groups of the verdicts to those that a baseline with these weights inherits."""
        for source in self.reference.sources:
            stored, options = source.stored, AggregationOptions(plugins=source.settings["plugins"])
            verdict = build_verdict(source.run.out, stored.evidence, stored, options)
            record = read_verdict_record(source.run, verdict)
            for group in record["failure_groups"]:
                groups.failure_groups[group["id"]] = (group["description"], group["images"])
            held_out, _ = drop_training_rows(
                stored.evidence, verdict.setup.split, verdict.setup.split_column
            )
            training = sorted({*list_image_names(stored.evidence)} - {*list_image_names(held_out)})
            groups.unfit_images = [*record["unfit_images"], *training] or groups.unfit_images
            if verdict.columns is not None:  # The search has described and compared its images.
                groups.duplicates = verdict.units.copies
            groups.subjects = verdict.units.subjects or groups.subjects
            if source.weights_hash.startswith(weights):
                groups.threshold = verdict.setup.threshold
                titles = (x["title"] for x in record["problems"] if x["severity"] != "note")
                groups.problems = list(dict.fromkeys(titles))

    def read_baseline_predictions(self) -> Predictions:
        """Read the predictions that the baseline's audit has stored, if it has no curves."""
        reference = self.reference
        rows = reference.read_predictions()
        if fingerprint := reference.checkpoint.predictions:
            stored = open_retests(reference.run).read_stored_settings([fingerprint])
            return Predictions(rows, choose_most_complete(stored))
        fingerprint = rows["fingerprint"][0].as_py()
        return Predictions(rows, reference.sources[-1].run.index_stored_settings()[fingerprint])

    def read_retest_predictions(self, out: str) -> pa.Table:
        """Read the new checkpoint's predictions, which `repeat_tests` has stored in `out`."""
        assert self.retest is not None
        return read_predictions(out, self.retest)

    def read_earlier_predictions(self, out: str, weights: str) -> pa.Table:
        """Read the predictions of the checkpoint of an earlier check in `out`."""
        earlier = next(entry for entry in read_checkpoints(out) if entry.weights == weights)
        return read_predictions(out, earlier)

    def import_table(
        self, config: ReevaluateConfig, dataset: Mapping[str, Any], model: Mapping[str, Any]
    ) -> ImportedPredictions | None:
        """Match a table of predictions with the images, or return None if `model` is a network."""
        if not is_prediction_table(model):
            return None
        settings = asdict(config) | {"dataset": dataset, "model": model}
        return import_predictions(settings, has_baseline=True)

    def repeat_tests(
        self,
        execution: dict[str, Any],
        model_settings: Mapping[str, Any],
        moved: MovedFiles,
        *,
        with_predictions: bool,
    ) -> Self:
        """Let the workers repeat the tests on a checkpoint, and return the findings with `retest`.

        `execution` has the settings that say where and how rows are computed.
        """
        with (
            listen_for_stop(execution) as stop,
            RunSession("repair", stop, record=lambda *_: None, record_scope=False) as session,
        ):
            retest = retest_checkpoint(
                self.reference,
                session,
                execution,
                model_settings,
                moved=moved,
                with_predictions=with_predictions,
            )
        return replace(self, retest=retest)

    def check_shortcuts(
        self, config: ReevaluateConfig, is_healthy: Callable[[str, int], bool]
    ) -> ShortcutCheck:
        """Compare the checkpoint's outcomes with those of the baseline, if that is requested.

        `is_healthy` takes the weights of an earlier checkpoint and the class of a finding, and
        returns whether that checkpoint has kept its accuracy.
        """
        if self.retest is None or config.tolerance.shortcuts is None:
            return ShortcutCheck()
        return check_shortcuts(
            config.out,
            self.reference,
            self.retest,
            config.tolerance.shortcuts,
            config.confidence,
            lambda earlier, target: is_healthy(earlier.weights, target),
        )


def has_manifest(run: str) -> bool:
    """Return whether a directory has the record that a finished search for shortcuts writes."""
    return bool(read_manifest(Storage(run)))
