"""Split a command line into flags, `key=value` overrides and paths, and catch common mistakes."""

import os
import re
import shlex
from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

from hydra.core.override_parser.types import Quote, QuotedString

from ...core.system.credentials import hide_pipe
from ...core.system.pipe_permission import PIPE_PREFIX
from ...errors import UsageError
from .error_messages import read_experiment_jobs
from .override_values import get_setting_kind, has_unclosed_bracket, parse_override_value
from .shorthands import PREDICTION_SUFFIXES, resolve_shorthand
from .yaml_files import CONF_DIR

ALLOW_PIPE_SETTING = "dataset.allow_pipe"
_SOURCE_SETTINGS = ("dataset", "dataset.shards")

INFO_TOPICS = ("all", "config", "defaults", "defaults-tree", "plugins", "searchpath")


class Flag(NamedTuple):
    """A word with dashes that a command accepts."""

    short_name: str
    description: str
    takes_value: bool = False


FLAGS = {
    "--cfg": Flag("-c", "Print the settings (job, hydra or all) instead of running.", True),
    "--package": Flag("-p", "With --cfg, print only this setting.", True),
    "--config-dir": Flag("-cd", "Add a folder of your own presets.", True),
    "--config-name": Flag("-cn", "Start from this settings file.", True),
    "--config-path": Flag("-cp", "The same as --config-dir.", True),
    "--info": Flag("-i", f"Print how Hydra composes the settings ({', '.join(INFO_TOPICS)})."),
    "--help": Flag("-h", "Explain the command."),
    "--help-all": Flag("", "Explain the command and all of its settings."),
    "--multirun": Flag("-m", "Run a sweep."),
    "--resolve": Flag("", "With --cfg, resolve the interpolations."),
    "--run": Flag("-r", "Run the command once, which is the default."),
    "--hydra-help": Flag("", "List these flags and Hydra's own groups."),
    "--version": Flag("", "Print Hydra's version."),
    "--shell-completion": Flag("-sc", "Print the script for tab completion, as in install=bash."),
}


def split_arguments(
    arguments: Sequence[str], job: str, positional_setting: str
) -> tuple[dict[str, str], list[str]]:
    """Separate the flags of a command line from its overrides.

    A list that the shell has split at its spaces is joined again. Flags are returned by their long
    names, with "" if they have no value. Paths without a key become the first override, of
    `positional_setting`, which is empty if the job takes no paths.
    """
    flags: dict[str, str] = {}
    overrides: list[str] = []
    paths: list[str] = []
    remaining = list(arguments)
    while remaining:
        word = remaining.pop(0)
        previous = overrides[-1] if overrides else ""
        if positional_setting and _looks_like_path(word) and not previous.endswith("="):
            paths.append(word if "/" in word or word.startswith(PIPE_PREFIX) else f"./{word}")
        elif word.startswith("-"):
            flag, value = _consume_flag(word, remaining)
            flags[flag] = value
        elif word.startswith("~"):  # This is Hydra's syntax for removing a setting.
            overrides.append(word)
        elif "=" not in word or word.startswith("="):
            raise UsageError(_explain_stray_word(word, previous, remaining, positional_setting))
        else:
            overrides.append(_consume_override(word, remaining))
    if paths:
        overrides.insert(0, f"{positional_setting}={_format_paths(paths)}")
    for first, second in pairwise(overrides):
        _check_shell_expansion(first, second)
    for override in overrides:
        if override.startswith("experiment="):
            _check_experiments(job, override.removeprefix("experiment=").strip("[]").split(","))
    return flags, overrides


def _looks_like_path(word: str) -> bool:
    """Return whether a word is a pipe, exists, or has a slash or a pattern before any `=`."""
    if word.startswith(PIPE_PREFIX):
        return True
    return os.path.exists(word) or re.match(r"(?!-|\+*hydra/)[^=]*([/*?{]|::)", word) is not None


def _format_paths(paths: Sequence[str]) -> str:
    """Return a single path as it is, and several paths as a quoted list in Hydra's syntax."""
    if len(paths) == 1:
        return paths[0]
    quoted = [QuotedString(text=path, quote=Quote.single).with_quotes() for path in paths]
    return f"[{','.join(quoted)}]"


def _consume_flag(word: str, remaining: list[str]) -> tuple[str, str]:
    """Return a flag's long name and its value, which may be popped from the remaining words."""
    _, equals_sign, value = word.partition("=")
    flag = _find_long_flag(word, remaining)
    if not equals_sign and remaining:
        is_topic = flag == "--info" and re.fullmatch(r"\w[\w-]*", remaining[0])
        value = remaining.pop(0) if FLAGS[flag].takes_value or is_topic else ""
    return flag, value


