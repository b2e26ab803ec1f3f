"""What a command prints through the logging system."""

import pytest
from PIL import Image

from tests.support.colour_network import SETTINGS
from tests.support.processes import run_job

pytestmark = pytest.mark.thorough
WARNING = "kept as attributes: camera"


@pytest.fixture
def image_list(tmp_path):
    Image.new("RGB", (32, 32), "red").save(tmp_path / "a.png")
    (tmp_path / "images.csv").write_text("path,label,camera\na.png,0,left\n")
    return tmp_path / "images.csv"


def test_an_audit_prints_a_warning_about_its_list_once(image_list, tmp_path, shared_ray):
    settings = [*SETTINGS, "findings.enabled=false", "engine.ranking=fp32", f"out={tmp_path}/run"]
    process = run_job("audit", str(image_list), *settings, shared_ray)
    assert (process.stdout + process.stderr).count(WARNING) == 1


def test_hydras_default_logging_writes_a_file_into_the_working_directory(image_list, tmp_path):
    settings = [f"dataset={image_list}", *SETTINGS, "methods=[random_0]"]
    run_job("check", *settings, "hydra/job_logging=default", cwd=tmp_path)
    (log,) = tmp_path.glob("*.log")
    assert WARNING in log.read_text()
