"""Answer the questions of `reconcile` that need the model, the user's code or the images."""

import logging
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ...core.compat.old_settings import upgrade_settings
from ...core.components.options import read_options
from ...core.storage import RunDir
from ...errors import UsageError
from ...studies.base import registry
from . import steps
from .settings import ModelOptions
from .staleness import compare_with_samples
from .stored_state import RowSource
from .user_code import UserCode
from .worklist import ShardSelection

if TYPE_CHECKING:
    from ...studies.base.work import Work

logger = logging.getLogger(__name__)

MODEL_SOURCE_SETTINGS = ("_target_", "name", "weights", "prototypes", "match")
"""The model settings that are not part of a fingerprint but may decide how the model is loaded."""


@dataclass(frozen=True)
class Inspector:
    """Examines stored rows with the work of a run. It changes nothing in the run directory."""

    run: RunDir
    work: "Work"
    code: UserCode
    options: ModelOptions

    def answer(
        self, question: steps.Step, selections: Iterable[ShardSelection], evidence: steps.Evidence
    ) -> None:
        """Add the answer to a question to the evidence."""
        parts = self.work.parts
        match question:
            case steps.AskTrials(number, _, fingerprint):
                is_reproduced = self.code.reproduces_rows(question, parts[number])
                evidence.is_reproduced[fingerprint] = is_reproduced
            case steps.AskSamples(number, groups):
                indexes = [index for index, _ in selections]
                comparison = compare_with_samples(self.run, parts[number], indexes, groups)
                evidence.comparisons[number] = comparison
            case steps.AskPatches():
                evidence.patches = self._list_harmful_patches()
            case steps.AskHeatmap(number, method):
                fingerprint = parts[number].fingerprints[method]
                evidence.is_coarse[fingerprint] = self._has_coarse_heatmap(parts[number], method)
            case steps.AskFingerprints(source):
                evidence.fingerprints[source.key] = self._rebuild_fingerprints(source)
            case _:
                raise TypeError(f"{type(question).__name__} is not a question.")

    def _list_harmful_patches(self) -> list[str]:
        from ...models.library_patches import has_true_gradient, list_library_patches
        from .trials import MAX_TRIED_IMAGES

        work = self.work.parts[0]
        patches = list_library_patches(work.model.unmerged_module)
        for ref in work.iter_spread_refs(MAX_TRIED_IMAGES) if patches else ():
            with suppress(ValueError):  # The rows of an unreadable image report the cause.
                return [] if has_true_gradient(work.model, work.load_image(ref)[1]) else patches
        return []

    def _has_coarse_heatmap(self, part: "Work", method: str) -> bool:
        """Explain one stored image again, because its rows do not record the heatmap's size."""
        rows = self.run.read(["shard", "key"], fingerprint=part.fingerprints[method], status="ok")
        ref = next(part.iter_refs_of_rows(rows), None)
        try:
            return ref is not None and part.has_coarse_heatmap(ref, method)
        except (UsageError, ValueError) as error:  # A function may need the GPU of a worker.
            logger.warning("%s: The size of its heatmaps could not be checked. %s", method, error)
            return True

    def _rebuild_fingerprints(self, source: RowSource) -> Mapping[str, str]:
        """Return the fingerprint that each method in some stored settings would get today.

        The result is empty for another model, and for settings that are invalid today.
        """
        config, model = source.config or {}, self.work.model
        stored = upgrade_settings(read_options(ModelOptions, config).model or {})
        current = upgrade_settings(self.options.model)
        is_same = all(stored.get(name) == current.get(name) for name in MODEL_SOURCE_SETTINGS)
        if not is_same or source.weights_hash != model.weights_hash:
            return {}
        settings = {**config, "plugins": list(self.options.plugins), "published": {}, "table": None}
        try:
            return registry.build_work(self.run.kind.study, settings, model=model).fingerprints
        except (UsageError, KeyError):
            return {}
