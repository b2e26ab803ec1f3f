"""What a command prints through the logging system."""

from PIL import Image

from tests.support.processes import run_job


def test_a_warning_about_a_list_is_printed_once(tmp_path):
    Image.new("RGB", (32, 32)).save(tmp_path / "a.png")
    (tmp_path / "images.csv").write_text("path,label,camera\na.png,0,left\n")
    model = ["model=timm", "model.name=resnet18", "model.weights=random"]
    process = run_job("check", "dataset=images.csv", *model, "methods=[random_0]", cwd=tmp_path)
    assert (process.stdout + process.stderr).count("kept as attributes: camera") == 1
