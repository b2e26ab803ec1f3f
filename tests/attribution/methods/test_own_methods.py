"""Users' own methods: gradient code in plugins, Captum's classes by name, and stored heatmaps."""

import io
import json
import tarfile
import warnings
import zlib
from dataclasses import dataclass
from pathlib import Path

import fsspec
import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from captum import attr
from PIL import Image
from torch import nn
from torchvision.models.googlenet import Inception

from pixel_quorum.api import explain
from pixel_quorum.attribution.methods import HeatMap
from pixel_quorum.attribution.methods.captum import Captum
from pixel_quorum.errors import UsageError
from pixel_quorum.studies.base.registry import build_checks
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.one_image import build_curves_work
from tests.support.processes import run_job

pytestmark = pytest.mark.filterwarnings("ignore:images. The normalisation")
SETTINGS = ("pets", *pets.SETTINGS, "players.grid=4", "target=label", "label_check=skip")
KEYS = {"dog/001": 1, "cat/000": 0, "cat/002": 0}
CLASSES = ("Saliency", "DeepLift", "GradientShap")


@pytest.fixture
def network():
    layers = [nn.Conv2d(3, 4, 3, padding=1), nn.ReLU(), nn.AdaptiveAvgPool2d(1), nn.Flatten()]
    return nn.Sequential(*layers, nn.Linear(4, 3)).eval()


def compute_with_grad(function, x):
    x = x.clone().requires_grad_()
    return torch.autograd.grad(function(x), x)[0]


def compute_with_second_graph(function, x):
    x = x.clone().requires_grad_()
    (gradient,) = torch.autograd.grad(function(x), x, create_graph=True)
    return torch.autograd.grad((gradient * x).sum(), x)[0]


@pytest.mark.parametrize(
    "differentiate",
    [
        compute_with_grad,
        compute_with_second_graph,
        lambda function, x: torch.func.grad(function)(x),
        lambda function, x: torch.func.jacrev(function)(x),
        lambda function, x: torch.autograd.functional.jacobian(function, x, vectorize=True),
    ],
)
def test_any_gradient_code_works_in_a_plugin(network, differentiate):
    @dataclass(frozen=True)
    class Gradient(HeatMap):
        def heatmaps(self, model, images_BCHW, targets):
            return differentiate(lambda x: model.module(x)[:, 0].sum(), images_BCHW).sum(1).detach()

    image_1CHW = torch.randn(1, 3, 8, 8)
    expected_1HW = compute_with_grad(lambda x: network(x)[:, 0].sum(), image_1CHW).sum(1)
    result = explain(network, image_1CHW, target=0, method=Gradient(), grid=4)
    expected_N = nn.functional.avg_pool2d(expected_1HW, 2).flatten()
    np.testing.assert_allclose(result.scores[0], expected_N, atol=1e-6)


def test_a_mistake_in_a_plugin_names_its_line_before_the_run(small_model):
    @dataclass(frozen=True)
    class Mistaken(HeatMap):
        def heatmaps(self, model, images_BCHW, targets):
            return nn.functional.linear(images_BCHW, images_BCHW)

    line = Mistaken.heatmaps.__code__.co_firstlineno + 1
    with pytest.raises(UsageError, match=f"methods.mine: The plugin .* {__file__}, line {line}: "):
        build_checks(build_curves_work(small_model, methods={"mine": Mistaken()})).check_settings()


@pytest.mark.parametrize(
    ("name", "arguments"),
    [
        *((name, {}) for name in (*CLASSES, "DeepLiftShap", "InputXGradient", "GuidedBackprop")),
        *((name, {}) for name in ("Deconvolution", "FeatureAblation", "KernelShap", "NoiseTunnel")),
        *((name, {}) for name in ("LayerGradCam", "GuidedGradCam", "LayerActivation")),
        ("IntegratedGradients", {"n_steps": 4}),
        ("Occlusion", {"sliding_window_shapes": [3, 4, 4], "strides": 4}),
        ("NeuronGradient", {"neuron_selector": [1, 3, 3]}),
    ],
)
def test_a_class_of_captum_runs_reproducibly_and_leaves_the_generators_alone(
    network, name, arguments
):
    method = Captum(name=name, arguments=arguments, layer="0")
    image_1CHW = torch.randn(1, 3, 8, 8)
    first = explain(network, image_1CHW, method=method, grid=2)
    states = (np.random.get_state()[1].tolist(), torch.get_rng_state().tolist())
    second = explain(network, image_1CHW, method=method, grid=2)
    np.testing.assert_array_equal(first.scores, second.scores)
    assert states == (np.random.get_state()[1].tolist(), torch.get_rng_state().tolist())


class Functional(nn.Module):
    """Calls its activation and its pooling as functions."""

    def __init__(self, activate):
        super().__init__()
        torch.manual_seed(0)
        self.first, self.second = nn.Conv2d(3, 4, 3, padding=1), nn.Conv2d(4, 4, 3, padding=1)
        self.activate, self.head = activate, nn.Linear(4, 3)

    def forward(self, x):
        x = nn.functional.max_pool2d(self.activate(self.first(x)), 2)
        return self.head(self.activate(self.second(x)).mean((2, 3)))


