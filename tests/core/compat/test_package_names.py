"""`pixel_quorum` works beside a user's own `pipeline` and `jobs`, and imports by ordinary means."""

import ast
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.processes import ROOT

USE_THEIR_PACKAGES = (
    "import pipeline.steps, jobs; assert (pipeline.steps.mine, jobs.mine) == (1, 2)\n"
)
USE_OUR_PACKAGE = """
import pickle
from pixel_quorum import UsageError, explain, limits
from pixel_quorum.api import judge
from pixel_quorum.components import build_component, describe_component
from pixel_quorum.judges.regions import Regions
from pixel_quorum.masking.black import Black
import pixel_quorum.jobs.demo, pixel_quorum.metrics.regions
for name in ("pipeline", "pixel_quorum"):
    black = build_component({"_target_": f"{name}.masking.black.Black"})
    assert type(black) is Black
    assert describe_component(black)["class"] == "pipeline.masking.black.Black"
assert pickle.loads(pickle.dumps(black)) == black
assert Regions is pixel_quorum.metrics.regions.Regions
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
result = explain(model, image, transform=transform, masking=Black(), grid=2)
assert result.order[0][0] == 0, result.order
"""


def run_python(directory: Path, *arguments: str) -> subprocess.CompletedProcess:
    """Run Python as a notebook in this directory would, which finds the local modules first."""
    env = {"PYTHONPATH": str(ROOT), "OMP_NUM_THREADS": "1", "PATH": ""}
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
    first = "import pixel_quorum.components\n"
    later = "import pixel_quorum.compat.old_rows, pixel_quorum.jobs.__main__\n"
    assert_runs(first + USE_THEIR_PACKAGES + later + USE_THEIR_PACKAGES, project)


@pytest.mark.parametrize("names", ["pipeline, pixel_quorum", "pixel_quorum, pipeline"])
def test_a_file_is_one_module_under_all_its_names(names, tmp_path):
    code = f"""
import sys, {names}
import pipeline.config, pixel_quorum.limits, pipeline.limits, pixel_quorum.components.limits
import jobs.__main__, pixel_quorum.jobs.__main__
assert pipeline is pixel_quorum and pipeline.limits is pixel_quorum.components.limits
assert jobs.__main__ is pixel_quorum.jobs.__main__
files = [getattr(m, "__file__", None) for m in {{id(m): m for m in sys.modules.values()}}.values()]
ours = [file for file in files if file and file.startswith({str(ROOT / "pipeline")!r})]
assert len(ours) == len(set(ours)) > 8
"""
    assert_runs(code, tmp_path)


@pytest.mark.thorough
def test_submitted_job_starts_as_pixel_quorum_if_the_user_has_a_jobs_package(project):
    job = ["--", "pixel-quorum", "demo", "out=x"]
    result = run_python(project, "-m", "pixel_quorum", "submit", "submit=local", "--dry-run", *job)
    assert f"{sys.executable} -m pixel_quorum demo out=x &" in result.stdout, result.stderr


def test_jobs_run_as_modules_beside_another_pipeline(project):
    (project / "jobs" / "__init__.py").unlink()
    (project / "jobs").rmdir()
    result = run_python(project, "-m", "jobs.demo", "--help")
    assert result.returncode == 0 and "Change settings" in result.stdout, result.stderr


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
import pixel_quorum.run, pixel_quorum.config
assert dict(os.environ) == environment
import pixel_quorum.api, pixel_quorum.jobs.evaluate, timm, pyarrow
import pixel_quorum.runtime.run.workers.image_pipeline
assert builtins.__import__ is original_import
for name, module in list(sys.modules.items()):
    if name.startswith(("pixel_quorum", "timm.", "torchvision.", "torch.utils.")):
        assert vars(module).get("__builtins__", vars(builtins)) is vars(builtins), name
(finder,) = [f for f in sys.meta_path if type(f).__module__.startswith("pixel_quorum")]
assert all(finder.find_spec(name, None) is None for name in ("pandas", "pyarrow", "timm.utils"))
"""
    assert_runs(code, tmp_path)
