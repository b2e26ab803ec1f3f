"""Answer the flags that are about Hydra itself, such as `--info` and tab completion.

`hydra.main` cannot build its parser on Python 3.14, so these flags call Hydra's object directly.
"""

from argparse import ArgumentParser, Namespace
from collections.abc import Mapping, Sequence

import hydra
from hydra.core.global_hydra import GlobalHydra

from ...core.system.error_messages import end_sentence, format_one_line
from ...errors import UsageError
from .arguments import FLAGS, INFO_TOPICS
from .composition import COMPOSITION_ERRORS, split_overrides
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


def _describe_flags() -> ArgumentParser:
    """Return the parser from which Hydra's help lists the flags."""
    parser = ArgumentParser(add_help=False)
    for name, flag in FLAGS.items():
        parser.add_argument(*filter(None, [name, flag.short_name]), help=flag.description)
    return parser
