"""Replay the Dockerfile in a folder, to check that the copied files are enough to run a job.

Packages come from this environment instead of an index; Debian's are not installed.
"""

import os
import re
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from pathlib import Path

import pytest

from tests.support.processes import ROOT

STEPS = [
    tuple(line.strip().split(" ", 1))
    for line in re.sub(r"\\\n|#.*\n", " ", (ROOT / "Dockerfile").read_text()).splitlines()
    if line.strip()
]


def find_step(kind: str, containing: str = "") -> str:
    """Return the arguments of the only step of a kind that contains a text."""
    (arguments,) = (
        " ".join(text.split()) for name, text in STEPS if name == kind and containing in text
    )
    return arguments


@pytest.fixture(scope="module")
def image(tmp_path_factory) -> Path:
    """The folder that the image holds, with its virtual environment."""
    folder = tmp_path_factory.mktemp("image")
    for kind, text in STEPS:
        if kind == "COPY":
            *sources, target = [w for w in text.split() if not w.startswith("--")]
            for source in sources:
                if (ROOT / source).is_dir():
                    ignored = shutil.ignore_patterns("__pycache__")
                    shutil.copytree(ROOT / source, folder / target, ignore=ignored)
                else:
                    shutil.copy(ROOT / source, folder / target)
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", ".venv"], cwd=folder, check=True)
    python = folder / ".venv" / "bin" / "python"
    site_query = subprocess.run(
        [python, "-c", "import sysconfig; print(sysconfig.get_path('purelib'))"],
        capture_output=True,
        text=True,
        check=True,
    )
    packages = [sysconfig.get_path("purelib"), *(p for p in sys.path if p.endswith("-packages"))]
    Path(site_query.stdout.strip(), "host_packages.pth").write_text(
        "\n".join(dict.fromkeys(packages))
    )
    pip = [sys.executable, "-m", "pip", "--python", str(python), "install", "--quiet"]
    offline = ["--no-deps", "--no-build-isolation", "--no-index", "--ignore-installed"]
    subprocess.run([*pip, *offline, "-e", "."], cwd=folder, check=True)
    return folder


def run_entrypoint(image: Path, *command: str, **env: str) -> subprocess.CompletedProcess:
    """Run a command through the image's entry point."""
    (entry,) = re.findall(r"/jobs/\S+\.sh", find_step("ENTRYPOINT"))
    path = f"{image}/.venv/bin:{os.environ['PATH']}"
    return subprocess.run(
        [f"{image}{entry}", *command],
        cwd=image,
        env={"PATH": path, "HOME": str(image), **env},
        capture_output=True,
        text=True,
        timeout=300,
    )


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
    for name, script in {"python3": "", "python": "", "pip": pip}.items():
        (programs / name).write_text(f"#!/bin/sh\n{script}\n")
        (programs / name).chmod(0o755)
    constraints = Path(shutil.copy(ROOT / "constraints.txt", tmp_path))
    before = set(constraints.read_text().splitlines())
    env = {"PATH": f"{programs}:{os.environ['PATH']}", "TORCH": torch, "EXTRAS": "s3,dicom"}
    command = ["sh", "-c", find_step("RUN", "pip install")]
    *torch_calls, project_call, _ = subprocess.check_output(
        command, cwd=tmp_path, env=env, text=True
    ).splitlines()
    assert torch_calls == [f"install --no-cache-dir {torch}"] * bool(torch)
    assert project_call.endswith("-c constraints.txt -e .[s3,dicom]")
    after = set(constraints.read_text().splitlines())
    assert after - before == set(torch.split()) and len(after) == len(before)


@pytest.mark.slow
def test_copied_files_are_enough_to_run_a_job(image):
    process = run_entrypoint(image, *shlex.split(re.sub(r'[\[\],"]', " ", find_step("CMD"))))
    assert process.returncode == 0, process.stderr
    assert "pixel-quorum run photos/" in process.stdout
    assert "curve_points: null" in process.stdout  # The help reads this from the copy of conf/.
    process = run_entrypoint(image, "jobs.demo", f"out={image}/demo")
    assert "8 photographs into 2 demo shards" in process.stdout, process.stderr
    location_query = run_entrypoint(
        image, "python", "-c", "from pixel_quorum import errors; print(errors.__file__)"
    )
    assert location_query.stdout.strip() == f"{image}/pipeline/errors.py"


@pytest.mark.slow
def test_ray_head_never_starts_without_an_auth_token(image):
    script = image / "ray"
    script.write_text('#!/bin/sh\necho "$RAY_AUTH_MODE $*" >> calls.log\numask >> calls.log\n')
    script.chmod(0o755)
    (image / "calls.log").unlink(missing_ok=True)

    def record_ray_calls(*command: str, **env: str) -> list[str]:
        run_entrypoint(
            image,
            "env",
            f"PATH={image}:/usr/bin:/bin",
            *command,
            PATH=f"{image}:/usr/bin:/bin",
            **env,
        )
        lines = (image / "calls.log").read_text().splitlines()
        (image / "calls.log").unlink()
        return lines[::2]

    head = ("ray", "start", "--head", "--block")
    token_call = "token get-auth-token --generate"
    assert record_ray_calls(*head) == [token_call, "token start --head --block"]
    assert record_ray_calls(*head, RAY_AUTH_TOKEN="x" * 64) == ["token start --head --block"]
    assert record_ray_calls("ray", "start", "--address=a:1") == ["token start --address=a:1"]


def test_image_has_an_unprivileged_user_a_health_check_and_token_authentication():
    kinds = [kind for kind, _ in STEPS]
    assert find_step("USER") == "quorum" and kinds.index("USER") < kinds.index("COPY")
    assert "HEALTHCHECK" in kinds and "RAY_AUTH_MODE=token" in find_step("ENV")
    assert find_step("FROM") == "${BASE}"
