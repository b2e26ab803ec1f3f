"""The Dockerfile and the entrypoint, without a builder. `test_built_image.py` builds them."""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.processes import ROOT

STEPS = [
    tuple(line.strip().split(" ", 1))
    for line in re.sub(r"(?m)\\\n|^#.*\n", " ", (ROOT / "Dockerfile").read_text()).splitlines()
    if line.strip()
]


def find_step(kind: str, containing: str = "") -> str:
    """Return the arguments of the only step of a kind that contains a text."""
    (arguments,) = (
        " ".join(text.split()) for name, text in STEPS if name == kind and containing in text
    )
    return arguments


def test_the_image_installs_curl_and_transformers():
    assert "curl" in find_step("RUN", "apt-get install").split()
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    assert any(name.startswith("transformers") for name in dependencies)


def test_the_image_has_the_packages_of_every_feature():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    chosen = find_step("ARG", "EXTRAS=").removeprefix("EXTRAS=").split(",")
    installed = set(project["dependencies"]).union(*(extras[name] for name in chosen))
    assert {name for name in extras if set(extras[name]) - installed} == {"browser", "dev", "docs"}


@pytest.mark.parametrize("torch", ["", "torch==2.8.0 torchvision==0.23.0"])
def test_build_arguments_choose_the_extras_and_pytorch(tmp_path, torch):
    programs = tmp_path / ".venv" / "bin"
    programs.mkdir(parents=True)
    pip = 'if [ $1 = list ]; then printf "%s\\n" numpy==9 $TORCH; else echo "$*"; fi'
    for name, script in {"python3.14": "", "python": "", "pip": pip}.items():
        (programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (programs / name).chmod(0o755)
    constraints = Path(shutil.copy(ROOT / "constraints.txt", tmp_path))
    before = set(constraints.read_text().splitlines())
    env = {"PATH": f"{programs}:{os.environ['PATH']}", "TORCH": torch, "EXTRAS": "s3,dicom"}
    command = ["sh", "-c", find_step("RUN", "$EXTRAS")]
    *torch_calls, project_call, _ = subprocess.check_output(
        command, cwd=tmp_path, env=env, text=True
    ).splitlines()
    assert torch_calls == [f"install --no-cache-dir {torch}"] * bool(torch)
    assert project_call.endswith("-r requirements/core -r requirements/s3 -r requirements/dicom")
    after = set(constraints.read_text().splitlines())
    assert after - before == set(torch.split()) and "nvidia-ml-py" in str(after)
    assert any(pin.startswith(("triton", "nvidia-cu", "cuda-")) for pin in after) == (not torch)


@pytest.mark.parametrize("base_folders", [[], ["/opt/lib"]])
def test_the_image_finds_the_driver_whatever_its_base(base_folders):
    base_variables = {"LD_LIBRARY_PATH": ":".join(base_folders), "PATH": os.defpath}
    command = ["sh", "-c", f"{find_step('ENV')} env"]
    lines = subprocess.check_output(command, env=base_variables, text=True).splitlines()
    variables = dict(line.split("=", 1) for line in lines)
    assert variables["LD_LIBRARY_PATH"].split(":") == ["/usr/local/nvidia/lib64", *base_folders]
    assert variables["NVIDIA_VISIBLE_DEVICES"] == "all"
    assert "compute" in variables["NVIDIA_DRIVER_CAPABILITIES"].split(",")
    assert "nvidia" not in find_step("ARG", "BASE=")  # Such a base demands a driver of its own.


def run_entrypoint(*command: str, **env: str) -> subprocess.CompletedProcess:
    env = {"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin"} | env
    script = ROOT / "jobs/entrypoint.sh"
    return subprocess.run([script, *command], cwd=ROOT, env=env, capture_output=True, text=True)


@pytest.mark.parametrize(
    ("command", "status", "text"),
    [
        ("", 0, "Main commands"),
        ("--help", 0, "Main commands"),
        ("--version", 0, "pixel-quorum 0."),
        ("quikstart", 2, "Did you mean quickstart"),
        ("echo hello", 0, "hello"),
    ],
)
def test_the_entrypoint_runs_programs_and_passes_the_rest_to_our_command(command, status, text):
    process = run_entrypoint(*command.split())
    assert process.returncode == status and text in process.stdout + process.stderr


RAY_STAND_IN = """#!/bin/sh
if [ "$1" = get-auth-token ]; then mkdir "$HOME/.ray" && echo new > "$HOME/.ray/auth_token"
else
  file="${RAY_AUTH_TOKEN_PATH:-$HOME/.ray/auth_token}"
  echo "$RAY_AUTH_MODE ${RAY_AUTH_TOKEN:-$(cat "$file")}"
fi
"""


@pytest.mark.parametrize("home", [".", "missing"])
def test_ray_head_never_starts_without_an_auth_token(tmp_path, home):
    (tmp_path / "ray").write_text(RAY_STAND_IN)
    (tmp_path / "ray").chmod(0o755)
    env = {
        "PATH": f"{tmp_path}:/usr/bin:/bin",
        "HOME": f"{tmp_path}/{home}",
        "TMPDIR": str(tmp_path),
    }
    head = ("ray", "start", "--head", "--block")
    assert run_entrypoint("ray", "start", "--address=a:1", **env).stdout == "token \n"
    assert run_entrypoint(*head, **env, RAY_AUTH_TOKEN="given").stdout == "token given\n"
    assert not (tmp_path / ".ray").exists()
    assert run_entrypoint(*head, **env).stdout == "token new\n"
    assert run_entrypoint("ray", "health-check", **env).stdout == "token new\n"
    assert (tmp_path / ".ray/auth_token").stat().st_mode & 0o777 == 0o600


def test_image_has_an_unprivileged_user_a_health_check_and_token_authentication():
    kinds = [kind for kind, _ in STEPS]
    assert find_step("USER") == "10001"
    assert "HEALTHCHECK" in kinds and "RAY_AUTH_MODE=token" in find_step("ENV")
    assert find_step("FROM", "BASE") == "${BASE} AS system"
