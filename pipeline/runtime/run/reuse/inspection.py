"""Answer the questions of `reconcile` that need the model, the user's code or the images."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from ....core.storage import RunDir
from ....core.storage.provenance import StoredSettings
from ....errors import UsageError
from ....studies.base import registry
from ....studies.base.work import Work
from ..request import RunRequest
from ..settings import RunOptions
from ..user_code.examination_sites import Sites
from ..user_code.examiner import Examiner
from ..user_code.versions import UserCode
from . import steps
from .staleness import compare_with_samples

MODEL_SOURCE_SETTINGS = ("_target_", "name", "weights", "prototypes", "match")
"""The model settings that are not part of a fingerprint but may decide how the model is loaded."""


@dataclass(frozen=True)
class Inspector:
    """Examines stored rows with the work of a run. It changes nothing in the run directory."""

    run: RunDir
    work: Work
    code: UserCode
    options: RunOptions
    sites: Sites

    def answer(self, question: steps.Step, request: RunRequest, evidence: steps.Evidence) -> None:
        """Add the answer to a question to the evidence."""
        match question:
            case steps.AskTrials(key, method, fingerprint, explains):
                compare = partial(
                    Examiner.reproduces_image, key=key, fingerprint=fingerprint, explains=explains
                )
                is_reproduced = self.sites.functions.ask(compare, f"methods.{method}")
                evidence.is_reproduced[fingerprint] = is_reproduced
            case steps.AskSamples(groups):
                indexes = [index for index, _ in request.images]
                evidence.comparison = compare_with_samples(self.run, self.work, indexes, groups)
            case steps.AskPatches():
                site = self.sites.functions
                evidence.patches = site.ask(Examiner.list_harmful_patches, "the gradients")
            case steps.AskFingerprints(source, shares_orders):
                evidence.fingerprints[source.key] = self._rebuild_fingerprints(
                    source, shares_orders
                )
            case _:
                raise TypeError(f"{type(question).__name__} is not a question.")

    def _rebuild_fingerprints(
        self, source: StoredSettings, shares_orders: bool
    ) -> Mapping[str, str]:
        """Return the fingerprint that each method in some stored settings would get today.

        The result is empty for another model, and for settings that are invalid today.
        """
        config, model = source.command_settings, self.work.model
        stored = source.model
        current = self.options.model
        is_same = all(stored.get(name) == current.get(name) for name in MODEL_SOURCE_SETTINGS)
        if not (is_same or shares_orders) or source.weights_hash != model.weights_hash:
            return {}
        settings = {**config, "plugins": list(self.options.plugins), "published": {}, "table": None}
        moved = [settings | {"dataset": self.options.dataset}] if shares_orders else []
        for candidate in [settings, *moved]:
            with suppress(UsageError, KeyError):
                return registry.build_work(self.run.kind.study, candidate, model=model).fingerprints
        return {}
