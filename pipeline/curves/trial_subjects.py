"""The user's methods, metrics and network, as the subjects of trials."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any

import torch
from torch import Tensor
from torch.nn.functional import adaptive_avg_pool2d, pad

from ..attribution.methods import Attribution, HeatMap, Method
from ..attribution.methods.base import count_usual_forwards
from ..attribution.methods.captum import Captum
from ..attribution.methods.function import FunctionMethod
from ..attribution.methods.target_use import ADVICE, TOP_VALUE_PROBLEM, TargetUse
from ..attribution.metrics import Metric, compute_player_importance
from ..attribution.metrics.function import FunctionMetric
from ..attribution.metrics.mosaic import Mosaic
from ..attribution.metrics.sanity import Sanity, shuffle_model_weights
from ..core.components import (
    build_component,
    compute_fingerprint,
    describe_component,
)
from ..core.components.fingerprints import get_class_path
from ..core.components.options import Settings
from ..core.components.plugin_errors import is_plugin
from ..core.components.user_code import UserFunction
from ..core.components.user_code.functions import is_stored_reference
from ..core.components.user_code.versions import find_code_versions, hash_source
from ..core.storage.provenance import StoredSettings
from ..core.storage.trials import Trial
from ..core.system.error_messages import translate_errors
from ..errors import UsageError
from ..inference.engine import Engine
from ..inference.game import Game
from ..inference.game.session import EngineCoroutine, ImageSession
from ..inference.masking import Masking
from ..inference.masking.zero import Zero
from ..inference.players import View
from ..models import Model
from ..models.functions import Score, import_plugin_callable
from ..models.library_patches import list_library_patches
from ..models.logits_adapter import restore_softmax
from ..models.questions import QuestionNetwork
from ..models.tasks.segmenters import Segmenter
from ..preflight.orientation import find_correction
from ..studies.base.work import build_methods
from ..studies.base.work.fingerprints import get_architecture_name, select_model_identity
from ..studies.base.work.reference import TOLERANCES, compute_outputs
from ..studies.base.work.trials import Subject, TrialImage, sketch_values
from .dry_run import run_for_setting
from .evaluation import Evaluation

OWN_NETWORKS = (
    "pixel_quorum.models.own_network.OwnNetwork",
    "pixel_quorum.models.functions.FunctionModel",
)
MAX_PLUGIN_FORWARDS = 256
"""A plugin that needs more passes for an image, such as a search, is judged only by its source."""
TRIAL_MAP_SIDE = 32
"""A segmenter's maps are pooled to this size, because many large maps would fill the memory."""
OWN_NETWORK_PROBLEM = "It ignores its argument `model`, and runs a network of its own"


def iter_subjects(
    evaluation: Evaluation,
    model: Model,
    methods: Mapping[str, Method],
    metrics: Mapping[str, Metric],
) -> Iterator[Subject]:
    """Yield the user's code among some components. The network comes last, after any patch."""
    architecture = get_architecture_name(model, evaluation.model)
    network = [model.weights_hash, architecture, select_model_identity(evaluation.model)]
    network += [model.preprocessing, evaluation.engine.precision]

    def describe(component: object, node: Settings, *others: object) -> dict[str, Any]:
        code = find_code_versions(node, evaluation.plugins).values()
        is_declared = getattr(component, "code_version", None) is not None
        identity = [describe_component(component), [x.version for x in code], is_declared, *others]
        return {
            "key": compute_fingerprint([network, identity]),
            "model": model,
            "has_declared_version": is_declared,
            "must_succeed": isinstance(component, FunctionMethod | FunctionMetric),
            "is_from_caller": is_stored_reference(str(node.get("function"))),
        }

    for name, method in methods.items():
        if _is_users(method):
            masking = Zero()
            if not isinstance(method, FunctionMethod):
                masking = build_component(evaluation.masking or {}, "masking", evaluation.plugins)
            yield MethodSubject(
                setting=f"methods.{name}",
                method=method,
                masking=masking,
                faces_sanity=any(isinstance(metric, Sanity) for metric in metrics.values()),
                faces_other_classes=evaluation.target != "prediction"
                or any(isinstance(x, Mosaic | Sanity) for x in metrics.values()),
                **describe(method, evaluation.methods[name], describe_component(masking)),
            )
    for name, metric in metrics.items():
        if isinstance(metric, FunctionMetric):
            identity = describe(metric, evaluation.metrics[name])
            yield MetricSubject(setting=f"metrics.{name}", metric=metric, **identity)
    if evaluation.model.get("_target_") in OWN_NETWORKS:
        subject_class = AnswerSubject if evaluation.answer else NetworkSubject
        path = str(evaluation.model.get("function") or evaluation.model["name"])
        origin = import_plugin_callable("model", path, evaluation.plugins)
        key = compute_fingerprint(network)
        yield subject_class(setting="model", key=key, model=model, origin=origin)
        if not (isinstance(model.module, Score) or list_library_patches(model.unmerged_module)):
            key = compute_fingerprint([network, "gradient"])
            yield GradientSubject(setting="model", key=key, model=model)


