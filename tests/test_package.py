"""`pixel_quorum` works beside a user's own `pipeline` and `jobs`, and imports by ordinary means."""

import ast
import subprocess
import sys
import warnings
from pathlib import Path

import pytest

from tests.support.processes import ROOT

USE_THEIR_PACKAGES = (
    "import pipeline.steps, jobs; assert (pipeline.steps.mine, jobs.mine) == (1, 2)\n"
)
USE_OUR_PACKAGE = """
import pickle
from pixel_quorum import explain
from pixel_quorum.core.components import build_component
from pixel_quorum.inference.masking.black import Black
import pixel_quorum.jobs.demo
black = build_component({"_target_": "pixel_quorum.inference.masking.black.Black"})
assert pickle.loads(pickle.dumps(black)) == Black()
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
result = explain(model, image, transform=transform, masking=Black(), grid=2, output="softmax")
assert result.order[0][0] == 0, result.order
"""


def run_python(directory: Path, *arguments: str) -> subprocess.CompletedProcess:
    """Run Python as a notebook in this directory would, which finds the local modules first."""
    env = {"OMP_NUM_THREADS": "1", "PATH": ""}
    command = [sys.executable, *arguments]
    return subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True)


def assert_runs(code: str, directory: Path) -> None:
    result = run_python(directory, "-c", code)
    assert result.returncode == 0, result.stderr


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
def test_library_works_when_imported_after_the_users_pipeline_and_jobs(project):
    assert_runs(USE_THEIR_PACKAGES + USE_OUR_PACKAGE, project)


def test_library_works_when_imported_before_the_users_pipeline_and_jobs(project):
    first = "import pixel_quorum.core.components\n"
    later = "import pixel_quorum.runtime.config, pixel_quorum.jobs.__main__\n"
    assert_runs(first + USE_THEIR_PACKAGES + later + USE_THEIR_PACKAGES, project)


@pytest.mark.thorough
def test_submitted_job_starts_as_pixel_quorum_if_the_user_has_a_jobs_package(project):
    job = ["--", "pixel-quorum", "demo", "out=x"]
    result = run_python(project, "-m", "pixel_quorum", "submit", "submit=local", "--dry-run", *job)
    assert f"{sys.executable} -m pixel_quorum demo out=x &" in result.stdout, result.stderr


@pytest.mark.thorough
def test_the_source_never_imports_itself_as_pipeline_or_jobs():
    """Those names may belong to the user's project."""
    for file in [*(ROOT / "pipeline").rglob("*.py"), *(ROOT / "jobs").glob("*.py")]:
        for node in ast.walk(ast.parse(file.read_text())):
            modules = []
            if isinstance(node, ast.Import):
                modules = [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom) and not node.level:
                modules = [node.module]
            assert not {name.partition(".")[0] for name in modules} & {"pipeline", "jobs"}, file


@pytest.mark.thorough
def test_importing_the_package_leaves_the_import_system_alone(tmp_path):
    code = """
import builtins, importlib.machinery, os, sys
original_import, environment = builtins.__import__, dict(os.environ)
import pixel_quorum.runtime.run, pixel_quorum.runtime.config
assert dict(os.environ) == environment
import pixel_quorum.api, pixel_quorum.jobs.run, timm, pyarrow
import pixel_quorum.runtime.run.workers.image_pipeline
assert builtins.__import__ is original_import
for name, module in list(sys.modules.items()):
    if name.startswith(("pixel_quorum", "timm.", "torchvision.", "torch.utils.")):
        assert vars(module).get("__builtins__", vars(builtins)) is vars(builtins), name
assert not [x for x in sys.meta_path if type(x).__module__.startswith("pixel_quorum")]
assert len(pixel_quorum.__path__) == 1
"""
    assert_runs(code, tmp_path)


@pytest.mark.thorough
def test_a_command_sets_pytorchs_variables_for_its_own_process_before_the_import(tmp_path):
    code = """
import os, sys
from pixel_quorum.jobs import run
assert "torch" not in sys.modules
os.environ["GOMP_SPINCOUNT"] = "7"
type(run.main).run = lambda *_, **__: 0
run.main()
names = ("TORCH_CUDNN_SDPA_DEPRIORITIZED", "PYTORCH_ENABLE_MPS_FALLBACK", "GOMP_SPINCOUNT")
assert [os.environ[name] for name in names] == ["1", "1", "7"]
"""
    assert_runs(code, tmp_path)


@pytest.mark.parametrize("category", [DeprecationWarning, FutureWarning])
def test_a_deprecation_fails_a_test(category):
    with pytest.raises(category):
        warnings.warn_explicit("It will change.", category, "theirs.py", 1, module="torch")
