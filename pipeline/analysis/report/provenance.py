"""Collect how a run's rows were produced: commands, settings, versions, weights and shards."""

import json
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby
from pathlib import PurePosixPath
from typing import Any

from ...core.components.run_settings import select_row_settings
from ...core.components.user_code.snapshot_files import CODE_FOLDER
from ...core.storage import RunDir, RunView, Storage
from ...core.storage.provenance import StoredSettings, keep_distinct_settings
from ...core.system.credentials import redact_secrets
from ...core.system.share_links import note_links
from ...migrations.records import upgrade_logged_command

FILE_TITLES = {
    "dataset.txt": "How the data was read",
    "shards.json": "Shards",
    "shards-audit.json": "Shards of the audit",
    "shards-masks.json": "Shards of the masks",
}
"""The only files of a run directory that the report may show, and their titles.

`config.yaml` is not among them, because it also names the user's cluster and accounts.
"""
COMMAND_LOG = "command.txt"
MAX_FILE_CHARACTERS = 20_000
Words = list[str]


def collect_provenance(
    directory: Storage, runs: Sequence[RunDir], arguments: Sequence[str] = ()
) -> dict[str, Any]:
    """Collect the content of the report's provenance view. `arguments` are those of `aggregate`.

    Returns:
        A dictionary with the "commands" that reproduce the report, the "stored_inputs" that they
        read, the "files" to show as (name, title, text), and the distinct "configurations" of the
        result files. A configuration has a "name", "facts" as (name, value) pairs, and its "config"
        as JSON.
    """
    stored_settings = keep_distinct_settings(
        stored for run in runs for stored in run.read_stored_settings()
    )
    files = [(name, title, _read_text(directory, name)) for name, title in FILE_TITLES.items()]
    commands = list_commands(
        _read_text(directory, COMMAND_LOG, limit=None),
        directory.out,
        arguments,
        is_last_only=any(isinstance(run, RunView) and run.is_restricted for run in runs),
    )
    note_links("\n".join([*commands, *(text for _, _, text in files)]))
    return {
        "commands": commands,
        "stored_inputs": list_stored_inputs(commands, directory.out),
        "files": [
            (name, title, "\n".join(redact_secrets(text.splitlines())))
            for name, title, text in files
            if text
        ],
        "configurations": [
            _describe_configuration(stored) | {"name": name}
            for stored, name in zip(
                stored_settings, _name_configurations(stored_settings), strict=True
            )
        ],
    }


def _name_configurations(configurations: Sequence[StoredSettings]) -> list[str]:
    """Name each configuration by the first settings that tell it from others, or else a number."""
    settings = [
        dict(_iter_settings(redact_secrets(select_row_settings(stored.command_settings))))
        for stored in configurations
    ]
    names: list[tuple[str, ...]] = [() for _ in settings]
    keys = dict.fromkeys(key for own in settings for key in own)
    for key in sorted(keys, key=lambda key: (key.startswith("curve_masking"), key.count("."))):
        values = [(f"{key}={own[key]}",) if key in own else () for own in settings]
        longer = [name + value for name, value in zip(names, values, strict=True)]
        if len(set(longer)) > len(set(names)):
            names = longer
    return [
        ", ".join([*name, *[f"part {number}"] * (names.count(name) > 1)])
        for number, name in enumerate(names, start=1)
    ]


def _iter_settings(node: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, object]]:
    """Yield each setting by its dotted name. A component stands for its class, or its entries."""
    for name, value in node.items():
        if name in ("methods", "metrics") and not prefix and isinstance(value, Mapping):
            yield name, f"[{','.join(value)}]"
        if name == "_target_":
            yield prefix.removesuffix("."), str(value).rpartition(".")[2]
        elif isinstance(value, Mapping):
            yield from _iter_settings(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}", value


