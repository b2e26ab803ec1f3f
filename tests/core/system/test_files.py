"""Atomic writes on limited file systems, and users without a home directory."""

import errno
import os
from unittest.mock import Mock

import pytest

from pixel_quorum.core.system import files as system
from pixel_quorum.core.system.cache_directory import get_cache_directory
from pixel_quorum.core.system.ray_token import create_ray_token, read_ray_token
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config.composition import expand_home_paths


def test_exclusive_write_without_hard_links_leaves_no_partial_file(tmp_path, monkeypatch):
    """The file name is reserved first, and released if the write fails."""
    monkeypatch.setattr(os, "link", Mock(side_effect=OSError(errno.ENOTSUP, "no such operation")))
    path = tmp_path / "x"
    with monkeypatch.context() as patch:
        patch.setattr(os, "replace", Mock(side_effect=OSError(errno.EIO, "gone")))
        with pytest.raises(OSError, match="gone"):
            system.write_atomically(str(path), b"first", exclusive=True)
    assert not list(tmp_path.iterdir())
    system.write_atomically(str(path), b"first", exclusive=True)
    with pytest.raises(FileExistsError):
        system.write_atomically(str(path), b"second", exclusive=True)
    assert [file.read_bytes() for file in tmp_path.iterdir()] == [b"first"]


def test_a_file_that_cannot_be_synced_is_an_error(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(errno.EIO, "broken")))
    with pytest.raises(OSError, match="broken"):
        system.write_atomically(str(tmp_path / "x"), b"first")


def test_a_missing_home_never_becomes_a_directory_named_tilde(tmp_path, monkeypatch):
    """A container may run under a user ID that has no account."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "environ", {})
    monkeypatch.setattr("pwd.getpwuid", Mock(side_effect=KeyError("no such user")))
    with pytest.raises(UsageError, match="out=~/x: There is no home directory"):
        expand_home_paths({"out": "~/x"})
    with pytest.raises(RuntimeError, match="home directory"):
        get_cache_directory("index")
    os.environ["XDG_CACHE_HOME"] = str(tmp_path)
    assert get_cache_directory("index") == tmp_path / "pixel-quorum/index"
    create_ray_token()
    assert read_ray_token()
    assert not list(tmp_path.iterdir())


def test_a_bare_file_name_is_written_to_the_working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    system.write_atomically("shown.png", b"pixels")
    assert (tmp_path / "shown.png").read_bytes() == b"pixels"
