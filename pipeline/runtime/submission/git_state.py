"""Ask git which version of the code a job is submitted with."""

import hashlib
import subprocess
from pathlib import Path


def describe_revision(directory: Path) -> dict[str, str]:
    """Identify the code in a git checkout, including uncommitted changes of tracked files.

    The keys are `revision` (the commit), `dirty` ("true" or "false") and, if dirty, `changes` (a
    hash). The result is empty outside a repository or without git.
    """
    commit = run_git(directory, "rev-parse", "HEAD")
    if commit is None:
        return {}
    status = run_git(directory, "status", "--porcelain", "--untracked-files=no") or b""
    description = {"revision": commit.decode().strip(), "dirty": "true" if status else "false"}
    if status:
        changes = status + (run_git(directory, "diff", "HEAD") or b"")
        description["changes"] = hashlib.sha256(changes).hexdigest()[:12]
    return description


def run_git(directory: Path, *arguments: str) -> bytes | None:
    """Return git's output, or None if git is not installed or fails, as outside a repository."""
    try:
        process = subprocess.run(["git", "-C", str(directory), *arguments], capture_output=True)
    except OSError:
        return None
    return process.stdout if process.returncode == 0 else None
