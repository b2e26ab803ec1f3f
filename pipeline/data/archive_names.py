"""Recognise archives and `pipe:` commands by their names."""

import json
import re
from contextlib import suppress
from pathlib import Path

from braceexpand import UnbalancedBracesError, braceexpand  # pyright: ignore[reportAttributeAccessIssue]

from ..core.system.cache_directory import get_cache_directory
from ..core.system.credentials import hash_text, hide_pipe, read_pipe_hash
from ..core.system.files import write_atomically
from ..core.system.pipe_permission import PIPE_PREFIX

COMPRESSED_TAR_SUFFIXES = (
    ".tar.gz",
    ".tgz",
    ".tar.bz2",
    ".tbz2",
    ".tbz",
    ".tar.xz",
    ".txz",
    ".tar.zst",
)
ARCHIVE_SUFFIXES = (".tar", ".zip", *COMPRESSED_TAR_SUFFIXES)
_COMMAND_WORD = re.compile(r"""'([^']*)'|"([^"]*)"|([^\s'"|;&<>()]+)""")


def is_pipe(source: str) -> bool:
    """Return whether a source is a `pipe:` command, whose output is the archive."""
    return source.startswith(PIPE_PREFIX)


def is_archive(source: str) -> bool:
    """Check whether a source is a command or has one of `ARCHIVE_SUFFIXES`, without opening it.

    fsspec's URLs of the files inside an archive, such as `zip://*.jpg::photos.zip`, do not count.
    """
    if is_pipe(source):
        return True
    is_inside_archive = "::" in source and source.startswith(("zip://", "libarchive://"))
    return not is_inside_archive and _has_archive_suffix(source)


def expand_pipe(pattern: str) -> list[str]:
    """Expand the braces of a command into one command per shard, as WebDataset does."""
    if read_pipe_hash(pattern):
        return _recall_commands(pattern)
    try:
        commands = list(braceexpand(pattern, escape=False))
    except UnbalancedBracesError:
        commands = [pattern]
    _remember_commands(pattern, commands)
    return commands


def find_named_archives(command: str) -> list[str]:
    """Find the words of a command that look like archives."""
    words = ("".join(groups) for groups in _COMMAND_WORD.findall(command[len(PIPE_PREFIX) :]))
    return [word for word in words if _has_archive_suffix(word)]


def name_archive(source: str) -> str:
    """Return the last part of an archive's path, without a URL's query.

    A command is named after the first archive that it mentions, or else after its hash.
    """
    if is_pipe(source):
        source = next(iter(find_named_archives(source)), f"pipe-{hash_command(source)[:8]}")
    return _remove_query(source).rpartition("/")[2]


def remove_archive_suffix(name: str) -> str:
    """Remove a suffix such as `.tar.gz` from a file name."""
    suffix = next((suffix for suffix in ARCHIVE_SUFFIXES if name.lower().endswith(suffix)), "")
    return name[: len(name) - len(suffix)]


def hash_command(command: str) -> str:
    """Return the hash of one shard's command, which may be in its recorded form."""
    return read_pipe_hash(command) or hash_text(command)


def _recall_commands(recorded: str) -> list[str]:
    """Return the hashes and the archives' names of the commands that a record stands for."""
    with suppress(OSError, ValueError):
        return json.loads(_locate_commands(recorded).read_bytes())
    return [recorded]


def _remember_commands(pattern: str, commands: list[str]) -> None:
    """Let later commands find the copies, although a run directory records only a hash."""
    recorded = hide_pipe(pattern)
    hidden = [
        f"{hide_pipe(command, hash_text(command))} '{name_archive(command)}'"
        for command in commands
    ]
    if _recall_commands(recorded) != hidden:
        with suppress(OSError):  # Unpacking the archives reports a cache that is not writable.
            write_atomically(str(_locate_commands(recorded)), json.dumps(hidden).encode())


def _locate_commands(recorded: str) -> Path:
    return get_cache_directory("commands") / f"{read_pipe_hash(recorded)}.json"


def _has_archive_suffix(path: str) -> bool:
    """Return whether a path or URL ends like an archive."""
    return _remove_query(path).lower().endswith(ARCHIVE_SUFFIXES)


def _remove_query(path: str) -> str:
    """Remove the query of a web address. In other paths, `?` is a wildcard."""
    return path.partition("?")[0] if path.startswith(("http://", "https://")) else path
