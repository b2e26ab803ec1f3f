"""The driver's own copy of the model, with which it checks settings and computes fingerprints."""

import gc
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from ...core.components.options import Settings
from ...core.system.credentials import redact_secrets
from ...core.system.fact_lines import print_facts
from ...errors import UsageError
from ...studies.base.registry import build_checks
from .settings import ModelOptions

if TYPE_CHECKING:
    from ...core.storage import RunDir
    from ...models import Model
    from ...preflight.label_check import LabelCheck
    from ...studies.base.work import Work
    from .user_code.examiner import Examiner
    from .user_code.trial_calls import TrialCalls
    from .user_code.trials import Trials


class DriverModel:
    """Keeps the model on the CPU, and what is known about it, until a run needs another model.

    Attributes:
        announced_choice: The `CompletedSettings.choice` that was last announced for this model.
        recomputed_fingerprints: `Evidence.fingerprints` for this model, by study.
    """

    def __init__(self) -> None:
        self.announced_choice = ""
        self.recomputed_fingerprints: dict[str, dict[str, Mapping[str, str]]] = {}
        self._models: dict[str, Model] = {}
        self._trials: dict[str, Trials] = {}
        self._calls: dict[str, TrialCalls] = {}
        self._key = ""
        self._label_checks: dict[str, LabelCheck] = {}
        self._weights_by_files: dict[str, set[str]] = {}
        self._announced_matches: set[str] = set()

    def load(self, options: ModelOptions, device: str = "cpu") -> Model:
        """Return the model of a run, reusing the previous run's if it is equal.

        Only a run without Ray asks for a GPU, whose copy then serves its trials and its worker.
        """
        key = options.model_key
        if self._key != key:
            if self._models:  # The old model is freed before the new one is loaded.
                self._models.clear()
                gc.collect()
            self.recomputed_fingerprints = {}
            self.announced_choice = ""
            self._trials, self._calls = {}, {}
            self._key = key
        if device not in self._models:
            self._models[device] = options.load_model(device)
        return self._models[device]

    def open_trials(self, run: RunDir) -> Trials:
        """Return the trials that the runs with this model share in a directory."""
        from .user_code.trials import Trials

        return self._trials.setdefault(run.out, Trials(run))

    def open_examiner(
        self, settings: Settings, options: ModelOptions, work: Work, device: str
    ) -> Examiner:
        """Return an examiner in this process, given the work of the settings on the CPU."""
        from .user_code.examiner import Examiner
        from .user_code.trial_calls import TrialCalls

        calls = self._calls.setdefault(device, TrialCalls())
        model = self.load(options, device)
        return Examiner(work.kind.study, settings, model, calls, work if device == "cpu" else None)

    def check_files(self, work: Work) -> None:
        """Say how files such as heatmaps match the images, and refuse them for a second model."""
        _check_external_files(work)
        checks = build_checks(work)
        for line in checks.describe_inputs():
            if line not in self._announced_matches:
                self._announced_matches.add(line)
                print_facts(redact_secrets(line))
        for files in checks.check_model_files():
            if files.summary not in self._announced_matches:
                self._announced_matches.add(files.summary)
                print_facts(redact_secrets(f"{files.setting}: {files.summary}"))
            weights = self._weights_by_files.setdefault(files.identity, set())
            if weights and work.model.weights_hash not in weights:
                raise UsageError(
                    f"{files.setting}: This command would score the same files for "
                    f"{work.model.name} as for another checkpoint, but a heatmap explains one "
                    f"model. Give each model its own {files.setting}.path, or its own command."
                )
            weights.add(work.model.weights_hash)

    def resolve_facts(self, settings: Mapping[str, Any], work: Work) -> LabelCheck:
        """Check each model against each dataset once, and say what has been found.

        Steps have no `label_check`, and skip it.

        Raises:
            UsageError: If a fact that the results need is wrong, or if nobody has stated it.
        """
        from ...preflight.label_check import LabelCheck, needs_class_order, resolve_facts
        from ...preflight.options import CheckOptions

        if "label_check" not in settings:
            return LabelCheck()
        dataset = {**settings["dataset"], "slice": None, "limit": None}
        options = CheckOptions.from_settings(settings)
        needs_labels = needs_class_order(options, work)
        setup = repr([self._key, dataset, needs_labels])
        if setup not in self._label_checks:
            result = resolve_facts(options, work.model, work.data, needs_labels=needs_labels)
            result.announce()
            self._label_checks[setup] = result
        return self._label_checks[setup]


def _check_external_files(work: Work) -> None:
    """Let the players, also those of a method, and the metrics match their files with images."""
    methods = getattr(work, "methods", None)
    owners = [work, *(methods.values() if isinstance(methods, Mapping) else ())]
    players = [getattr(owner, "players", None) for owner in owners]
    for component in (*players, *work.metrics.values()):
        if check := getattr(component, "check_external_files", None):
            check(work.data)
