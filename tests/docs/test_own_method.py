"""The functions of docs/own-method.md give their libraries' own heatmaps in a run."""

import copy
import io
import re
import runpy
import zlib

import numpy as np
import pyarrow.parquet as pq
import pytest
import timm
import torch
import torchvision
from PIL import Image

from pixel_quorum.inference.players import decode_heatmap
from tests.support.commands import run_job_inline
from tests.support.hub import skip_without_hub
from tests.support.processes import ROOT

CODE = re.findall(r"```python\n(.*?)```", (ROOT / "docs/own-method.md").read_text(), re.DOTALL)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:Input Tensor 0 did not already require")
@pytest.mark.parametrize(
    ("name", "functions"),
    [
        ("resnet18", ["ours", "cam", "smooth", "relevance"]),
        ("vit_tiny_patch16_224", ["smooth"]),
    ],
)
def test_a_run_gives_the_heatmaps_of_a_plain_call(
    name, functions, photographs, tmp_path, monkeypatch, one_thread
):
    with skip_without_hub():
        network = timm.create_model(name, pretrained=True).eval()
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(network))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "mine.py").write_text("\n".join(CODE))
    (tmp_path / "photos").mkdir()
    for key, content in zip("ab", photographs.values(), strict=False):
        Image.open(io.BytesIO(content)).convert("RGB").save(f"photos/{key}.png")

    def evaluate(out, *methods):
        settings = ("players.grid=2", f"methods=[{','.join(methods)}]", f"out={out}")
        assert run_job_inline("run", "report=false", "photos", f"model={name}", *settings) == 0
        return pq.read_table(f"{out}/results").drop_columns("seconds").to_pylist()

    rows = evaluate("with", *(f"mine.py:{x}" for x in functions), "gradcam", "saliency")
    others = [row for row in rows if row["method"] not in functions]
    for row, expected in zip(others, evaluate("without", "gradcam", "saliency"), strict=True):
        # The methods share points of their curves, so the batches and their rounding differ.
        for column in ("probability", "log_odds", "auc_probability", "value"):
            assert row.pop(column) == pytest.approx(expected.pop(column), abs=1e-4)
        assert row == expected
    own = {(row["method"], row["key"]): row for row in rows if row["method"] in functions}
    assert len(own) == 2 * len(functions)
    for (method, key), row in own.items():
        images = transform(Image.open(f"photos/{key}.png"))[None]
        torch.manual_seed(np.random.default_rng([0, zlib.crc32(key.encode())]).integers(2**32))
        function = runpy.run_path("mine.py")[method]
        heat = function(copy.deepcopy(network), images, torch.tensor([row["target"]]))
        heat_1HW = torch.as_tensor(heat).detach().view(-1, 224, 224).sum(0, keepdim=True)
        scores_N = torch.nn.functional.avg_pool2d(heat_1HW, 112).flatten()
        np.testing.assert_allclose(row["scores"], scores_N, rtol=1e-4)
        expected_hw = torch.nn.functional.avg_pool2d(heat_1HW, 4)[0]
        stored_hw = decode_heatmap(row["heat"])
        assert np.corrcoef(stored_hw.flatten(), expected_hw.flatten())[0, 1] > 0.9999


@pytest.mark.thorough
def test_the_function_for_zennit_gives_the_relevance_of_the_network_that_zennit_knows(one_thread):
    from zennit.attribution import Gradient
    from zennit.composites import EpsilonPlusFlat
    from zennit.torchvision import ResNetCanonizer

    with skip_without_hub():
        network = timm.create_model("resnet18.a1_in1k", pretrained=True).eval()
    known = torchvision.models.resnet18().eval()
    known.load_state_dict(network.state_dict())
    images = torch.randn(1, 3, 64, 64, generator=torch.Generator().manual_seed(0))
    with Gradient(known, EpsilonPlusFlat(canonizers=[ResNetCanonizer()])) as explainer:
        _, expected = explainer(images, torch.eye(1000)[[7]])
    exec("\n".join(CODE), functions := {})
    relevance = functions["relevance"](network, images, torch.tensor([7]))
    torch.testing.assert_close(relevance, expected)
