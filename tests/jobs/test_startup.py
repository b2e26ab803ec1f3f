"""Commands start quickly, because they import heavy packages only when they need them."""

import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from PIL import Image

from pixel_quorum.core.components import get_argument_types
from pixel_quorum.data.packers.demo import Demo
from pixel_quorum.jobs import demo
from pixel_quorum.runtime.config.class_fields import read_dataclass_fields
from pixel_quorum.runtime.config.override_values import get_setting_kind
from tests.support.processes import ROOT

IMPORT_PROBE = """
import atexit, runpy, sys
atexit.register(lambda: print("loaded", *{name.partition(".")[0] for name in sys.modules}))
sys.argv = sys.argv[1:]
runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
"""
JOBS = sorted(path.stem for path in (ROOT / "jobs").glob("[!_]*.py"))
HEAVY_PACKAGES = {
    "numpy",
    "pyarrow",
    "fsspec",
    "scipy",
    "torch",
    "timm",
    "torchvision",
    "ray",
    "wandb",
}


def run_and_list_imports(*command: str) -> tuple[str, set[str]]:
    """Return the output of a job, and the packages that its process has imported."""
    process = subprocess.run(
        [sys.executable, "-c", IMPORT_PROBE, *command], capture_output=True, text=True, cwd=ROOT
    )
    output, _, packages = process.stdout.rpartition("loaded ")
    return output + process.stderr, set(packages.split())


def test_help_imports_no_heavy_package():
    output, packages = run_and_list_imports(
        "pixel_quorum.jobs.run", "--help-all", "players=patch7", "players.grid=3"
    )
    assert "Choose components with group=name" in output
    assert packages & HEAVY_PACKAGES == set()


def test_importing_the_jobs_imports_no_heavy_package():
    code = f"import sys\nfor job in {JOBS}: __import__('jobs.' + job)\nprint(*sys.modules)"
    process = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, cwd=ROOT, check=True
    )
    assert not {name.partition(".")[0] for name in process.stdout.split()} & HEAVY_PACKAGES


def test_unknown_setting_is_reported_without_heavy_imports():
    overrides = ["model=timm", "model.name=resnet18", "methods.random_0.seed=3"]
    output, packages = run_and_list_imports("pixel_quorum.jobs.run", *overrides, "plyers=patch7")
    assert "error: plyers: There is no such setting. Use one of players" in output
    assert packages & HEAVY_PACKAGES == set()


@pytest.mark.slow
def test_verify_needs_no_pytorch(tmp_path):
    output, packages = run_and_list_imports("pixel_quorum.jobs.verify", f"out={tmp_path}")
    assert "The directory has no rows" in output
    assert "pyarrow" in packages and packages & {"torch", "ray", "scipy", "wandb"} == set()


@pytest.mark.slow
def test_submission_status_needs_no_pytorch(tmp_path):
    job = [
        "pixel_quorum",
        "run",
        "dataset.name=x",
        "dataset.shards=x.tar",
        "players.grid=3",
        "out=x",
    ]
    submit_arguments = ["submit=local", f"submit.folder={tmp_path}", "--status"]
    output, packages = run_and_list_imports(
        "pixel_quorum.jobs.submit", *submit_arguments, "--", "python", "-m", *job
    )
    assert "There is no such submission" in output
    assert packages & {"torch", "ray", "scipy", "wandb"} == set()


@pytest.mark.thorough
def test_workers_load_no_report_and_the_main_job_only_registers_the_audit(tmp_path):
    code = f"""
import os, sys
import pixel_quorum.runtime.run.workers.image_pipeline, pixel_quorum.curves.build
print(*sys.modules)

import pathlib, torch
from pixel_quorum import compare_methods, explain
from tests.support import commands, pets
explain(pets.network(), torch.rand(1, 3, 32, 32), grid=2, output="softmax")
sys.path.insert(0, os.getcwd())
os.chdir({str(tmp_path)!r})
pets.save_pets(pathlib.Path("pets"), [dict(name="cat")], with_boxes=False)
torch.save(pets.network().state_dict(), "pets.pth")
model = (*pets.SETTINGS, *commands.STATEMENTS, "model.weights=pets.pth")
commands.run_job_inline("run", "pets", *model, "players.grid=3")
print(*sys.modules)
"""
    result = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, cwd=ROOT, check=True
    )
    of_workers, *_, of_job = (set(line.split()) for line in result.stdout.splitlines())
    assert of_workers & {"scipy", "matplotlib", "sklearn"} == set()
    assert "pixel_quorum.curves.study" in of_job
    of_audit = {name for name in of_job if name.startswith("pixel_quorum.audits.")}
    assert of_audit <= {"pixel_quorum.audits.registration"}


@pytest.mark.slow
def test_example_figure_is_saved_only_once(tmp_path):
    photograph, figure_path = str(next(Demo().entries()).image), tmp_path / "new" / "first.png"
    assert demo.save_example_figure(photograph, str(figure_path)) == str(figure_path)
    with Image.open(figure_path) as figure:
        assert figure.format == "PNG" and figure.width > 2 * figure.height
    first_mtime = figure_path.stat().st_mtime_ns
    demo.save_example_figure(photograph, str(figure_path))
    assert figure_path.stat().st_mtime_ns == first_mtime


def list_config_targets() -> list[str]:
    """Return the classes that files in conf/ name."""

    def find_targets(node):
        if isinstance(node, dict):
            yield from [node["_target_"]] if "_target_" in node else []
        for child in node.values() if isinstance(node, dict) else node:
            if isinstance(child, dict | list):
                yield from find_targets(child)

    files = [yaml.safe_load(Path(path).read_text()) for path in (ROOT / "conf").rglob("*.yaml")]
    return sorted({target for file in files if file for target in find_targets(file)})


@pytest.mark.parametrize("target", list_config_targets())
def test_field_types_parsed_from_source_match_the_imported_class(target):
    parsed_fields = read_dataclass_fields(target)
    if parsed_fields is None:
        assert target.startswith("pixel_quorum.data.")  # This package is quick to import.
        return
    imported_types = get_argument_types({"_target_": target})
    assert {name: get_setting_kind(field.annotation) for name, field in parsed_fields.items()} == {
        name: get_setting_kind(annotation) for name, annotation in imported_types.items()
    }


def test_fields_of_external_or_missing_classes_are_not_parsed():
    for target in ("mypkg.parts.Pairs", "pipeline.nothing.There", "pixel_quorum.models.Nothing"):
        assert read_dataclass_fields(target) is None