def build_subjects(settings: Settings, model: Model) -> Iterator[Subject]:
    """Yield the subjects of a whole run, without opening its data set."""
    evaluation = Evaluation.read(settings)
    return iter_subjects(evaluation, model, build_methods(settings), evaluation.build_metrics())


def list_gradient_baselines(methods: Mapping[str, Method]) -> list[str]:
    """Name the built-in methods that compute a heatmap from the network."""
    return [
        name
        for name, method in methods.items()
        if not _is_users(method) and isinstance(method, HeatMap | Captum) and method.forwards
    ]


@dataclass(frozen=True, kw_only=True)
class MethodSubject(Subject):
    """A function or a plugin. `faces_sanity` says that it must also explain shuffled weights."""

    role = "method"
    method: Method
    masking: Masking
    faces_sanity: bool
    faces_other_classes: bool = False  # Whether a target may differ from the prediction.

    @property
    def needs_trial(self) -> bool:
        """Even a declared version must show that the shuffled weights of sanity reach it."""
        return self.faces_sanity or not self.has_declared_version

    def compute(self, image: TrialImage) -> Tensor:
        """Return the heatmap, or else the importance of the players."""
        n_players = int(image.regions_HW.max()) + 1
        if count_usual_forwards(self.method, n_players) > MAX_PLUGIN_FORWARDS:
            raise UsageError(f"{self.setting}: A trial would take too long.")

        attribution = self._explain(image)
        heat_HW = attribution.full_heat_HW
        values = compute_player_importance(attribution, n_players) if heat_HW is None else heat_HW
        # One more value sets a coarse heatmap apart from its trials in which cells were blocks.
        # Two more set a function apart from its trials in which it explained class 1 for class 0.
        is_signed = isinstance(self.method, FunctionMethod) and self.method.gets_signed_logit
        return pad(sketch_values(values), (0, attribution.is_enlarged + 2 * is_signed))

    def ignores_model(self, image: TrialImage, trial: Trial) -> bool:
        """Check whether a function with its own network gives the same for shuffled weights."""
        if self._observations:
            with suppress(UsageError):
                method = copy(self.method)  # It must not add observations of another model.
                vars(method)["observations"] = set()
                shuffled = replace(self, method=method, model=shuffle_model_weights(self.model, 0))
                values = shuffled.run(image, trial.threads)
                return self.agrees(values, trial) or not trial.is_repeatable
        return False

    def check_results(self, image: TrialImage, trial: Trial) -> Trial:
        """Refuse a method that cannot explain the run's targets, or whose heatmaps are turned."""
        if isinstance(self.model.module, QuestionNetwork):
            return trial
        uses = self._measure_target_uses(image)
        if "top value" in uses and self.faces_other_classes:
            raise UsageError(
                f"{self.setting}: It {TOP_VALUE_PROBLEM}, but this run needs other classes too. "
                f"{ADVICE}"
            )
        if "fixed class" in uses:
            self._explain(image)  # It is refused unless that class is the target.
        if correction := self._find_correction(image):
            raise UsageError(
                f"{self.setting}: Its heatmaps are transposed, flipped or rotated, because they "
                "follow a moving image at a mirrored place. Their axes must be the rows from the "
                f"top, and then the columns from the left. Return heatmaps.{correction}."
            )
        if uses & {"top class", "top value"}:  # Earlier releases let it explain the prediction.
            trial = replace(
                trial, revision=compute_fingerprint([image.name, trial.values, "target"])
            )
        return replace(trial, is_checked=not uses & {"top value", "fixed class"})

    def check_trial(self, trial: Trial, stored: Sequence[StoredSettings]) -> None:
        """Refuse a function whose own network cannot stand for every model that it faces."""
        if not trial.ignores_model:
            return
        if self.faces_sanity:
            consequence = "so the shuffled weights of sanity cannot reach it"
        elif "other classifier" in self._observations:
            consequence = f"which has other weights than {self.model.name}"
        elif "same weights" not in self._observations and any(map(self._has_other_model, stored)):
            consequence = "and it already has rows for another model in this directory"
        else:
            return
        raise UsageError(
            f"{self.setting}: {OWN_NETWORK_PROBLEM}, {consequence}. Build the explainer from "
            "`model` inside the function."
        )

    def _explain(self, image: TrialImage) -> Attribution:
        def explain() -> EngineCoroutine[Attribution]:
            session, game = yield from _open_game(self.model, image, self.masking)
            explanation, _ = yield from session.play(self.method.explain(game), self.masking)
            return explanation[self.method.objectives[0]]

        return _run(self, explain())

    def _measure_target_uses(self, image: TrialImage) -> set[TargetUse | None]:
        """Ask a function for the second most probable class, which shows what it explains."""
        if not isinstance(self.method, FunctionMethod) or self.model.output == "scalar":
            return set()
        with torch.no_grad():
            logits_1K = self.model.logits(
                image.image_CHW[None].to(self.model.device, self.model.dtype)
            )
        with suppress(UsageError):
            self._explain(replace(image, target=int(logits_1K[0].topk(2).indices[1])))
        return self.method.target_uses

    def _find_correction(self, image: TrialImage) -> str | None:
        def compute_heatmap(image_CHW: Tensor, target: int) -> Tensor:
            attribution = self._explain(replace(image, image_CHW=image_CHW, target=target))
            if attribution.full_heat_HW is None:
                raise UsageError(f"{self.setting}: It has no heatmap.")
            return attribution.full_heat_HW

        with suppress(UsageError):  # A function need not accept images that the run lacks.
            return find_correction(compute_heatmap, self.model, image.image_CHW)
        return None

    def _has_other_model(self, stored: StoredSettings) -> bool:
        """Check whether some rows are those of this function for other weights."""
        return stored.weights_hash != self.model.weights_hash and any(
            build_component(node).identity == getattr(self.method, "identity", None)
            for node in stored.methods.values()
            if node.get("_target_") == get_class_path(FunctionMethod)
        )

    @property
    def _observations(self) -> set[str]:
        return self.method.observations if isinstance(self.method, FunctionMethod) else set()