def _describe_configuration(stored: StoredSettings) -> dict[str, Any]:
    """Return the main facts of a result file, and the settings on which its rows depend."""
    versions, fingerprints = stored.versions, stored.fingerprints
    facts = {
        "model": stored.model.get("name"),
        "weights": stored.weights_hash,
        "dataset": stored.dataset.get("name"),
        "schema version": stored.schema_version,
        "versions": ", ".join(f"{package} {version}" for package, version in versions.items()),
        "fingerprints": ", ".join(f"{method} {value}" for method, value in fingerprints.items()),
    }
    return {
        "facts": [(name, str(value)) for name, value in facts.items() if value],
        "config": json.dumps(
            redact_secrets(select_row_settings(stored.command_settings)), indent=2
        ),
    }


def _read_text(directory: Storage, name: str, limit: int | None = MAX_FILE_CHARACTERS) -> str:
    """Return the text of a file, truncated after `limit`, or "" if the file does not exist."""
    try:
        text = directory.fs.cat_file(directory.path(name)).decode(errors="replace")  # pyright: ignore[reportAttributeAccessIssue]
    except FileNotFoundError, NotADirectoryError:
        return ""
    return text if limit is None or len(text) <= limit else f"{text[:limit]}\n..."


def list_commands(log: str, out: str, arguments: Sequence[str], *, is_last_only: bool) -> list[str]:
    """Return the logged commands, and then `aggregate` with the `arguments` of the report.

    `is_last_only` says that the report shows only the rows of the last command.
    """
    lines = (re.sub(r"^\S+ ", "", line) for line in log.splitlines() if line)
    # A script of the user's own study is logged as `python <file>`.
    texts = [x if x.startswith("python ") else upgrade_logged_command(x) for x in lines]
    commands = _move_commands(list(map(_split, redact_secrets(texts))), redact_secrets(out))
    if is_last_only and commands and not _reads_earlier_rows(commands[-1]):
        commands = commands[-1:]
    arguments = [x for x in arguments if not (is_last_only and x.startswith("rows="))]
    arguments += ["rows=last"] * is_last_only
    commands.append(["pixel-quorum", "aggregate", *redact_secrets([f"out={out}", *arguments])])
    # The order matters, so only an immediate repetition is left out.
    return [shlex.join(words) for words, _ in groupby(commands)]


def list_stored_inputs(commands: Sequence[str], out: str) -> list[str]:
    """Name the paths in the run directory at which a call from Python has left its objects."""
    text = "\n".join(commands)
    has_functions = re.search(rf"\b{CODE_FOLDER}/[0-9a-f]{{16}}\.zip:", text) is not None
    has_inputs = f"{PurePosixPath(out).name}/inputs/" in text
    folders = {CODE_FOLDER: has_functions, "inputs": has_inputs}
    return [name for name, is_used in folders.items() if is_used]


def _split(command: str) -> Words:
    try:
        return shlex.split(command)
    except ValueError:  # An argument with a line break, or a hidden secret, has left an open quote.
        return command.split()


def _get_value(command: Words, setting: str) -> str | None:
    values = dict(word.lstrip("+").split("=", 1) for word in command if "=" in word)
    return values.get(setting)


def _reads_earlier_rows(command: Words) -> bool:
    return any(_get_value(command, setting) for setting in ("join", "orders"))


def _move_commands(commands: Sequence[Words], out: str) -> list[Words]:
    """Let the directory's own commands write to `out`, in case it has been moved or renamed.

    The log of a join also has the commands of its sources, which keep their directories.
    """
    joins = [number for number, words in enumerate(commands) if _get_value(words, "join")]
    own_outs = {_get_value(words, "out") for words in commands[max(joins, default=0) :]}
    moved = []
    for words in commands:
        logged_out = _get_value(words, "out")
        # A sweep may give each of its cells a directory.
        varies = "-m" in words and (logged_out is None or bool(re.search(r",|\$\{", logged_out)))
        if words[1:2] in (["run"], ["aggregate"]) and logged_out in own_outs and not varies:
            words = [f"out={out}" if word.startswith("out=") else word for word in words]
            words += [f"out={out}"] * (logged_out is None)
        moved.append(words)
    return moved
