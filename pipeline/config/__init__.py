"""Turn a job into a command: typed settings from YAML files and `key=value`, one-line errors.

A usage error, Hydra's or ours, is one line on standard error and exit status 2; work that had to
stop is one line and exit status 1. <out>/config.yaml and <out>/command.txt say what made a run
directory.
"""

import atexit
import gc
import logging
import os
import re
import shlex
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import pairwise
from pathlib import Path
from typing import Any, NoReturn

import hydra
import yaml
from hydra.core.config_store import ConfigStore
from hydra.core.override_parser.types import Quote, QuotedString
from hydra.core.utils import configure_log
from omegaconf import DictConfig, OmegaConf

from pipeline.config import help, mistakes, named
from pipeline.config.composition import NAME, chosen, commands, compose, resolve
from pipeline.config.files import CONF
from pipeline.config.sweeps import parsed
from pipeline.config.typed import unfinished
from pipeline.errors import RunError, UsageError
from pipeline.sweep import Sweep
from pipeline.sweep.grid import combinations
from pipeline.system import files as system
from pipeline.system.failures import guard_output, one_line, redacted

__all__ = ["CONF", "Command", "entry_point", "record"]

OF_HYDRA = {"--hydra-help", "--version", "--info", "--shell-completion", "--experimental-rerun"}
"""Flags that tell of Hydra itself, which serves them."""
STORES = ("aiobotocore", "aiohttp", "azure.", "botocore", "gcsfs", "google.api_core", "google.auth")
"""Packages whose errors are a store's: it is not reached, or does not know who asks."""
COMMAND: list[str] = []
"""What is under way: the job and what was given."""
_WITH_VALUE = {
    "--cfg": "-c",
    "--package": "-p",
    "--config-dir": "-cd",
    "--config-name": "-cn",
    "--config-path": "-cp",
    "--info": "-i",
    "--experimental-rerun": "",
}
_ALONE = {
    "--help": "-h",
    "--help-all": "",
    "--multirun": "-m",
    "--resolve": "",
    "--run": "-r",
    "--hydra-help": "",
    "--version": "",
    "--shell-completion": "-sc",
}
"""Flags as Hydra has them, and --help-all, by their long names, which may be cut short."""


@dataclass(frozen=True)
class Command:
    """A function of plain settings as the command `pixel-quorum <name>`."""

    name: str
    schema: type
    job: Callable[[dict[str, Any]], None]
    translate: Callable[[list[str]], list[str]] = list
    """Makes flags and `key=value` of a command line that has more."""
    sweep: Callable[[Sweep], int] | None = None
    """Takes all cells of a sweep and returns an exit status; else the job is run for each."""
    places: str = ""
    """The setting that files and folders are for which stand alone."""

    def settings(self, overrides: Sequence[str], *, here: bool = True) -> dict[str, Any]:
        """What the job is given for these overrides, `here` or elsewhere. Raises UsageError."""
        settings = self._composed(split(overrides, self.name, self.places)[1], here=here)
        settings.pop("sweep", None)  # that is for whoever sweeps
        return settings

    def _composed(self, given: Sequence[str], *, here: bool = True) -> dict[str, Any]:
        config = compose(self.name, self.schema, given, earlier=None if here else False)
        return resolve(config, self.schema, here=here)

    def __call__(self) -> None:
        """Serve the command line."""
        if sys.getfilesystemencoding() == "ascii" and os.environ.get("PYTHONUTF8") != "1":
            # a locale without letters, in which no name of a file can be read
            os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONUTF8": "1"})
        guard_output()
        sys.path.append(os.getcwd())  # where a package of one's own may be, after all others
        # at its end Python would look through all of PyTorch once more for what nobody needs;
        # Triton wants that, or it tells users at length what it has leaked
        atexit.register(lambda: "triton._C.libtriton" in sys.modules or gc.freeze())
        try:
            flags, given = split(self.translate(sys.argv[1:]), self.name, self.places)
            swept = ["-m"] if "--multirun" in flags else []
            COMMAND[:] = ["pixel-quorum", self.name, *swept, *given]
            for folder in {"--config-dir", "--config-path"} & set(flags):
                given.append(f"hydra.searchpath=[{Path(flags[folder]).absolute()}]")
            if {"--help", "--help-all"} & set(flags):
                doc = sys.modules[self.job.__module__].__doc__ or ""
                whole = "--help-all" in flags
                print(help.text(self.name, doc, chosen(given, self.schema)[0], whole=whole))
            elif OF_HYDRA & set(flags):
                hydra.main(str(CONF), self.name, version_base="1.3")(lambda config: None)()
            else:
                name = flags.get("--config-name", self.name)
                config = compose(name, self.schema, [] if swept else given, earlier=None)
                if "--cfg" in flags:
                    print(_shown(config, flags), end="")
                    return
                configure_log(config.hydra.job_logging, config.hydra.verbose)
                if not (config.hydra.verbose or "hydra/job_logging=" in " ".join(given)):
                    # of other libraries only what matters
                    logging.getLogger().setLevel(logging.WARNING)
                    for ours in ("pipeline", "jobs", "pixel_quorum"):
                        logging.getLogger(ours).setLevel(logging.INFO)
                if swept:
                    sweep = parsed(given, self._composed)
                    system.settle()
                    sys.exit(self._swept(sweep))
                settings = resolve(config, self.schema)
                settings.pop("sweep", None)
                system.settle()  # with all settings read, in which ~ is the user's own
                self.job(settings)
        except (Exception, KeyboardInterrupt) as error:
            _exit(error)

    def _swept(self, found: Sweep) -> int:
        if self.sweep:
            if not found.axes:
                raise UsageError("-m: nothing is swept; give an option several values, key=a,b")
            return self.sweep(found)
        for options in combinations(found.axes):
            cell = found.compose(options)
            print(f"{cell.name}:", flush=True)
            if cell.error:
                raise cell.error
            self.job(dict(cell.settings))
        return 0


