"""A target such as `rank2` explains the class with each image's second highest logit."""

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image
from torch import nn

from pixel_quorum import explain
from pixel_quorum.errors import UsageError
from pixel_quorum.studies.base.work import resolve_target
from tests.support.commands import STATEMENTS, run_job_inline

PREPROCESSING = "input_size:[3,16,16],mean:[0,0,0],std:[1,1,1],crop_pct:1.0,crop_mode:center"


def build_network() -> nn.Module:
    """Return a network whose logits are the mean red, green and blue."""
    head = nn.Linear(3, 3, bias=False)
    head.weight.data = torch.eye(3)
    return nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten(), head)


def test_a_rank_is_neither_a_class_nor_another_name_of_the_prediction():
    assert resolve_target("rank1", ["cat"]) == "prediction"
    with pytest.raises(UsageError, match="also the name of the class 1"):
        resolve_target("rank2", ["rank1", "rank2"])
    with pytest.raises(UsageError, match="'rank2' for the runner-up"):
        resolve_target("second", ["cat"])


@pytest.mark.thorough
def test_a_run_explains_the_runner_up_of_each_image(tmp_path, capsys):
    colours = {"a": (200, 100, 0), "b": (100, 0, 200), "c": (0, 200, 100), "d": (200, 50, 50)}
    (tmp_path / "images").mkdir()
    for key, colour in colours.items():
        Image.new("RGB", (16, 16), colour).save(tmp_path / "images" / f"{key}.png")
    torch.save(build_network().state_dict(), tmp_path / "net.pth")
    arguments = [
        *(str(tmp_path / "images"), "model=module", f"model.name={__name__}.build_network"),
        *(f"model.weights={tmp_path}/net.pth", STATEMENTS[1], "label_check=skip"),
        f"model.preprocessing={{{PREPROCESSING},interpolation:bilinear}}",
        *("players.grid=2", "methods=[saliency]", "report=false", f"out={tmp_path}/run"),
    ]
    assert run_job_inline("run", *arguments, "target=rank2") == 0
    assert "the runner-up class" in capsys.readouterr().out
    for row in pq.read_table(tmp_path / "run/results").to_pylist():
        logits_K = np.array(colours[row["key"][0]]) / 255
        assert row["target"] == np.argsort(-logits_K, kind="stable")[1]
        whole = row["probability"][-1 if row["objective"] == "insertion" else 0]
        assert whole == pytest.approx(np.exp(logits_K[row["target"]]) / np.exp(logits_K).sum())
    with pytest.raises(UsageError, match="only 3 outputs"):
        run_job_inline("run", *arguments, "target=rank4")


@pytest.mark.thorough
@pytest.mark.filterwarnings("ignore::UserWarning")
def test_explain_ranks_the_classes_of_unclipped_tensors():
    images_BCHW = torch.tensor([[2.0, 2.5, 2.2], [2.5, 2.2, 2.0]]).view(2, 3, 1, 1)
    images_BCHW = images_BCHW + torch.linspace(-0.5, 0.5, 16).expand(2, 3, 16, 16)
    result = explain(
        build_network(), images_BCHW, ["rank2", "rank3"], "saliency", grid=2, output="softmax"
    )
    assert list(result.target) == [2, 2] and list(result.prediction) == [1, 0]