@dataclass(frozen=True, kw_only=True)
class MetricSubject(Subject):
    """A metric's function, which scores a fixed spot that follows the image's brightness."""

    role = "metric"
    metric: FunctionMetric

    def compute(self, image: TrialImage) -> Tensor:
        """Return the metric's value."""
        profiles = (
            torch.linspace(-1.3, 1.7, side).square().neg().exp() for side in image.regions_HW.shape
        )
        heatmap_HW = torch.outer(*profiles) * image.image_CHW.mean(0).sigmoid()

        def score() -> EngineCoroutine[float]:
            session, game = yield from _open_game(self.model, image, Zero())
            call = self.metric.call(heatmap_HW, game, image.annotations)
            value, _ = yield from session.play(call, Zero())
            return value

        return sketch_values(torch.tensor(_run(self, score())))


@dataclass(frozen=True, kw_only=True)
class NetworkSubject(Subject):
    """The forward pass of a network, and the user's function or class that builds it."""

    role = "network"
    origin: Callable[..., Any]

    @cached_property
    def source(self) -> str:
        """The hash of the user's code behind `origin` and behind the network's layers."""
        layers = self.model.unmerged_module.modules()
        return hash_source(self.origin, *dict.fromkeys(map(type, layers)))

    def compute(self, image: TrialImage) -> Tensor:
        """Return the logits of the image, and of a copy with every second player hidden."""
        with translate_errors(f"{self.setting}: Its trial failed"), torch.inference_mode():
            return sketch_values(_get_whole_pass(self.model)(self._build_pair(image)))

    def _build_pair(self, image: TrialImage) -> Tensor:
        pair_BCHW = torch.stack([image.image_CHW, image.image_CHW * (image.regions_HW % 2)])
        return pair_BCHW.to(self.model.device, self.model.dtype)