def _shown(config: DictConfig, flags: dict[str, str]) -> str:
    """Settings as --cfg prints them, with Hydra's own or a part of them."""
    every, place = flags["--cfg"], flags.get("--package", "_global_")
    if every != "all":
        names = [str(name) for name in config if (name == "hydra") == (every == "hydra")]
        config = OmegaConf.masked_copy(config, names)
    node: Any = config if place == "_global_" else OmegaConf.select(config, place)
    if node is None:
        raise UsageError(f"--package {place}: no such setting")
    if not OmegaConf.is_config(node):
        return f"{node}\n"
    head = "" if place == "_global_" else f"# @package {place}\n"
    return head + OmegaConf.to_yaml(node, resolve="--resolve" in flags)


def entry_point(
    name: str,
    schema: type,
    translate: Callable[[list[str]], list[str]] = list,
    sweep: Callable[[Sweep], int] | None = None,
    places: str = "",
) -> Callable[[Callable[[dict[str, Any]], None]], Command]:
    """Make a function of plain settings the command of conf/<name>.yaml, typed by `schema`; the
    rest as in `Command`."""
    ConfigStore.instance().store(name=f"{name}_schema", node=schema)
    # of jobs that others build on, whose files say `override schema: <name>`
    ConfigStore.instance().store(name, schema, group="schema", package="_global_")
    return lambda job: Command(name, schema, job, translate, sweep, places)


def _exit(error: BaseException) -> NoReturn:
    """What the user or the surroundings are to mend, as one line and an exit status."""
    of_store = type(error).__module__.startswith(STORES)
    if isinstance(error, UsageError | RunError):
        said, status = one_line(error), 2 if isinstance(error, UsageError) else 1
    elif isinstance(error, KeyboardInterrupt):
        said, status = "interrupted; what is done stays: run the same command again", 130
    elif of_store or getattr(error, "errno", None) in system.TROUBLE:
        said, status = f"{one_line(error)}; mend it and run the same command again", 1
    else:
        raise error
    print(f"error: {said}", file=sys.stderr)
    sys.exit(status)


def record(known: Sequence[Mapping[str, Any]], again: bool = False) -> None:
    """Write the resolved settings, a YAML document for each cell of a sweep, and, unless it is done
    `again`, append the command: when, which job, what was given."""
    from pipeline.storage import (
        Storage,  # only runs need it, and it takes longer than all of --help
    )

    run = Storage(known[0]["out"])
    content = yaml.safe_dump_all([redacted(settings) for settings in known], sort_keys=False)
    run.write(run.path("config.yaml"), content.encode())
    if again:
        return
    now = datetime.now(UTC).isoformat(timespec="seconds")
    line = f"{now} {shlex.join(redacted(COMMAND))}\n"
    text = commands(known[0]["out"]) + line
    run.write(run.path(NAME), text.encode(errors="surrogateescape"))


