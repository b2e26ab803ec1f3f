"""Toy games and models, and shortcuts that run methods and maskings through an engine."""

import torch

from pipeline.engine import Engine
from pipeline.game.session import ImageSession
from pipeline.masking import ImageCoalitions
from pipeline.methods.subset import Subset
from pipeline.players import View, build_prefix_coalitions
from pipeline.scores.target import Target
from pipeline.searches.greedy import Greedy


class Linear(torch.nn.Module):
    """Logits that are linear in the pixels: the gradient is known."""

    def __init__(self):
        super().__init__()
        generator = torch.Generator().manual_seed(0)
        self.weight_KP = torch.nn.Parameter(torch.randn(3, 3 * 12 * 12, generator=generator) / 20)

    def forward(self, x_BCHW):
        return x_BCHW.flatten(1) @ self.weight_KP.T


def heats(model, method, images, targets, **engine):
    """Maps of several images, through one engine."""
    found = {}

    def task(i):
        coroutine, reply = method.heat(images[i], targets[i]), None
        while True:
            try:
                request = coroutine.send(reply)
            except StopIteration as stop:
                found[i] = stop.value
                return
            reply = (yield request).answer

    engine = Engine(model, **engine)
    list(engine.run((task(i) for i in range(len(images))), in_flight=len(images)))
    return [found[i] for i in range(len(images))], engine


def sharpened(model):
    """Larger weights: attention of the initial ones is nearly uniform."""
    for parameter in model.module.parameters():
        if parameter.ndim > 1:
            torch.nn.init.normal_(
                parameter, std=0.1, generator=torch.Generator().manual_seed(parameter.numel())
            )
    return model


def moxi(objective: str, **stop) -> Subset:
    """MoXI's search for one objective, as its configuration files say it."""
    insertion = objective == "insertion"
    score = Target(visible="picked" if insertion else "others", sign=1 if insertion else -1)
    return Subset(score=score, search=Greedy(), **stop)


def coalitions(order: list[int], n_players: int, objective: str) -> torch.Tensor:
    """What is visible after each pick."""
    picked_CN = build_prefix_coalitions(order, n_players)
    return picked_CN if objective == "insertion" else ~picked_CN


def prepared(model, masking, image_CHW, regions_HW):
    """What a masking makes of one image."""
    session = ImageSession(model, View(image_CHW, model.preprocessing), regions_HW, "")
    list(Engine(model).run([session.prepare(masking)], in_flight=1))
    return session._prepared[masking]


def logits(model, masking, ready, coalitions_CN):
    """Logits (C, K) of coalitions of a prepared image."""
    with torch.inference_mode():
        return model.classify(masking.encode(model, [ImageCoalitions(ready, coalitions_CN)]))


def table_game(n_players: int, seed: int = 0):
    """Any game: an independent random value for each of the 2^n coalitions."""
    values = torch.randn(2**n_players, generator=torch.Generator().manual_seed(seed)).double()
    powers = 2 ** torch.arange(n_players)
    return lambda coalitions_CN: values[(coalitions_CN.long() * powers).sum(1)]
