"""Explain mistakes in a command line in one line, with the fix."""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from pipeline.components import nearest, suggestion
from pipeline.config.files import CONF, read_text
from pipeline.errors import UsageError
from pipeline.system.failures import one_line

_KINDS = {"Integer": "a whole number", "Float": "a number", "Boolean": "true or false"}
_OWN = {
    "model": "any model of timm's, torchvision's or the hub's is model=<name>",
    "dataset": "images of your own are dataset=<folder>/",
}
"""What people mean who give a group the name of something of theirs."""


def jobs_of(experiment: Path) -> list[str]:
    """The jobs that an experiment's file says it is for, `# jobs: evaluate, plan`; `run` does what
    `evaluate` does."""
    found = experiment.is_file() and re.search(r"^# jobs: (.+)$", read_text(experiment), re.M)
    names = [name.strip() for name in found[1].split(",")] if found else []
    return [*names, "run"] if "evaluate" in names else names


def explained(error: Exception, job: str, settings: Mapping[str, Any]) -> UsageError:
    """An error of Hydra's or OmegaConf's as a UsageError that names key and fix; `settings` are
    those that there are."""
    cause = error.__cause__ or error
    text = str(error)
    key = re.search(r"full_key: (\S+)", str(cause))
    if found := re.search(r"In '(.+?)': .*Key '\w+' not in", text, re.DOTALL):
        return UsageError(f"{found[1]}.yaml: {misspelt(key[1] if key else '', settings)}")
    if found := re.search(
        r"Could not override 'experiment/(\w+)@|Multiple values for (\w+)\.", text
    ):
        group = found[1] or found[2]
        return UsageError(f"{group}: defaults of an experiment say 'override /{group}: <name>'")
    if found := re.search(r"Could not override '(.+)'", text):
        return misspelt(found[1], settings)
    if found := re.search(r"Could not (?:find|load) '([^/=]+)/(.+)'", text):
        return _unknown_choice(found[1], found[2], text, job)
    if key and (found := re.search(r"Value (.+) of type .* converted to (\w+)", str(cause))):
        return UsageError(f"{key[1]}={found[1]}: give {_KINDS.get(found[2], found[2])}")
    if found := re.search(r"field '(.+)' is not Optional", str(cause)):
        return UsageError(f"{found[1]}=null: give a value")
    said = one_line(cause).split(" reference_type=")[0].split(" object_type=")[0]
    return UsageError(said.split(" See https://hydra.cc")[0])


def _unknown_choice(group: str, choice: str, text: str, job: str) -> UsageError:
    """Say what was meant, or what there is to choose from."""
    offered = re.search(r"Available options in .*?:\n((?:\t.+\n?)*)", text)
    known = offered[1].split() if offered else [p.stem for p in (CONF / group).glob("*.yaml")]
    if group == "experiment":
        known = [name for name in known if job in (jobs_of(CONF / group / f"{name}.yaml") or [job])]
    said = f"{group}/{choice} does not exist"
    close = nearest(choice, known, 0.8 if group in _OWN else 0.5)
    if family := [name for name in known if name.startswith(f"{choice}_")]:
        return UsageError(f"{said}: use one of {', '.join(sorted(family))}")
    if close:
        return UsageError(f"{said}: use {' or '.join(close)}")
    if (
        others := []
        if "/" in choice
        else [path.parent.name for path in CONF.glob(f"*/{choice}.yaml")]
    ):
        return UsageError(f"{said}: {choice} is of {others[0]}, write {others[0]}={choice}")
    return UsageError(f"{said}: choose {group} from {', '.join(sorted(known))}{own(group)}")


def own(name: str) -> str:
    """How something of one's own is given, as the end of a sentence about a setting."""
    said = _OWN.get(name.partition(".")[0])
    return f"; {said}" if said else ""


def misspelt(key: str, settings: Mapping[str, Any], plus: str = "") -> UsageError:
    """What may have been meant, of the settings around it; `plus`: how the key was given."""
    parent, node, names = "", settings, key.split(".")
    while len(names) > 1 and isinstance(inner := node.get(names[0]), Mapping):
        parent, node, names = f"{parent}{names[0]}.", inner, names[1:]
    known = [name for name in node if name != "_target_"]
    if parent == "methods." and (CONF / "methods" / f"{names[0]}.yaml").is_file():
        return UsageError(f"{parent}{names[0]} is not among methods=[{','.join(known)}]: add it")
    deeper = [name for name in _names(settings) if name.endswith(f".{names[-1]}")]
    if deeper and not nearest(names[0], known):
        return UsageError(f"{plus}{key}: no such setting; use {' or '.join(deeper[:3])}")
    return UsageError(f"{plus}{parent}{names[0]}: no such setting; {suggestion(names[0], known)}")


def _names(node: Mapping[str, Any], prefix: str = "") -> Iterator[str]:
    """Whole names of all settings."""
    for name, value in node.items():
        yield f"{prefix}{name}"
        if isinstance(value, Mapping):
            yield from _names(value, f"{prefix}{name}.")
