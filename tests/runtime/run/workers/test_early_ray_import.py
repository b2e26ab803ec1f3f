"""An embedded Ray stays on loopback even if the user's code imports Ray before the run does."""

import os
import subprocess
import sys

import pytest


@pytest.mark.thorough
@pytest.mark.parametrize(("settings", "value"), [([], "0"), (["cluster=ray"], "None")])
def test_only_an_embedded_ray_is_confined_before_the_users_code_is_imported(
    settings, value, tmp_path
):
    (tmp_path / "mine.py").write_text(
        "import os\nraise RuntimeError(os.environ.get('RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER'))"
    )
    (tmp_path / "a.tar").touch()
    command = ["-m", "pixel_quorum", "run", "a.tar", "methods=[mine.py:ours]", *settings]
    environment = {name: own for name, own in os.environ.items() if not name.startswith("RAY_")}
    process = subprocess.run(
        [sys.executable, *command], cwd=tmp_path, env=environment, capture_output=True, text=True
    )
    assert f"line 2: {value}." in process.stderr
