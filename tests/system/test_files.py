"""Files on odd disks, and folders that cannot be written."""

import errno
import os
import tempfile
from unittest.mock import Mock

import pytest

from pipeline.config.composition import expand_home_paths
from pipeline.data.cache_files import get_cache_directory
from pipeline.errors import UsageError
from pipeline.system import files as system


def test_a_disk_that_cannot_link_keeps_nothing_half_written(tmp_path, monkeypatch):
    """Its name is taken first and given up where that was in vain."""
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


@pytest.fixture
def home(tmp_path, monkeypatch):
    """A home of somebody else: one can read it."""
    theirs, can_write = tmp_path / "theirs", system.is_writable
    monkeypatch.setattr(system, "is_writable", lambda f: str(theirs) not in f and can_write(f))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.delenv("TMPDIR", raising=False)
    for variable in system.CACHE_VARIABLES:
        monkeypatch.setenv(variable, "")  # for what is set later to be undone
    monkeypatch.setenv("HOME", str(theirs))
    (theirs / ".cache" / "torch" / "hub" / "checkpoints").mkdir(parents=True)
    (theirs / ".cache" / "torch" / "hub" / "checkpoints" / "x.pth").write_bytes(b"weights")
    (theirs / ".netrc").write_bytes(b"login")
    return theirs


def test_a_home_that_cannot_be_written_gets_company(home, tmp_path):
    """What is there is found, and new files have a place, also one named by a variable."""
    os.environ["XDG_CACHE_HOME"] = str(home / ".cache")
    system.ensure_writable_cache_dirs()
    own, caches = (tmp_path / os.environ[name] for name in ("HOME", "XDG_CACHE_HOME"))
    assert home not in (own, *own.parents, *caches.parents)
    assert (own / ".netrc").read_bytes() == b"login"
    for kept in (own / ".cache", caches):
        assert (kept / "torch/hub/checkpoints/x.pth").read_bytes() == b"weights"
        (kept / "torch/hub/checkpoints/y.pth").touch()
    assert len(list(home.rglob("*.pth"))) == 1
    system.ensure_writable_cache_dirs()
    assert os.environ["HOME"] == str(own)


def test_a_home_that_can_be_written_stays(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("HF_HOME", str(tmp_path / "not" / "made"))
    system.ensure_writable_cache_dirs()
    assert os.environ["HOME"] == str(tmp_path)
    assert os.environ["HF_HOME"] == str(tmp_path / "not" / "made")
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("given", ["/dev/null", None])
def test_no_home_at_all(home, tmp_path, monkeypatch, given):
    """As in a container that runs as a number without an account."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", given) if given else monkeypatch.delenv("HOME")
    monkeypatch.setattr("pwd.getpwuid", Mock(side_effect=KeyError("no such user")))
    place = get_cache_directory("index") / "x"
    assert place.is_relative_to(tmp_path)
    system.write_atomically(str(place), b"x")
    if given is None:
        with pytest.raises(UsageError, match="out=~/x: There is no home directory"):
            expand_home_paths({"out": "~/x"})
    system.ensure_writable_cache_dirs()
    assert os.path.isdir(os.environ["HOME"]) and not os.path.exists("~")


def test_a_temporary_folder_that_is_not_there_is_replaced(home, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", None)
    monkeypatch.setenv("TMPDIR", "/dev/null/x")
    system.ensure_writable_cache_dirs()
    assert os.path.isdir(os.environ["TMPDIR"])


def test_a_bare_file_name_is_written_to_the_working_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    system.write_atomically("shown.png", b"pixels")
    assert (tmp_path / "shown.png").read_bytes() == b"pixels"
