"""Answer the flags that are about Hydra itself, such as `--info` and tab completion.

Hydra 1.3 cannot build its parser on Python 3.14. The flags therefore call Hydra's object directly,
and the queries of tab completion, for which Hydra needs that parser, are answered here.
"""

import os
from argparse import ArgumentParser, Namespace
from collections.abc import Mapping, Sequence
from contextlib import suppress
from glob import escape, glob
from typing import Any

import hydra
from hydra.core.global_hydra import GlobalHydra
from omegaconf import OmegaConf

from ...core.system.error_messages import end_sentence, format_one_line
from ...errors import UsageError
from .arguments import FLAGS, INFO_TOPICS
from .composition import COMPOSITION_ERRORS, compose_config, list_presets, split_overrides
from .yaml_files import SEARCH_PATH_PREFIX, hydra_context

HYDRA_FLAGS = ("--hydra-help", "--version", "--info", "--shell-completion")


def answer_hydra_flag(
    flags: Mapping[str, str], overrides: Sequence[str], job: str, schema: type
) -> None:
    """Print what the first of `HYDRA_FLAGS` among some flags asks for."""
    flag = next(filter(flags.__contains__, HYDRA_FLAGS))
    config_name = flags.get("--config-name", job)
    words = [word for word in overrides if not word.startswith(SEARCH_PATH_PREFIX)]
    with hydra_context(overrides):
        instance = GlobalHydra.instance().hydra
        assert instance is not None
        try:
            match flag:
                case "--version":
                    print(f"Hydra {hydra.__version__}")
                case "--hydra-help":
                    instance.hydra_help(config_name, _describe_flags(), Namespace(overrides=[]))
                case "--shell-completion" if any(word.startswith("query=") for word in words):
                    _, *typed = os.environ.get("COMP_LINE", " ").split(" ")
                    print(*_complete_setting(config_name, schema, typed), sep="\n")
                case "--shell-completion":
                    instance.shell_completion(config_name, words)
                case _:
                    topic = flags[flag] or "all"
                    if topic not in INFO_TOPICS:
                        raise UsageError(f"--info {topic}: Use one of {', '.join(INFO_TOPICS)}.")
                    choices, assignments = split_overrides(words, schema)
                    shown = [*choices, *assignments] if topic in ("all", "config") else choices
                    instance.show_info(topic, config_name, shown)
        except UsageError:
            raise
        except COMPOSITION_ERRORS as error:
            advice = " --cfg job shows the settings of any command." if flag == "--info" else ""
            raise UsageError(f"{flag}: {end_sentence(format_one_line(error))}{advice}") from None


def _complete_setting(job: str, schema: type, typed: Sequence[str]) -> list[str]:
    """List the ways to continue the last word: keys, presets or paths."""
    *overrides, word = typed
    key, equals_sign, value = word.partition("=")
    if equals_sign:
        values = [*list_presets(key.lstrip("+")), *(glob(f"{escape(value)}*") if value else ())]
        return [f"{key}={name}" for name in values if name.startswith(value)]
    parent, dot, _ = key.rpartition(".")
    node = None
    with suppress(UsageError):  # The command explains a mistake when it is run.
        node = OmegaConf.select(compose_config(job, schema, overrides), parent)
    settings: Any = OmegaConf.to_container(node) if OmegaConf.is_dict(node) else {}
    keys = []
    for name, setting in settings.items():
        is_nested = isinstance(setting, dict) and bool(setting)
        endings = "." * is_nested + "=" * bool(not is_nested or list_presets(name))
        keys += [f"{parent}{dot}{name}{ending}" for ending in endings if name[0] != "_"]
    return sorted(key for key in keys if key.startswith(word))


def _describe_flags() -> ArgumentParser:
    """Return the parser from which Hydra's help lists the flags."""
    parser = ArgumentParser(add_help=False)
    for name, flag in FLAGS.items():
        parser.add_argument(*filter(None, [name, flag.short_name]), help=flag.description)
    parser.add_argument("overrides", help="Settings, as in key=value or key.inner=value.")
    return parser
