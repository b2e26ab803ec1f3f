"""`compare_methods` runs the main job from Python."""

import pyarrow.parquet as pq
import pytest
import torch
from torchvision.datasets import ImageFolder
from torchvision.transforms import Compose, Normalize, ToTensor

import pixel_quorum
from pixel_quorum import UsageError, api
from tests.support import pets
from tests.support.commands import WITHOUT_RAY, run_job_inline


@pytest.mark.slow
def test_a_module_and_a_dataset_give_the_rows_of_the_command(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pets.save_pets(tmp_path / "pets", [{"name": "cat"}, {"name": "dog"}], with_boxes=False)
    torch.save(pets.network().state_dict(), "pets.pth")
    arguments = ("model.weights=pets.pth", "methods=[moxi_fast,saliency]", "out=command")
    run_job_inline("run", "report=false", "pets", *pets.SETTINGS, *arguments)

    dataset = ImageFolder("pets", Compose([ToTensor(), Normalize([0.5] * 3, [0.5] * 3)]))
    settings = ["players.grid=2", "plugins=[tests]", "metrics=[regions]", *WITHOUT_RAY]
    for methods in ("moxi_fast", ["saliency"]):
        result = pixel_quorum.compare_methods(
            pets.network(), dataset, methods=methods, out="python", settings=settings, verbose=False
        )
    assert set(result.rows["method"].to_pylist()) == {"saliency"}
    stored = pq.read_table("python/summary.parquet")
    assert result.aucs["auc_probability"] == stored["auc_probability"]
    assert result.curves["mean"] == pq.read_table("python/curves.parquet")["mean"]
    mean = f"{stored['auc_probability'][0].as_py():.3f}"
    html = result._repr_html_()
    assert mean in repr(result) and mean in html and html.count("<svg") == 1

    columns = ["method", "objective", "label", "order", "interaction", "probability"]
    ours, expected = (pixel_quorum.load_comparison(out).rows for out in ("python", "command"))
    assert len(ours) == 8 and ours.select(columns) == expected.select(columns)


@pytest.mark.parametrize("methods", [[], [3], {"mine": None}])
def test_methods_must_be_names_or_functions(tmp_path, methods):
    with pytest.raises(UsageError, match="methods: Pass a list of names"):
        pixel_quorum.compare_methods("resnet18", "photos", methods=methods, out=tmp_path)


def test_a_directory_without_curves_is_refused(tmp_path):
    with pytest.raises(UsageError, match="has no curves"):
        pixel_quorum.load_comparison(tmp_path)


@pytest.mark.parametrize("package", [pixel_quorum, api])
def test_dir_lists_the_api(package):
    assert {"audit", "compare_methods", "explain"} <= set(dir(package))
    assert all(hasattr(package, name) for name in dir(package))
