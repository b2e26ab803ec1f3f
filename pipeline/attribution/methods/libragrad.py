"""LibraGrad and AttnLRP, which change the backward pass of any gradient method."""

from dataclasses import dataclass, field
from typing import Any, ClassVar

from torch import Tensor, nn

from ...inference.engine import ForwardCounter, ProgramWrapper, Request, map_requests
from ...inference.masking import Masking
from ...models import Model
from ...models.gradients.balanced_gradients import BalanceRule, balance_gradients
from .heatmaps import HeatMap, HeatmapCoroutine
from .input_x_gradient import InputXGradient


@dataclass(frozen=True, kw_only=True)
class LibraGrad(HeatMap, place="libragrad"):
    """Runs a gradient method with a backward pass that balances a transformer's layers.

    The forward pass does not change. `pipeline.models.gradients.balanced_gradients` describes the
    rules of LibraGrad and AttnLRP and cites their papers.
    """

    component_id: ClassVar[str] = "pipeline.methods.libragrad.LibraGrad"

    method: HeatMap = field(default_factory=InputXGradient)  # Any method that uses gradients.
    rule: BalanceRule = "libragrad"  # The rules of the backward pass: libragrad | attnlrp

    version: ClassVar[int] = 2

    @property
    def other_maskings(self) -> tuple[Masking, ...]:
        """The maskings of the wrapped method."""
        return getattr(self.method, "other_maskings", ())

    def most_forwards(self, n_players: int) -> int:
        """Return the largest number of forward passes, which is that of the wrapped method."""
        return self.method.most_forwards(n_players)

    def of_model(self, model: Model) -> Any:
        """Describe how the wrapped method depends on the model, for the fingerprint."""
        describe = getattr(self.method, "of_model", None)
        return {} if describe is None else describe(model)

    def heat(self, image_CHW: Tensor, target: int) -> HeatmapCoroutine:
        """Return the wrapped method's heatmap (H, W), computed with the backward pass of `rule`."""
        coroutine = self.method.heat(image_CHW, target)
        return (yield from map_requests(coroutine, self._balance_request))

    def _balance_request(self, request: Request) -> Request:
        """Return the same request with a program that uses balanced gradients."""
        return Request(_BalancedProgram(request.program, self.rule), request.rows)


@dataclass(frozen=True)
class _BalancedProgram(ProgramWrapper):
    """Runs another engine program while the model's gradients follow `rule`."""

    rule: BalanceRule

    def launch(self, model: Model, pieces: list[Any], count_forwards: ForwardCounter) -> Any:
        """Launch the wrapped program with the modified backward pass."""
        networks = nn.ModuleList([model.module, model.unmerged_module])  # It may run either.
        with balance_gradients(networks, self.rule):
            return self.program.launch(model, pieces, count_forwards)
