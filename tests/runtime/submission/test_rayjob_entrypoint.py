"""Send a RayJob's entrypoint through a shell and `ray job submit`, as KubeRay's submitter does."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from pixel_quorum.jobs.submit import compose_job
from pixel_quorum.runtime.submission.kuberay import build_entrypoint
from tests.support.processes import ROOT
from tests.support.ray_heads import Head
from tests.support.submissions import build_preset_backend

pytestmark = pytest.mark.slow

FIRST = re.findall(r'ray\[default\]>=(.+?)"', (ROOT / "pyproject.toml").read_text())[0]
REQUIREMENTS = {"oldest": f"ray=={FIRST}", "newest": "ray"}


@pytest.fixture(scope="module", params=REQUIREMENTS)
def head(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("cluster")
    install = ["install", "--no-deps", "--no-compile", f"--target={folder}/packages"]
    subprocess.run([sys.executable, "-m", "pip", *install, REQUIREMENTS[request.param]], check=True)
    head = Head(folder)
    # The model is a plugin in `tests`, which is not installed.
    head.env |= {"PYTHONPATH": f"{folder}/packages:{ROOT}", "RAY_AUTH_MODE": "token"}
    head.env["RAY_AUTH_TOKEN"] = os.urandom(32).hex()
    try:
        assert f"{folder}/packages" in head.run("python -c 'import ray; print(ray)'").stdout
        head.start("ray start --head --dashboard-host=127.0.0.1")
        yield head
    finally:
        head.end()


def submit(head: Head, entrypoint: str) -> None:
    script = f"ray job submit --address {head.address} -- {entrypoint} ;"
    subprocess.run(["bash", "-ce", "--", script], cwd=head.folder, env=head.env, check=True)


def test_every_word_reaches_the_driver(head, tmp_path):
    words = ["m=[a,b]", 'x="{0..3}*"', "'a  b'", "", "$(id) `id` ${out}", '\\"', "~%41\t\né🐱"]
    code = "import json, sys; open(sys.argv[1], 'w').write(json.dumps(sys.argv[2:]))"
    submit(head, build_entrypoint(["python", "-c", code, str(tmp_path / "words"), *words]))
    assert json.loads((tmp_path / "words").read_text()) == words


def test_a_rendered_rayjob_computes_the_table_of_a_local_run(
    head, guide_table, tmp_path, monkeypatch
):
    monkeypatch.chdir(guide_table.folder)
    kuberay = build_preset_backend(
        "kuberay", "submit.gpus=0", "submit.cpus=1", "submit.max_workers=1"
    )
    command = ["run", f"{Path.cwd()}/tars/*.tar", *guide_table.settings, f"out={tmp_path}"]
    manifest = yaml.safe_load(kuberay.preview(compose_job(command, kuberay), "x"))
    submit(head, manifest["spec"]["entrypoint"])
    guide_table.assert_equal(tmp_path)
