"""LibraGrad and AttnLRP, which change the backward pass of any gradient method."""

from dataclasses import dataclass, field
from typing import Any, ClassVar

from torch import Tensor

from ...core.components.limits import at_least, setting
from ...inference.engine import ForwardCounter, ProgramWrapper, Request, map_requests
from ...inference.masking import Masking
from ...models import Model
from ...models.gradients.balanced_gradients import BalanceRule, balance_gradients
from ...models.gradients.relevance import use_gamma_rule
from ...models.questions import QuestionNetwork
from ...models.rule_trials import check_conservation, trace_projections
from .base import MethodTraits, get_explained_output
from .heatmaps import HeatMap, HeatmapCoroutine
from .input_x_gradient import InputXGradient
from .rule_identity import describe_rules


@dataclass(frozen=True, kw_only=True)
class LibraGrad(HeatMap, place="libragrad"):
    """Runs a gradient method with a backward pass that balances a transformer's layers.

    The forward pass does not change. `pixel_quorum.models.gradients.balanced_gradients` describes
    the rules of LibraGrad and AttnLRP and cites their papers.
    """

    component_id: ClassVar[str] = "pipeline.methods.libragrad.LibraGrad"

    method: HeatMap = field(default_factory=InputXGradient)  # Any method that uses gradients.
    rule: BalanceRule = "libragrad"  # The rules of the backward pass: libragrad | attnlrp
    # The gamma of LRP's gamma rule in convolutions, such as the patch embedding. 0 turns it off.
    conv_gamma: float = setting(0.0, at_least(0), later=True)
    # The gamma in the linear layers outside the attention. 0 turns the rule off.
    linear_gamma: float = setting(0.0, at_least(0), later=True)

    version: ClassVar[int] = 2

    @property
    def explains(self) -> str:
        """The output that the inner method explains."""
        return get_explained_output(self.method)

    @property
    def other_maskings(self) -> tuple[Masking, ...]:
        """The maskings of the wrapped method."""
        return tuple(MethodTraits(self.method).other_maskings)

    def most_forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes, which is that of the wrapped method."""
        return self.method.most_forwards(n_players)

    def of_model(self, model: Model) -> Any:
        """Describe how the rules and `method` depend on the model, for the fingerprint."""
        describe = getattr(self.method, "of_model", None)
        rules = describe_rules(model, "libragrad", has_linear_gamma=bool(self.linear_gamma))
        return {**(describe(model) if describe else {}), **rules}

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Return the wrapped method's heatmap (H, W), computed with the backward pass of `rule`."""

        def balance(request: Request) -> Request:
            program = _BalancedProgram(
                request.program, self.rule, self.conv_gamma, self.linear_gamma
            )
            return Request(program, request.rows)

        return (yield from map_requests(self.method.heat(image_CHW, target), balance))


@dataclass(frozen=True)
class _BalancedProgram(ProgramWrapper):
    """Runs another engine program while the model's gradients follow `rule`."""

    rule: BalanceRule
    conv_gamma: float
    linear_gamma: float

    def launch(self, model: Model, pieces: list[Any], count_forwards: ForwardCounter) -> Any:
        """Launch the wrapped program with the modified backward pass."""
        check_conservation(model, "libragrad", self.rule)
        attention_weights = self._find_attention_weights(model, pieces) if self.linear_gamma else ()
        with (
            balance_gradients(model.module, self.rule),
            use_gamma_rule(attention_weights, self.conv_gamma, self.linear_gamma),
        ):
            return self.program.launch(model, pieces, count_forwards)

    def _find_attention_weights(self, model: Model, pieces: list[Any]) -> set[Tensor]:
        projections = trace_projections(model)
        if isinstance(model.module, QuestionNetwork) and not projections.used:
            with projections:  # Such a network runs only with the question of a request.
                self.program.launch(model, pieces, lambda *_: None)
        return projections.inside
