"""Commands answer at once: what they import, and a first picture."""

import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from PIL import Image

from jobs import demo
from pipeline.components import get_argument_types
from pipeline.config.class_fields import read_dataclass_fields
from pipeline.config.override_values import get_setting_kind
from pipeline.data.packers.demo import Demo
from tests.support.processes import ROOT

LOOK = """
import atexit, runpy, sys
atexit.register(lambda: print("loaded", *{name.partition(".")[0] for name in sys.modules}))
sys.argv = sys.argv[1:]
runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
"""
JOBS = sorted(path.stem for path in (ROOT / "jobs").glob("[!_]*.py"))
SLOW = {"numpy", "pyarrow", "fsspec", "scipy", "torch", "timm", "torchvision", "ray", "wandb"}


def loaded(*command: str) -> tuple[str, set[str]]:
    """What a job prints, and the packages that its process has imported."""
    found = subprocess.run(
        [sys.executable, "-c", LOOK, *command], capture_output=True, text=True, cwd=ROOT
    )
    said, _, names = found.stdout.rpartition("loaded ")
    return said + found.stderr, set(names.split())


def test_help_imports_nothing_that_computes():
    said, names = loaded("jobs.evaluate", "--help-all", "players=patch7", "players.grid=3")
    assert "Choose components with group=name" in said
    assert names & SLOW == set()


def test_every_job_is_explained_without_what_computes():
    code = f"import sys\nfor job in {JOBS}: __import__('jobs.' + job)\nprint(*sys.modules)"
    found = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, cwd=ROOT, check=True
    )
    assert not {name.partition(".")[0] for name in found.stdout.split()} & SLOW


def test_a_mistake_is_told_without_what_computes():
    chosen = ["model=timm", "model.name=resnet18", "methods.moxi_insertion.budget=3"]
    said, names = loaded("jobs.evaluate", *chosen, "plyers=patch7")
    assert "error: plyers: There is no such setting. Use one of players" in said
    assert names & SLOW == set()


@pytest.mark.thorough
def test_verify_needs_no_pytorch(tmp_path):
    said, names = loaded("jobs.verify", f"out={tmp_path}")
    assert "The directory has no rows" in said
    assert "pyarrow" in names and names & {"torch", "ray", "scipy", "wandb"} == set()


@pytest.mark.thorough
def test_a_submission_is_looked_for_without_pytorch(tmp_path):
    job = ["jobs.evaluate", "dataset.name=x", "dataset.shards=x.tar", "players.grid=3", "out=x"]
    own = ["submit=local", f"submit.folder={tmp_path}", "--status"]
    said, names = loaded("jobs.submit", *own, "--", "python", "-m", *job)
    assert "There is no such submission" in said
    assert names & {"torch", "ray", "scipy", "wandb"} == set()


@pytest.mark.thorough
def test_workers_do_not_import_what_only_reports_need():
    code = """
import sys
import pipeline.run.image_pipeline, pipeline.evaluation.build
print(*sys.modules)
"""
    result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, cwd=ROOT, check=True
    )
    assert set(result.stdout.split()) & {"scipy", "matplotlib", "sklearn"} == set()


@pytest.mark.thorough
def test_the_demo_begins_with_a_picture(tmp_path):
    photograph, place = str(next(Demo().entries()).image), tmp_path / "new" / "first.png"
    assert demo.save_example_figure(photograph, str(place)) == str(place)
    with Image.open(place) as picture:
        assert picture.format == "PNG" and picture.width > 2 * picture.height
    drawn = place.stat().st_mtime_ns
    demo.save_example_figure(photograph, str(place))
    assert place.stat().st_mtime_ns == drawn


def targets() -> list[str]:
    """Classes that files in conf/ name."""

    def named(node):
        if isinstance(node, dict):
            yield from [node["_target_"]] if "_target_" in node else []
        for inner in node.values() if isinstance(node, dict) else node:
            if isinstance(inner, dict | list):
                yield from named(inner)

    files = [yaml.safe_load(Path(path).read_text()) for path in (ROOT / "conf").rglob("*.yaml")]
    return sorted({target for file in files if file for target in named(file)})


@pytest.mark.parametrize("target", targets())
def test_source_states_the_types_that_classes_have(target):
    said = read_dataclass_fields(target)
    if said is None:
        assert target.startswith("pipeline.data.")  # which is quickly imported
        return
    real = get_argument_types({"_target_": target})
    assert {name: get_setting_kind(one.annotation) for name, one in said.items()} == {
        name: get_setting_kind(one) for name, one in real.items()
    }


def test_classes_of_other_packages_speak_for_themselves():
    for target in ("mypkg.parts.Pairs", "pipeline.nothing.There", "pipeline.models.Nothing"):
        assert read_dataclass_fields(target) is None