def split(given: Sequence[str], job: str, places: str) -> tuple[dict[str, str], list[str]]:
    """Flags by their long names with their values, and settings: a list that the shell split at its
    blanks in one piece again. `places`: the setting that files and folders are given for which
    stand alone.

    Raises UsageError for a word that is neither, with what to write instead, and for what Hydra
    would take without a word.
    """
    flags, found, rest, alone = dict[str, str](), list[str](), list(given), list[str]()
    while rest:
        word = rest.pop(0)
        lacking = found[-1:] and found[-1].endswith("=")  # out= runs/x
        path = os.path.exists(word) or re.match(r"(?!-|\+*hydra/)[^=]*[/*?]", word)
        if places and path and not lacking:
            alone.append(word if "/" in word else f"./{word}")
            continue
        if word.startswith("-"):
            _, equals, value = word.partition("=")
            long = _long(word, rest)
            waits = long in _WITH_VALUE and not equals and rest
            flags[long] = rest.pop(0) if waits else value
        elif word.startswith("~"):
            found.append(word)
        elif "=" not in word or word.startswith("="):
            said = _astray(word, found, rest, places)
            lost = places and "such as" not in said
            raise UsageError(said + ("; no file or folder here has this name" if lost else ""))
        else:
            while rest and "=" not in rest[0] and unfinished(word.partition("=")[2]):
                word = f"{word} {rest.pop(0)}"
            found.append(word)
    if alone:
        each = [QuotedString(text=word, quote=Quote.single).with_quotes() for word in alone]
        value = alone[0] if len(alone) == 1 else f"[{','.join(each)}]"
        found.insert(0, f"{places}={value}")
    for one, other in pairwise(found):
        if one.partition("=")[0] == other.partition("=")[0]:
            _check_twice(one, other)
    for one in found:
        if one.startswith("experiment="):
            _check_experiments(job, one.removeprefix("experiment=").strip("[]").split(","))
    return flags, found


def _check_twice(one: str, other: str) -> None:
    """Refuse a setting that is given for two files, of which Hydra would take the last."""
    (key, _, value), last = one.partition("="), other.partition("=")[2]
    suffix = re.search(r"\.[a-z]\w*$", value)
    if value != last and suffix and last.endswith(suffix[0]):
        raise UsageError(
            f"{key} is given as {value} and as {last}; if the shell expanded braces or a *, "
            f"quote them: '{key}=...{{0..9}}...'"
        )


def _check_experiments(job: str, names: Sequence[str]) -> None:
    """Refuse those of other jobs."""
    for name in names:
        jobs = mistakes.jobs_of(CONF / "experiment" / f"{name}.yaml")
        if jobs and job not in jobs:
            raise UsageError(
                f"experiment={name} is not for {job}: pixel-quorum {jobs[0]} experiment={name}"
            )


def _long(flag: str, rest: Sequence[str]) -> str:
    """A flag's long name. Raises UsageError where there is no such flag."""
    name, _, value = flag.partition("=")
    for long, short in (_WITH_VALUE | _ALONE).items():
        if name == short or (len(name) > 2 and long.startswith(name)):
            return long
    after = rest[0] if rest and "=" not in rest[0] and not rest[0].startswith("-") else "..."
    meant = f"{name.lstrip('-').replace('-', '_')}={value or after}"
    raise UsageError(f"{flag}: settings are given without dashes: {shlex.quote(meant)}")


def _astray(word: str, before: Sequence[str], rest: Sequence[str], places: str) -> str:
    """What to write for a word that stands alone."""
    after = [*rest[:1], ""][0]
    if after.startswith("="):  # out = x, out =x
        value = after[1:] or [*rest[1:2], "..."][0]
        return f"{word} {after}: write {shlex.quote(f'{word}={value}')}, without blanks"
    said = f"{word!r}: give key=value"
    if (CONF / "experiment" / f"{word}.yaml").is_file():
        return f"{said}, such as experiment={word}"
    last = before[-1] if before else ""
    if places and not last.endswith("=") and named.named("model", word):
        return f"{said}, such as model={word}"
    if "=" in last and not last.startswith("-"):
        whole = f"{last}{'' if last.endswith('=') else ' '}{word}"
        return f"{said}; if it belongs to {last}, write {shlex.quote(whole)}"
    return f"{said}, such as {shlex.quote(f'out={word}')}" if "/" in word else said