@pytest.mark.parametrize("relu", [torch.relu, torch.Tensor.relu_, nn.functional.relu])
@pytest.mark.parametrize("name", ["GuidedBackprop", "Deconvolution", "GuidedGradCam", "DeepLift"])
def test_captum_changes_functions_as_it_changes_modules(name, relu):
    network, image_1CHW = Functional(relu), torch.randn(1, 3, 8, 8)
    # Without a copy between two hooked layers, Captum would lose the rule of the second.
    layers = (network.first, nn.ReLU(), nn.ZeroPad2d(0), nn.MaxPool2d(2), network.second, nn.ReLU())
    twin = nn.Sequential(*layers, nn.AdaptiveAvgPool2d(1), nn.Flatten(), network.head)
    explainer = getattr(attr, name)(twin, *[network.first] * (name == "GuidedGradCam"))
    with warnings.catch_warnings(action="ignore"):
        expected_1HW = explainer.attribute(image_1CHW, target=2).sum(1).detach()
    result = explain(network, image_1CHW, 2, method=Captum(name=name, layer="first"), grid=8)
    assert expected_1HW.any()
    np.testing.assert_allclose(result.scores[0], expected_1HW.flatten(), atol=1e-7, rtol=1e-3)


@pytest.mark.parametrize("activate", [nn.GELU(), nn.SiLU(inplace=True), torch.tanh])
def test_deeplift_splits_the_change_of_the_logit_with_any_activation(activate):
    network, image_1CHW = Functional(activate), 3 * torch.randn(1, 3, 8, 8)
    network.second = Inception(4, 1, 2, 1, 2, 1, 1).eval()
    network.second.branch4[0] = nn.ReLU()  # It shares its input with the other branches.
    result = explain(network, image_1CHW, 2, method=Captum(name="DeepLift"), grid=8)
    change = (network(image_1CHW) - network(0 * image_1CHW))[0, 2].item()
    assert float(sum(result.scores[0])) == pytest.approx(change, rel=1e-3)


@pytest.mark.parametrize(
    ("name", "cause"), [("GuidedBackprop", "has none"), ("DeepLift", "no rule for attention")]
)
def test_captum_is_refused_where_it_has_no_rule(name, cause):
    network = Functional(lambda x: x * x.mean(1, keepdim=True).sigmoid())
    with pytest.raises(UsageError, match=cause):
        explain(network, torch.randn(1, 3, 8, 8), method=Captum(name=name), grid=2)


def test_captum_counts_its_passes_and_suggests_names(network):
    image_1CHW = torch.randn(1, 3, 8, 8)
    result = explain(network, image_1CHW, method="captum.IntegratedGradients", grid=2)
    assert result.attributions[0]["insertion"].evaluations == 50
    with pytest.raises(UsageError, match=r"no class Deeplift.*DeepLift"):
        explain(network, image_1CHW, method="captum.Deeplift", grid=2)


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    animals = [{"name": key.partition("/")[0]} for key in sorted(KEYS, key=lambda key: key[-1])]
    pets.save_pets(Path("pets"), animals, with_boxes=False)
    torch.save(pets.network(grass=3).state_dict(), "pets.pth")


def encode_array(array) -> bytes:
    buffer = io.BytesIO()
    np.save(buffer, array)
    return buffer.getvalue()


def compute_captum_files(name):
    """Run Captum in a plain loop, and return the content of a file for each image."""
    files = {}
    for key, label in KEYS.items():
        pixels_CHW = torch.tensor(np.array(Image.open(f"pets/{key}.png"))).permute(2, 0, 1)
        image_1CHW = ((pixels_CHW / 255 - 0.5) / 0.5)[None].requires_grad_()
        seed = int(np.random.default_rng([0, zlib.crc32(key.encode())]).integers(2**32))
        explainer = getattr(attr, name)(pets.network(grass=3))
        np.random.seed(seed)
        torch.manual_seed(seed)
        options = {"baselines": torch.zeros(2, 3, 32, 32)} if name == "GradientShap" else {}
        values = explainer.attribute(image_1CHW, target=label, **options)
        files[f"{key}.npy"] = encode_array(values[0].detach().numpy())
    return files


def write_files(location, files):
    if location.endswith(".tar"):
        with fsspec.open(location, "wb") as stream, tarfile.open(fileobj=stream, mode="w") as tar:
            for name, content in files.items():
                member = tarfile.TarInfo(name)
                member.size = len(content)
                tar.addfile(member, io.BytesIO(content))
        return
    for name, content in files.items():
        with fsspec.open(f"{location}/{name}", "wb") as file:
            file.write(content)


