"""A description changes with the code and values that a function uses, and with nothing else."""

import importlib
import os
import shutil
import subprocess
import sys

import pytest
import torch

from pixel_quorum.core.components.user_code import describe_code
from pixel_quorum.core.components.user_code.snapshot import (
    Snapshot,
    capture_object,
    capture_reference,
)
from pixel_quorum.errors import UsageError

FILES = {
    "own.py": """
import dataclasses, enum, functools, logging, pathlib, re, threading
import numpy as np
import own_helpers

UNUSED = 100
SCALE, TABLE, WORDS = 101, {"a": np.array([102])}, {"x", "y", "z103"}
HERE, LOCK, LOG = pathlib.Path(__file__).parent / "w", threading.Lock(), logging.getLogger("own")
PATTERN = re.compile("104")

class Mode(enum.Enum):
    FIRST = 105

class Base:
    @property
    def inherited(self):
        return 106

@dataclasses.dataclass
class Options(Base):
    sizes: list = dataclasses.field(default_factory=lambda: [107])

@functools.cache
def cached(n=108):
    return 109 if n > 200 else cached(n + 50)

def make(offset):
    return lambda: offset

shifted = make(110)
bound = functools.partial(max, 111)

def ours(x, *, keyword=112):
    from own_package.late import late
    with LOCK:
        LOG.debug(HERE)
    values = [SCALE, int(TABLE["a"][0]), sorted(WORDS), PATTERN.pattern, Mode.FIRST.value, keyword]
    values += [Options().inherited, Options().sizes, cached(), shifted(), bound(0), late()]
    return [*values, (x and keyword) or 113, [own_helpers.used() for _ in "a"]]
""",
    "own_helpers.py": "FACTOR = 114\ndef used(): return FACTOR * 115\ndef unused(): return 99\n",
    "own_package/late.py": "from .deep import DEEP\ndef late(): return DEEP\n",
    "own_package/deep.py": "DEEP = 116\n",
}


def write_project(folder, old="", new=""):
    assert any(old in text for text in FILES.values())
    (folder / "own_package").mkdir(parents=True, exist_ok=True)
    for name, text in FILES.items():
        (folder / name).write_text(text.replace(old, new))
    return f"{folder}/own.py:ours"


def run_snapshot(snapshot):
    function, importer = Snapshot.decode(snapshot.encode()).load("ours", "cpu")
    with importer.activate():
        return function(0)


def forget_project():
    for name in [name for name in sys.modules if name == "own" or name.startswith("own_")]:
        del sys.modules[name]


@pytest.fixture
def own(tmp_path, monkeypatch):
    write_project(tmp_path / "project")
    monkeypatch.syspath_prepend(tmp_path / "project")
    yield importlib.import_module("own")
    forget_project()


@pytest.mark.parametrize("number", range(101, 117))
def test_every_used_value_counts(tmp_path, number):
    before = capture_reference(write_project(tmp_path))
    assert capture_reference(write_project(tmp_path, str(number), "777")).digest != before.digest


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("UNUSED = 100", "# A comment.\n\nUNUSED = 7"),
        ("return 99", "return 7"),
        ("(x and keyword) or 113", "(\n x\n and keyword\n)\n or 113"),
        ("(x, *, keyword=112):", '(x: int, *, keyword=112) -> list:\n    """Explain."""'),
        ("class Base:", 'class Base:\n    """A base."""'),
        ('"', "'"),
    ],
)
def test_harmless_edits_and_a_move_do_not_count(tmp_path, old, new):
    before = capture_reference(write_project(tmp_path / "here"))
    assert capture_reference(write_project(tmp_path / "there", old, new)).parts == before.parts


def test_another_process_gives_the_same_description(own, tmp_path):
    script = (
        "import own; from pixel_quorum.core.components.user_code import describe_code; "
        "print(describe_code(own.ours).digest)"
    )
    options = {"cwd": tmp_path / "project", "env": os.environ | {"PYTHONHASHSEED": "5"}}
    digest = subprocess.check_output([sys.executable, "-c", script], text=True, **options)
    assert digest.strip() == describe_code(own.ours).digest


def test_snapshots_run_without_the_files_and_beside_each_other(tmp_path):
    first = capture_reference(write_project(tmp_path / "project"))
    second = capture_reference(write_project(tmp_path / "project", "116", "777"))
    shutil.rmtree(tmp_path / "project")
    assert 116 in run_snapshot(first) and 777 in run_snapshot(second)


def test_an_object_is_sent_as_it_is_in_memory(own, tmp_path):
    own.ours(0)
    own.own_helpers.FACTOR = sys.modules["own_package.late"].DEEP = 2
    write_project(tmp_path / "project", "115", "7777")
    expected, snapshot = own.ours(0), capture_object(own.ours, "ours")
    forget_project()
    shutil.rmtree(tmp_path / "project")
    assert run_snapshot(snapshot) == expected and expected[-1] == [230]


def test_an_edit_counts_once_it_is_imported(own, tmp_path):
    write_project(tmp_path / "project", "115", "7777")
    stale = describe_code(own.own_helpers.used)
    assert stale.stale_files == {own.own_helpers.__file__}
    current = describe_code(importlib.reload(own.own_helpers).used)
    assert current.digest != stale.digest and not current.stale_files


def test_tensors_and_hooks_count_by_their_content():
    def build(weight, factor):
        layer = torch.nn.PReLU(init=weight)
        layer.register_forward_hook(torch.no_grad()(lambda _, inputs, output: factor * output))
        return describe_code(layer).digest

    assert build(1, 2) == build(1, 2) and len({build(1, 2), build(1, 3), build(2, 2)}) == 3


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("x = 1\n1 / 0", r"ZeroDivisionError in .*mine\.py, line 2"),
        ("def ours(:", r"SyntaxError.*mine\.py, line 1"),
        ("def our(): ...", "no function ours. Use one of our"),
        ("ours = 3", "type int"),
        ("raise SystemExit", "__main__"),
    ],
)
def test_a_file_that_cannot_be_used_is_explained(tmp_path, text, message):
    (tmp_path / "mine.py").write_text(text)
    with pytest.raises(UsageError, match=message):
        capture_reference(f"{tmp_path}/mine.py:ours")


@pytest.mark.thorough
def test_a_child_process_imports_the_snapshot_and_not_the_edited_file(tmp_path):
    file = tmp_path / "pooled/work.py"
    file.parent.mkdir()
    file.with_name("__init__.py").touch()
    file.write_text(
        "from concurrent.futures import ProcessPoolExecutor\n"
        "from multiprocessing import get_context\n"
        "def helper(): return 1, __file__\n"
        "def ours():\n"
        "    with ProcessPoolExecutor(1, get_context('spawn')) as pool:\n"
        "        return pool.submit(helper).result()\n"
    )
    function, importer = capture_reference(f"{file}:ours").load("ours", "cpu")
    file.write_text(file.read_text().replace("return 1", "return -1"))
    with importer.activate():
        assert function() == (1, str(file))
