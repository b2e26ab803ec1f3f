"""Run the heatmap methods of conf/methods through the engine, on each kind of model."""

import pytest
import torch
from safetensors.torch import save_file
from torch import nn

from pixel_quorum.inference.game import Game, Outputs, drive_coroutine
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models import Model
from pixel_quorum.models.dual_encoder import DualEncoder
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.runtime.config.composition import load_preset
from pixel_quorum.studies.base import work
from tests.support.games import compute_heatmaps_in_engine, sharpen_attention

pytestmark = pytest.mark.usefixtures("one_thread")

REDUCED_FORWARDS = {
    "rise": 40,
    "rise_1000": 40,
    "rise_400": 40,
    "smoothgrad": 4,
    "squaregrad": 4,
    "vargrad": 4,
}
REDUCED_FORWARDS |= {"integrated_gradients": 4, "scorecam": 20}
ATTENTION_METHODS = ("rollout", "chefer", "legrad", "grad_eclip", "tokentm", "libra_fullgrad_plus")
CONTROLS = ("center_gaussian",)
NAMES = (
    *("saliency", "input_x_gradient", "smoothgrad", "squaregrad", "vargrad"),
    *("integrated_gradients", "gradcam", "gradcam_moxi", "gradcam_pp", "layercam", "xgradcam"),
    *("hirescam", "eigencam", "scorecam", "rise", "occlusion", *ATTENTION_METHODS, *CONTROLS),
)
SIDE = 80
WIDTHS = {"test_efficientnet": 256, "test_vit": 64}


def build_method(name: str):
    node = load_preset("methods", name)
    if name in REDUCED_FORWARDS:
        node[name]["forwards"] = REDUCED_FORWARDS[name]
    if name == "occlusion":
        node[name] |= {"patch": 20, "stride": 20}
    return work.build_methods({"methods": node})[name]


@pytest.fixture(scope="module", params=["test_efficientnet", "test_vit", "dual test_vit"])
def model(request, tmp_path_factory):
    dual, _, name = request.param.rpartition(" ")
    settings = {"name": name, "weights": "random", "kwargs": {"num_classes": 0 if dual else 5}}
    settings["preprocessing"] = {"input_size": (3, SIDE, SIDE)}
    settings["kwargs"] |= {"img_size": SIDE} if name == "test_vit" else {}
    if not dual:
        model = TimmModel(**settings).load()
        return sharpen_attention(model) if name == "test_vit" else model
    path = str(tmp_path_factory.mktemp("dual") / "prototypes.safetensors")
    rows_KD = torch.randn(5, WIDTHS[name], generator=torch.Generator().manual_seed(0))
    save_file({"prototypes": rows_KD}, path)
    return sharpen_attention(DualEncoder(**settings, prototypes=path, scale=10.0).load())


@pytest.mark.sampled(every=4)
@pytest.mark.thorough
@pytest.mark.parametrize("name", NAMES)
def test_heatmaps_are_valid_and_independent_of_batching(name, model):
    if name in ATTENTION_METHODS and model.name.startswith("test_efficientnet"):
        pytest.skip("A CNN has no attention.")
    size = model.preprocessing["input_size"]
    images = list(torch.randn(2, *size, generator=torch.Generator().manual_seed(5)))
    maps, engine = compute_heatmaps_in_engine(model, build_method(name), images, [1, 3])
    single_maps, _ = compute_heatmaps_in_engine(
        model, build_method(name), images[1:], [3], tokens_per_batch=150
    )
    for heat_HW in maps:
        assert heat_HW.shape == model.input_hw and heat_HW.isfinite().all()
        assert heat_HW.max() > heat_HW.min()
    largest = float(maps[1].abs().max())
    torch.testing.assert_close(maps[1], single_maps[0], atol=2e-3 * largest, rtol=2e-3)
    assert engine.counters.forwards <= 2 * build_method(name).most_forwards(49)


class ConstantModel(nn.Module):
    """A model with a constant output and zero gradients, whose feature map still varies."""

    def __init__(self):
        super().__init__()
        self.maps = nn.Conv2d(3, 2, 4, stride=4, bias=False)

    def forward(self, x_BCHW):
        return 0 * self.maps(x_BCHW).mean((2, 3)) + torch.tensor([1.0, 2.0])


@pytest.mark.parametrize("name", [n for n in NAMES if n not in (*ATTENTION_METHODS, *CONTROLS)])
def test_constant_model_gives_an_empty_heatmap(name):
    if name in ("rise", "scorecam", "eigencam"):
        pytest.skip("A sum of masks or of channels is never constant.")
    with torch.random.fork_rng():
        torch.manual_seed(0)
        module = ConstantModel().requires_grad_(False)
    preprocessing = {"input_size": (3, 48, 48), "mean": (0.5,) * 3, "std": (0.5,) * 3}
    model = Model(module=module, preprocessing=preprocessing, cam_layer="maps")
    image_CHW = torch.randn(3, 48, 48, generator=torch.Generator().manual_seed(2))
    zeros = torch.zeros(2, 1)
    game = Game(
        n_players=4,
        key="key",
        ends=Outputs.from_tensors((1,), zeros, zeros, zeros[:, 0]),
        view=View(image_CHW, preprocessing),
        regions_HW=PatchGrid(grid=2).cut(48, 48),
    )

    def answer(request):
        outputs = request.program.launch(model, [request.rows], lambda forwards: None)
        return request.program.answer(outputs, [request.rows])[0]

    explanation = drive_coroutine(build_method(name).explain(game), answer)
    assert explanation["insertion"].details == {"empty_heatmap": True}
