"""Settings, class names and defaults of earlier releases, translated to today's.

`current` makes today's settings of theirs, wherever they come from: a command, a YAML file of one's
own, a program, or the metadata of stored rows. What is renamed from now on gets its line here, and
tests/compat/test_old_settings.py holds the names that were ever offered against the code. A run directory goes
on with the defaults with which it was begun.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from pipeline.compat.imports import resolve_class_path

Node = Mapping[str, Any]
"""Settings of a component, `_target_` left out."""


@dataclass(frozen=True, kw_only=True)
class Alias:
    """`now`: where the class is today; `settings`: today's settings, made of the earlier ones."""

    now: str
    settings: Callable[[Node], Node] = lambda node: node


GREEDY = {"_target_": "pipeline.searches.greedy.Greedy"}
TARGET = {"_target_": "pipeline.scores.target.Target", "read": "log_odds"}
SEARCHED_FOR = {
    "insertion": TARGET | {"visible": "picked", "sign": 1},
    "deletion": TARGET | {"visible": "others", "sign": -1},
}
"""Scores whose search was called by its objective."""


def _subset(node: Node) -> Node:
    """`stop=gain` has become a setting of its own, `objective` a property of the score."""
    settings = dict(node)
    if settings.get("stop") == "gain":
        settings |= {"stop": "full", "gain": True}
    if settings.get("objective") in SEARCHED_FOR:
        settings["score"] = SEARCHED_FOR[settings.pop("objective")]
    return settings


def _moxi(node: Node) -> Node:
    return _subset({"objective": "insertion", "search": GREEDY} | dict(node))


def _undesirable(node: Node) -> Node:
    score = TARGET | {"visible": "others", "sign": 1}
    then = {"score": score, "search": GREEDY, "gain": True, "stop": "flip"}
    return _subset(then | dict(node))


SUBSET = "pipeline.methods.subset.Subset"
CLASSES: Mapping[str, Alias] = {
    SUBSET: Alias(now=SUBSET, settings=_subset),
    "pipeline.methods.moxi.Moxi": Alias(now=SUBSET, settings=_moxi),
    "pipeline.methods.moxi.MoxiMinus": Alias(now="pipeline.methods.moxi_minus.MoxiMinus"),
    "pipeline.methods.undesirable_greedy.UndesirableGreedy": Alias(
        now=SUBSET, settings=_undesirable
    ),
    "pipeline.models.TimmModel": Alias(now="pipeline.models.timm.TimmModel"),
    "pipeline.setsum.model.SetSumModel": Alias(
        now="pipeline.reproductions.setsum.model.SetSumModel"
    ),
}
"""By the path that settings may still name."""

GONE = re.compile(r"methods\.\w+\.objective")
"""Options of a command whose settings no YAML file holds any more."""


def lasting(path: str) -> str:
    """What settings and rows call a module or class of ours, by whatever name it was imported."""
    return re.sub(r"^pixel_quorum\b", "pipeline", path)


def current(tree: Any) -> Any:
    """Settings in today's words, those of components at any depth."""
    if isinstance(tree, list | tuple):
        return [current(value) for value in tree]
    if not isinstance(tree, Mapping):
        return tree
    found = {key: current(value) for key, value in tree.items()}
    if not isinstance(found.get("_target_"), str):
        return found
    alias = CLASSES.get(lasting(found["_target_"]))
    if alias is None:
        return found | {"_target_": resolve_class_path(found["_target_"])}
    settings = {key: value for key, value in found.items() if key != "_target_"}
    return {"_target_": alias.now} | dict(alias.settings(settings))


MODEL = {"model": "efficientnet_lite0"}
CHOSEN: Mapping[str, Mapping[str, str]] = {
    "evaluate": MODEL
    | {
        "players": "patch14",
        "methods": "[moxi_insertion, moxi_deletion, moxi_minus, gradcam, random_0]",
    },
    "undesirable": MODEL,
    "recommend": MODEL,
}
"""What files of conf/ chose while commands were written down as `jobs.evaluate`."""


THEN = re.compile(r"methods\.(moxi_insertion|moxi_deletion|moxi_minus)\.")
"""Begins a setting of a method that was chosen only then."""


def begun_earlier(commands: str) -> bool:
    """Whether the first evaluation of a run directory was one of then, by its command.txt."""
    jobs = "|".join([*CHOSEN, "run"])
    first = re.search(rf"^\S+ (jobs\.|pixel-quorum )({jobs})\b", commands, re.MULTILINE)
    return first is not None and first[1] == "jobs."


def as_then(job: str, text: str) -> str:
    """The text of conf/<job>.yaml with what it chose then."""
    for group, choice in CHOSEN.get(job, {}).items():
        text = re.sub(rf"^(  - {group}:).*", rf"\1 {choice}", text, flags=re.MULTILINE)
    return text
