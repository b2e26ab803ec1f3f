"""Any method of gradients, on a backward pass that keeps the balance of a transformer's layers:
LibraGrad and AttnLRP (see `pipeline.models.balanced_gradients`)."""

from dataclasses import dataclass, field
from typing import Any, ClassVar

from pipeline.engine import ForwardCounter, ProgramWrapper, Request, map_requests
from pipeline.methods import HeatMap, HeatmapCoroutine
from pipeline.methods.input_x_gradient import InputXGradient
from pipeline.models import Model
from pipeline.models.balanced_gradients import BalanceRule, balance_gradients


@dataclass(frozen=True, kw_only=True)
class LibraGrad(HeatMap, place="libragrad"):
    """`method`: whose gradients these are; `rule`: `libragrad` or `attnlrp`."""

    component_id: ClassVar[str] = "pipeline.methods.libragrad.LibraGrad"

    method: HeatMap = field(default_factory=InputXGradient)  # any method of gradients
    rule: BalanceRule = "libragrad"  # libragrad | attnlrp

    version: ClassVar[int] = 2

    def most_forwards(self, n_players: int) -> int:
        return self.method.most_forwards(n_players)

    def of_model(self, model: Model) -> Any:
        own = getattr(self.method, "of_model", None)
        return {} if own is None else own(model)

    def heat(self, image_CHW: Any, target: int) -> HeatmapCoroutine:
        heat = self.method.heat(image_CHW, target)
        return (yield from map_requests(heat, self._balanced))

    def _balanced(self, one: Request) -> Request:
        return Request(_Balanced(one.program, self.rule), one.rows)


@dataclass(frozen=True)
class _Balanced(ProgramWrapper):
    """A program whose gradients keep balance."""

    rule: BalanceRule

    def launch(self, model: Model, pieces: list[Any], spent: ForwardCounter) -> Any:
        with balance_gradients(model.module, self.rule):
            return self.program.launch(model, pieces, spent)