@dataclass(frozen=True, kw_only=True)
class AnswerSubject(NetworkSubject):
    """The forward pass of a function, a segmenter or another network that is not a classifier.

    It asks no question, so that all settings of `answer` and `target` share one trial.
    """

    def compute(self, image: TrialImage) -> Tensor:
        """Return a segmenter's maps, a function's log-odds, or else the network's stand-ins."""
        network, pair_BCHW = self.model.module, self._build_pair(image)
        with translate_errors(f"{self.setting}: Its trial failed"), torch.inference_mode():
            if isinstance(network, Segmenter):
                logits_BKhw = network.compute_logit_maps(pair_BCHW).float()
                return sketch_values(adaptive_avg_pool2d(logits_BKhw, TRIAL_MAP_SIDE))
            try:
                log_odds = network(pair_BCHW).diff()[:, 0].tolist()
            except Exception:  # A function need not accept a masking that the run does not use.
                log_odds = network(pair_BCHW[:1]).diff()[:, 0].tolist()
        return torch.tensor([*log_odds, 1.0])  # Log-odds near 0 would have a huge relative error.


@dataclass(frozen=True, kw_only=True)
class GradientSubject(Subject):
    """The backward pass of such a network."""

    role = "network"
    tolerance = TOLERANCES[23][1]

    def compute(self, image: TrialImage) -> Tensor:
        """Return the gradient of the input, which is 0 if the network passes none back."""
        image_1CHW = image.image_CHW[None].to(self.model.device, self.model.dtype)
        gradients = compute_outputs(_get_whole_pass(self.model), image_1CHW).gradients_BCHW
        return sketch_values(torch.zeros(1) if gradients is None else gradients)


def _get_whole_pass(model: Model) -> Callable[[Tensor], Tensor]:
    """Return the function from images to logits, or to log-probabilities after a final softmax."""
    return restore_softmax(model.module) if model.skips_softmax else model.logits


def _is_users(method: Method) -> bool:
    return isinstance(method, UserFunction) or is_plugin(method)


def _open_game(
    model: Model, image: TrialImage, masking: Masking
) -> EngineCoroutine[tuple[ImageSession, Game]]:
    view = View(image.image_CHW, model.preprocessing)
    session = ImageSession(model, view, image.regions_HW, image.key)
    yield from session.evaluate_full_image(masking, image.target)
    return session, (yield from session.open_game(masking))


def _run[Result](subject: Subject, coroutine: EngineCoroutine[Result]) -> Result:
    return run_for_setting(subject.setting, Engine(subject.model, counts_flops=False), coroutine)