def read_rows(out="run"):
    rows = pq.read_table(f"{out}/results").to_pylist()
    by_id = {(row["method"], row["key"], row["objective"]): row for row in rows}
    assert len(by_id) == len(rows)
    return by_id


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 2])
def test_captum_by_name_gives_the_rows_of_its_stored_heatmaps(project, workers, forked_worker_env):
    methods, paths = [], []
    for name, location in zip(CLASSES, ("a", "b.tar", "c/0.tar"), strict=True):
        write_files(location, compute_captum_files(name))
        methods += [f"captum.{name}", f"heatmaps.Stored{name}"]
        paths.append(f"methods.Stored{name}.path={location.removesuffix('/0.tar')}")
    cluster = ("cluster.threads=1", f"cluster.actors={workers}", "engine.images_in_flight=1")
    arguments = ("model.weights=pets.pth", f"methods=[{','.join(methods)}]", "tracking=disabled")
    place = {"cwd": Path.cwd(), "env": forked_worker_env}
    run_job("run", "report=false", *SETTINGS, *cluster, *arguments, *paths, "out=run", **place)
    rows = read_rows()
    for name in CLASSES:
        for key in KEYS:
            for objective in ("insertion", "deletion"):
                by_name, stored = rows[name, key, objective], rows[f"Stored{name}", key, objective]
                assert by_name["status"] == "ok" and by_name["order"] == stored["order"]
                np.testing.assert_allclose(by_name["scores"], stored["scores"], atol=1e-6)
                assert by_name["auc_probability"] == pytest.approx(stored["auc_probability"])


def score_heatmaps(path, *arguments):
    methods = ("methods=[heatmaps,random_0]", f"methods.heatmaps.path={path}", "max_failed=1")
    settings = (*SETTINGS, "model.weights=pets.pth", *methods, *arguments, "out=run")
    assert run_job_inline("run", "report=false", *settings) == 0
    return read_rows()


@pytest.mark.parametrize("location", ["maps", "maps.tar", "memory://maps", "memory://m/0.tar"])
def test_only_the_rows_of_a_changed_heatmap_are_computed_again(project, location):
    ramp_HW = np.arange(32 * 32).reshape(32, 32)
    files = {"cat/000.npy": encode_array(ramp_HW), "cat/002.npy": encode_array(ramp_HW[:7, :20])}
    write_files(location, files)
    path = location.removesuffix("/0.tar")
    before = score_heatmaps(path)
    assert before["heatmaps", "cat/000", "insertion"]["order"] == list(range(15, -1, -1))
    assert "has 7x20 pixels" in before["heatmaps", "cat/002", "insertion"]["error"]
    assert "has no file 'dog/001.npy'" in before["heatmaps", "dog/001", "deletion"]["error"]

    write_files(location, {f"{key}.npy": encode_array(-ramp_HW[..., None]) for key in KEYS})
    for (method, key, objective), row in score_heatmaps(path).items():
        if method == "heatmaps":
            assert row["order"] == list(range(16))
        else:
            assert row == before[method, key, objective]


def test_a_heatmap_of_the_images_own_size_is_resized_like_the_image(project):
    ramp = Image.fromarray(np.arange(256, dtype=np.uint8).reshape(16, 16).repeat(2, 0).repeat(2, 1))
    for key in KEYS:
        Path(f"maps/{key}").parent.mkdir(parents=True, exist_ok=True)
        ramp.save(f"maps/{key}.png")
    smaller_input = "model.preprocessing.input_size=[3,16,16]"
    rows = score_heatmaps("maps", "methods.heatmaps.extension=png", smaller_input)
    assert rows["heatmaps", "dog/001", "insertion"]["order"] == list(range(15, -1, -1))


def test_a_missing_folder_of_heatmaps_stops_the_run_at_once(project):
    with pytest.raises(UsageError, match=r"methods\.heatmaps.*absent"):
        score_heatmaps("absent")


@pytest.mark.slow
def test_a_sweep_and_a_check_tell_reused_heatmaps_from_renewed_ones(project, monkeypatch, capsys):
    torch.save(pets.network(grass=3.01).state_dict(), "new.pth")
    ramp_hw = np.arange(16).reshape(4, 4)
    write_files("maps", {f"{key}.png.npy": encode_array(ramp_hw) for key in KEYS})
    methods = ("methods=[heatmaps]", "methods.heatmaps.path=maps")
    sweep = ("-m", "model.weights=pets.pth,new.pth", "tracking=disabled", "out=sweep")
    assert run_job_inline("run", "report=false", *SETTINGS, *methods, *sweep) != 0
    output = "".join(capsys.readouterr())
    assert output.count("3 of 3 images: 3 by name") == 1 and "the same files" in output
    assert len(pq.read_table("sweep/results")["weights"].unique()) == 1

    def run_check():
        settings = ("baseline=run", "model.weights=new.pth", "label_check=skip", "out=night")
        run_job_inline("reevaluate", *settings, "plugins=[tests]")
        quantities = json.loads(Path("night/verdict.json").read_text())["quantities"]
        return {(entry["n"], entry["mean"]) for entry in quantities if entry["kind"] == "orders"}

    run_job_inline("run", "report=false", *SETTINGS, *methods, "model.weights=pets.pth", "out=run")
    assert run_check() == {(0, None)}
    write_files("maps", {f"{key}.png.npy": encode_array(-ramp_hw) for key in KEYS})
    assert run_check() == {(3, 1)}  # All top patches are replaced.
