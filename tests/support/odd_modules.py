"""Small classifiers assembled at random from unusual parts, with reference probabilities."""

from collections.abc import Callable
from random import Random
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn import functional as F  # noqa: N812 - the usual abbreviation

SIDE, CLASSES = 16, 4
INPUT_STEPS = {
    "as it is": lambda x: x,
    "normalised inside": lambda x: (x - 0.4) / 0.3,
    "normalised in place": lambda x: x.sub_(0.4).div_(0.3),
}
FLATTEN_STEPS = {
    "flatten": lambda x: x.flatten(1),
    "view": lambda x: x.view(x.shape[0], -1),
    "one at a time": lambda x: x.reshape(1, -1),
}
NORMS = {
    "no norm": nn.Identity,
    "batch norm": lambda: nn.BatchNorm2d(8),
    "norm of the batch": lambda: nn.BatchNorm2d(8, track_running_stats=False),
}
SOFTMAX_OUTPUTS: dict[str, Callable[[Tensor], Any]] = {
    "logits": lambda z: z,
    "probabilities": lambda z: z.softmax(1),
    "clamped": lambda z: z.softmax(1).clamp(1e-6, 1 - 1e-6),
    "averaged": lambda z: (z.softmax(1) + z.softmax(1)) / 2,
    "by hand": lambda z: z.exp() / z.exp().sum(1, keepdim=True),
    "percent": lambda z: 100 * z.softmax(1),
    "logarithms": lambda z: z.log_softmax(1),
    "squeezed": lambda z: z.squeeze(),
    "scores beside an embedding": lambda z: {"embedding": F.normalize(z), "scores": z},
    "probabilities beside": lambda z: (z.softmax(1), z),
    "rounded": lambda z: z.softmax(1).round(decimals=1),
    "two tasks": lambda z: {"make": z, "colour": z.flip(1) * 2},
    "an embedding": F.normalize,
}
SIGMOID_OUTPUTS: dict[str, Callable[[Tensor], Tensor]] = {
    "a logit": lambda z: z,
    "a probability": lambda z: z.sigmoid(),
    "clamped": lambda z: z.sigmoid().clamp(1e-6, 1 - 1e-6),
    "averaged": lambda z: (z.sigmoid() + z.sigmoid()) / 2,
    "two digits": lambda z: z.sigmoid().round(decimals=2),
    "percent": lambda z: 100 * z.sigmoid(),
    "squeezed": lambda z: z.squeeze(1),
    "from -1 to 1": lambda z: 2 * z.sigmoid() - 1,
}
ERROR_PATTERNS = {
    "rounded": "rounded",
    "two tasks": "make.*colour.*unclear which",
    "an embedding": "features",
    "dropout": "each time",
    "from -1 to 1": "probabilities changed",
}
"""For each part that cannot be explained, a pattern that the error message must match."""


class OddClassifier(nn.Module):
    """A classifier whose parts are drawn from the tables above. Pass `output` to `explain`."""

    def __init__(self, rng: Random):
        super().__init__()
        self.output = rng.choice([None, None, "sigmoid"])
        output_steps = SOFTMAX_OUTPUTS if self.output is None else SIGMOID_OUTPUTS
        tables = (INPUT_STEPS, NORMS, FLATTEN_STEPS, output_steps)
        self.input_step, norm, self.flatten_step, self.output_step = (
            rng.choice([*table]) for table in tables
        )
        self.dropout = rng.random() < 0.1
        torch.manual_seed(rng.randrange(10**9))
        self.channels = rng.choice([1, 3, 3])
        self.conv, self.norm = nn.Conv2d(self.channels, 8, 4, 4), NORMS[norm]()
        self.head = nn.Linear(128, CLASSES if self.output is None else rng.choice([1, 3]))
        self.head.weight.data *= 6
        self.parts = [self.input_step, norm, self.flatten_step, self.output_step, self.output]
        self.parts += ["dropout"] if self.dropout else []

    def forward(self, x):
        x = self.norm(self.conv(INPUT_STEPS[self.input_step](x))).relu()
        x = F.dropout(x, 0.3, training=self.dropout)
        z = self.head(FLATTEN_STEPS[self.flatten_step](x))
        return (SOFTMAX_OUTPUTS if self.output is None else SIGMOID_OUTPUTS)[self.output_step](z)

    def probabilities(self, x_CHW: Tensor) -> Tensor:
        """Compute the probabilities (K,) that the output for one image stands for."""
        x = x_CHW[None].to(self.conv.weight)
        x = x if self.input_step == "as it is" else (x - 0.4) / 0.3
        z = self.head(self.norm(self.conv(x)).relu().flatten(1))[0]
        p = z.softmax(0) if self.output is None else z.sigmoid()
        return p.round(decimals=2) if self.output_step == "two digits" else p


FORMS = ("module", "module", "module", "double", "compiled", "exported", "quantised")


def convert_module(module: OddClassifier, form: str) -> tuple[nn.Module, OddClassifier]:
    """Return the module in one of `FORMS`, and the classifier that gives its reference values."""
    if form == "module":
        return module, module  # It is still in training mode.
    if form == "double":
        return module.double(), module
    if form == "compiled":
        return torch.compile(module, backend="eager"), module  # type: ignore[return-value]
    if form == "quantised":
        quantised = torch.ao.quantization.quantize_dynamic(module.eval(), {nn.Linear})
        return quantised, quantised
    is_unbatched = module.flatten_step == "one at a time"
    x_BCHW = torch.rand(1 if is_unbatched else 2, module.channels, SIDE, SIDE)
    sizes = None if is_unbatched else ({0: torch.export.Dim("batch", min=1, max=4096)},)
    return torch.export.export(module.eval(), (x_BCHW,), dynamic_shapes=sizes).module(), module