def _consume_override(word: str, remaining: list[str]) -> str:
    """Return an override, popping the remaining words that belong to its open list or mapping."""
    while remaining and "=" not in remaining[0] and has_unclosed_bracket(word.partition("=")[2]):
        word = f"{word} {remaining.pop(0)}"
    return word


def _find_long_flag(word: str, remaining: Sequence[str]) -> str:
    """Return the long name of a short or abbreviated flag, or raise UsageError if there is none."""
    name, _, value = word.partition("=")
    for long_name, flag in FLAGS.items():
        if name == flag.short_name or (len(name) > 2 and long_name.startswith(name)):
            return long_name
    if name == "--experimental-rerun":
        raise UsageError(f"{name} cannot work here. Repeat the command in <out>/command.txt.")
    next_is_value = remaining and "=" not in remaining[0] and not remaining[0].startswith("-")
    value = value or (remaining[0] if next_is_value else "...")
    override = f"{name.lstrip('-').replace('-', '_')}={value}"
    raise UsageError(f"{word}: Settings are written without dashes. Write {shlex.quote(override)}.")


def _check_shell_expansion(first: str, second: str) -> None:
    """Raise UsageError if two overrides give one setting different files of the same type.

    They usually come from braces or a wildcard that the shell expanded, and Hydra would silently
    keep only the last file.
    """
    key, _, first_value = first.partition("=")
    second_key, _, second_value = second.partition("=")
    if key != second_key or first_value == second_value:
        return
    extension = re.search(r"\.[a-z]\w*$", first_value)
    if extension and second_value.endswith(extension[0]):
        raise UsageError(
            f"{key} is given as {first_value} and as {second_value}. If the shell expanded braces "
            f"or a *, quote them: '{key}=...{{0..9}}...'."
        )


def _check_experiments(job: str, names: Sequence[str]) -> None:
    """Raise UsageError for an experiment preset that was written for another job."""
    for name in names:
        jobs = read_experiment_jobs(CONF_DIR / "experiment" / f"{name}.yaml")
        if jobs and job not in jobs:
            raise UsageError(
                f"experiment={name} is not for {job}. Run `pixel-quorum {jobs[0]} "
                f"experiment={name}` instead."
            )


def _explain_stray_word(
    word: str, previous: str, remaining: Sequence[str], positional_setting: str
) -> str:
    """Return the error message for a word without a key, with a guess at what the user meant."""
    if remaining and remaining[0].startswith("="):  # The user wrote `out = x` or `out =x`.
        value = remaining[0][1:] or (remaining[1] if len(remaining) > 1 else "...")
        override = shlex.quote(f"{word}={value}")
        return f"{word} {remaining[0]}: Write {override}, without spaces around the equals sign."
    problem = f"{word!r}: Write settings as key=value"
    if (CONF_DIR / "experiment" / f"{word}.yaml").is_file():
        return f"{problem}, such as experiment={word}."
    path_hint = " No file or directory has this name." if positional_setting else ""
    if positional_setting and not previous.endswith("=") and resolve_shorthand("model", word):
        is_table = word.lower().endswith(PREDICTION_SUFFIXES)  # A table may be the data as well.
        return f"{problem}, such as model={word}.{path_hint if is_table else ''}"
    if "=" in previous and not previous.startswith("-"):
        joined = previous + word if previous.endswith("=") else f"{previous} {word}"
        return f"{problem}. If it belongs to {previous}, write {shlex.quote(joined)}.{path_hint}"
    if "/" in word:
        return f"{problem}, such as {shlex.quote(f'out={word}')}."
    return f"{problem}.{path_hint}"


def find_typed_pipes(overrides: Sequence[str]) -> list[str]:
    """List the commands that a command line gives as its data.

    Only the typed words are searched, so a command in a YAML file is never among the results.
    """
    pairs = (override.partition("=") for override in overrides)
    texts = {key.lstrip("+"): text for key, _, text in pairs}
    pipes: list[str] = []
    for name in _SOURCE_SETTINGS:
        if PIPE_PREFIX in texts.get(name, ""):
            value = parse_override_value(texts[name], get_setting_kind(str | list[str]), name)
            sources = map(str, value if isinstance(value, list) else [value])
            pipes += [source for source in sources if source.startswith(PIPE_PREFIX)]
    if pipes and texts.get(ALLOW_PIPE_SETTING, "").strip().lower() != "true":
        raise UsageError(
            f"dataset.shards: {hide_pipe(pipes[0])} is a command, and a command is run only on "
            f"request. Add {ALLOW_PIPE_SETTING}=true to the command line."
        )
    return pipes
