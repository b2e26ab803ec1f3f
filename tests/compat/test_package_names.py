"""`pixel_quorum` beside a `pipeline` and `jobs` of somebody else, and as another name for ours."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.processes import ROOT

THEIRS = "import pipeline.steps, jobs; assert (pipeline.steps.mine, jobs.mine) == (1, 2)\n"
OURS = """
import pickle
from pixel_quorum import UsageError, explain, limits
from pixel_quorum.api import judge
from pixel_quorum.components import component
from pixel_quorum.components.identity import content
from pixel_quorum.masking.black import Black
from pixel_quorum.workers.lease import Lease
import pixel_quorum.jobs.demo, pixel_quorum.workers.messages
for name in ("pipeline", "pixel_quorum"):
    black = component({"_target_": f"{name}.masking.black.Black"})
    assert type(black) is Black and content(black)["class"] == "pipeline.masking.black.Black"
assert pickle.loads(pickle.dumps(black)) == black
assert Lease is pixel_quorum.workers.messages.Lease
import numpy as np
import torch
from PIL import Image
class Corner(torch.nn.Linear):
    def forward(self, x_BCHW):
        return super().forward(x_BCHW[:, 0, :4, :4].flatten(1))
model = Corner(16, 2, bias=False)
model.weight.data = torch.tensor([[1.0], [-1.0]]).expand(2, 16).clone()
image = Image.new("RGB", (8, 8))
image.paste("white", (0, 0, 4, 4))
transform = lambda image: torch.from_numpy(np.array(image)).permute(2, 0, 1) / 255
found = explain(model, image, transform=transform, masking=Black(), grid=2)
assert found.order[0][0] == 0, found.order
"""


def run(code: str, folder: Path) -> None:
    """As a notebook in this folder: its modules are found first."""
    done = subprocess.run(
        [sys.executable, "-c", code],
        cwd=folder,
        env={"PYTHONPATH": str(ROOT), "OMP_NUM_THREADS": "1"},
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr


@pytest.fixture
def project(tmp_path) -> Path:
    for file, text in {
        "pipeline/__init__.py": "",
        "pipeline/steps.py": "mine = 1",
        "jobs/__init__.py": "mine = 2",
        "conf/__init__.py": "",
    }.items():
        (tmp_path / file).parent.mkdir(exist_ok=True)
        (tmp_path / file).write_text(text)
    return tmp_path


@pytest.mark.thorough
def test_it_works_after_packages_of_the_same_names(project):
    run(THEIRS + OURS, project)


def test_it_works_before_them(project):
    later = "from pixel_quorum.earlier.aliases import current; import pixel_quorum.jobs.__main__\n"
    run("import pixel_quorum.components.identity\n" + THEIRS + later + THEIRS, project)


@pytest.mark.parametrize("names", ["pipeline, pixel_quorum", "pixel_quorum, pipeline"])
def test_a_file_is_one_module_by_both_names(names, tmp_path):
    code = f"""
import sys, {names}
import pipeline.config, pixel_quorum.limits, pipeline.limits, pixel_quorum.config.words
import pixel_quorum.components.identity
import jobs.__main__, pixel_quorum.jobs.__main__
from pipeline import token
from pixel_quorum import ray_token
assert pipeline is pixel_quorum and pipeline.components is pixel_quorum.components.identity
assert jobs.__main__ is pixel_quorum.jobs.__main__ and token is ray_token
files = [getattr(m, "__file__", None) for m in {{id(m): m for m in sys.modules.values()}}.values()]
ours = [file for file in files if file and file.startswith({str(ROOT)!r})]
assert len(ours) == len(set(ours)) > 8
"""
    run(code, tmp_path)


def started(folder: Path, *command: str) -> subprocess.CompletedProcess:
    """`python -m ...` there."""
    env = {"PYTHONPATH": str(ROOT), "PATH": ""}
    given = [sys.executable, "-m", *command]
    return subprocess.run(given, cwd=folder, env=env, capture_output=True, text=True)


@pytest.mark.thorough
def test_what_is_submitted_from_there_starts_there(project):
    command = ["--", "pixel-quorum", "demo", "out=x"]
    done = started(project, "pixel_quorum", "submit", "submit=local", "--dry-run", *command)
    assert f"{sys.executable} -m pixel_quorum demo out=x &" in done.stdout, done.stderr


def test_the_other_command_says_what_works_there(project):
    (project / "jobs" / "__init__.py").unlink()
    (project / "jobs").rmdir()
    (*_, said) = started(project, "jobs.demo").stderr.splitlines()
    assert "`pipeline` is another project's here" in said and "-m pixel_quorum <job>" in said
