"""Sound set-ups run without a refusal or a warning, and mistaken guesses are not let through.

The images are crops of three photographs. The fine-tuned network is a released MobileNet whose head
was fitted to other crops of them.
"""

import re
from contextlib import chdir
from pathlib import Path

import numpy as np
import pytest
import timm
import torch
from PIL import Image
from safetensors.torch import save_file
from skimage import data as photographs
from torch import nn
from torchvision import transforms

import pixel_quorum
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.models.timm import TimmModel
from tests.preflight.trained_models import read_fix
from tests.support.commands import run_job_inline
from tests.support.dataset_forms import FORMS, WORDNET_IDS, write_forms
from tests.support.hub import skip_without_hub

pytestmark = pytest.mark.usefixtures("one_thread")
ARCHITECTURE = "mobilenetv3_small_100"
CLASSES = {
    "cat": (photographs.chelsea, 285),
    "cup": (photographs.coffee, 967),
    "tripod": (photographs.camera, 872),
}
N_PER_CLASS = 3
FUNCTIONS = """
import timm

def network():
    return timm.create_model("mobilenetv3_small_100", num_classes=3)

def cam(model, images, targets):
    from pytorch_grad_cam import GradCAMPlusPlus
    from pytorch_grad_cam.utils.model_targets import ClassifierOutputTarget

    with GradCAMPlusPlus(model, [model.blocks[-1]]) as explainer:
        return explainer(images, [ClassifierOutputTarget(target) for target in targets])

def saliency(model, images, targets):
    from captum.attr import Saliency

    return Saliency(model).attribute(images, target=targets)

def layer_cam(model, images, targets):
    from captum.attr import LayerGradCam

    return LayerGradCam(model, model.blocks[-1]).attribute(images, targets, relu_attributions=True)

def gradient(model, images, targets):
    from zennit.attribution import Gradient

    with Gradient(model) as explainer:
        return explainer(images, lambda logits: (0 * logits).scatter(1, targets[:, None], 1))[1]
"""
RELEASED = f"model={ARCHITECTURE}"
AS_RELEASE = (RELEASED, "model.preprocessing=release")
TUNED = (*AS_RELEASE, "model.weights=tuned.pth")
RECORDED = (*AS_RELEASE, "model.weights=recorded.pth")
SOFTMAX = "model.output=softmax"
GEOMETRY = "input_size:[3,224,224],crop_pct:0.875,crop_mode:center,interpolation:bicubic"
OWN = ("model=module", "model.name=panel_code.network", "model.weights=tuned.pth")
STATED = f"model.preprocessing={{{GEOMETRY},mean:[.485,.456,.406],std:[.229,.224,.225]}}"
LABEL = "target=label"
SETUPS = {
    **{
        f"released, {form}": (*FORMS[form], RELEASED, LABEL)
        for form in ("folder", "list with names", "pattern", "timm", "CLIP-benchmark", "hub")
    },
    "released, a subset that is numbered from 0": ("renumbered/*.tar", RELEASED),
    "released, no labels": ("loose", RELEASED),
    "released, folders of days": ("days", RELEASED),
    "released, a single class folder": ("espresso", RELEASED, LABEL),
    "released ResNet, default methods": ("photos", "model=resnet18", "methods=[gradcam,moxi_fast]"),
    "released ViT": ("loose", "model=vit_tiny_patch16_224", "masking=token_drop"),
    "released by transformers": ("photos", "model=microsoft/resnet-50", "dataset.limit=1"),
    "released, grad-cam": ("photos", RELEASED, "methods=[panel_code.py:cam]", LABEL),
    "released, Captum": ("loose", RELEASED, "methods=[panel_code.py:saliency]"),
    "tuned, folder": ("named", *TUNED),
    "tuned, folder, labels explained": ("named", *TUNED, LABEL),
    "tuned, a class by its name": ("named", *TUNED, "target=cup"),
    "tuned, one image of each class": ("few", *TUNED, LABEL),
    "tuned, list of names with a further column": ("named.csv", *TUNED, LABEL),
    "tuned, list of numbers": ("named.txt", *TUNED, LABEL),
    "tuned, tars": ("data/named/*.tar", *TUNED, LABEL),
    "tuned, no labels": ("loose", *TUNED, SOFTMAX),
    "tuned, folders of days": ("days", *TUNED, SOFTMAX),
    "tuned, folders of cameras": ("cameras", *TUNED, SOFTMAX),
    "tuned, Captum": ("named", *TUNED, "methods=[panel_code.py:layer_cam]", LABEL),
    "tuned, zennit": ("named.txt", *TUNED, "methods=[panel_code.py:gradient]"),
    "recorded classes, a single class folder": ("single", *RECORDED, SOFTMAX, LABEL),
    "recorded classes, a class called none": (
        "none.csv",
        *AS_RELEASE,
        "model.weights=none.pth",
        LABEL,
    ),
    "recorded classes, numbers": ("numbers", *AS_RELEASE, "model.weights=numbers.pth", LABEL),
    "own network, folder": ("named", *OWN, STATED, LABEL),
    "own network, no labels": ("loose", *OWN, STATED, SOFTMAX),
    "own network, normalisation in its checkpoint": (
        *("loose", *OWN[:2], "model.weights=wrapped.pth"),
        *(f"model.preprocessing={{{GEOMETRY}}}", SOFTMAX),
    ),
}


def crop(name: str, rng: np.random.Generator) -> Image.Image:
    image = Image.fromarray(CLASSES[name][0]()).convert("RGB")
    left, top, right, bottom = rng.uniform(0, 0.08, 4) * (2 * image.size)
    return image.crop((left, top, image.width - right, image.height - bottom)).resize((300, 240))


def save_images(rng: np.random.Generator) -> None:
    lines = {"named.csv": ["path,label,camera"], "named.txt": [], "none.csv": ["path,label"]}
    for label, (name, (_, output)) in enumerate(CLASSES.items()):
        for number in range(N_PER_CLASS):
            folders = [f"photos/{WORDNET_IDS[output]}", f"named/{name}", "loose"]
            folders += [f"days/2024-05-0{(label + 2 * number) % 5 + 1}", f"cameras/camera{number}"]
            folders += [f"numbers/{(2, 10, 1)[label]}", *[f"few/{name}"] * (number == 0)]
            folders += ["single/cup", "espresso/espresso"] * (name == "cup")
            image, file = crop(name, rng), f"{name}{number}.jpg"
            for folder in folders:
                Path(folder).mkdir(parents=True, exist_ok=True)
                image.save(f"{folder}/{file}")
            lines["named.csv"].append(f"named/{name}/{file},{name},left")
            lines["named.txt"].append(f"named/{name}/{file} {label}")
            lines["none.csv"].append(f"named/{name}/{file},{name.replace('cat', 'none')}")
    for file, own in lines.items():
        Path(file).write_text("\n".join(own))


def fit_head(rng: np.random.Generator) -> nn.Module:
    """Return the released network with a head that chooses the nearest mean of a class."""
    with skip_without_hub():
        network = TimmModel(name=ARCHITECTURE).load_network().eval().requires_grad_(False)
    network.reset_classifier(0)
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(network))
    batches = (torch.stack([transform(crop(name, rng)) for _ in range(2)]) for name in CLASSES)
    means_KD = torch.stack([network(x_BCHW).mean(0) for x_BCHW in batches])
    network.reset_classifier(len(CLASSES))
    network.classifier.weight.data = means_KD / 10
    network.classifier.bias.data = -means_KD.square().sum(1) / 20
    return network


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    with chdir(tmp_path_factory.mktemp("panel")):
        rng = np.random.default_rng(0)
        state = fit_head(rng).state_dict()
        save_images(rng)
        write_forms()
        run_job_inline("pack", "images=named", "dataset.name=named", "source=image_folder")
        torch.save(state, "tuned.pth")
        head = {name: x.flip(0) for name, x in state.items() if name.startswith("classifier")}
        torch.save(state | head, "reversed.pth")
        classes = {"recorded": [*CLASSES], "none": ["none", "cup", "tripod"]}
        for name, own in (classes | {"numbers": ["2", "10", "1"]}).items():
            torch.save({"state_dict": state, "classes": own}, f"{name}.pth")
        wrapped = {f"model.{name}": tensor for name, tensor in state.items()}
        wrapped["normalize.mean"] = torch.tensor([0.48, 0.45, 0.4]).view(1, 3, 1, 1)
        wrapped["normalize.std"] = torch.full((1, 3, 1, 1), 0.23)
        torch.save(wrapped, "wrapped.pth")
        Path("panel_code.py").write_text(FUNCTIONS)
        with pytest.MonkeyPatch.context() as patch:
            patch.syspath_prepend(Path.cwd())
            yield


def run(out: Path, *words: str) -> list[dict]:
    defaults = ("methods=[random_0]", "players.grid=2", "dataset.limit=2", "report=false")
    keys = {word.partition("=")[0] for word in words}
    added = (word for word in defaults if word.partition("=")[0] not in keys)
    with skip_without_hub():
        assert run_job_inline("run", *words, *added, f"out={out}") == 0
    return RunDir(str(out), CURVES).read().to_pylist()


@pytest.mark.sampled(every=4)
@pytest.mark.usefixtures("project")
@pytest.mark.parametrize("name", SETUPS)
def test_a_sound_setup_runs_without_a_warning(name, tmp_path, capsys):
    rows = run(tmp_path, *SETUPS[name])
    assert not re.findall("^warning.*", capsys.readouterr().out, re.MULTILINE)
    assert rows and {row["status"] for row in rows} == {"ok"}
    if re.search("days|cameras|from 0", name):
        assert {row["label"] for row in rows} == {None}
    if LABEL in SETUPS[name]:
        for row in rows:
            subject = re.search("|".join(CLASSES), row["key"])[0]
            is_released = name.startswith("released")
            assert row["target"] == (
                CLASSES[subject][1] if is_released else [*CLASSES].index(subject)
            )


@pytest.mark.usefixtures("project")
def test_the_chosen_preprocessing_of_a_release_counts_as_given(tmp_path, capsys):
    run(tmp_path, "named", *TUNED, "report=true", "dataset.limit=1")
    facts = {x["fact"]: x for x in pixel_quorum.load_comparison(tmp_path).facts.to_pylist()}
    assert facts["resize"]["source"] == facts["mean"]["source"] == "given"
    assert not re.search("warning|ASSUMED", capsys.readouterr().out)


@pytest.mark.slow
@pytest.mark.usefixtures("project")
def test_later_commands_accept_a_run_whose_labels_are_not_used(tmp_path, capsys):
    command, out = ("days", *TUNED, SOFTMAX, "dataset.limit=3"), tmp_path / "run"
    rows = run(out, *command)
    assert run(out, *command) == rows and "nothing to compute" in capsys.readouterr().out
    assert run_job_inline("verify", f"out={out}") == 0
    assert run_job_inline("aggregate", f"out={out}", "gallery=1") == 0
    check = (f"baseline={out}", f"out={tmp_path}/night", "model.weights=tuned.pth", "gallery=0")
    run_job_inline("reevaluate", *check)
    assert set(RunDir(f"{tmp_path}/night", CURVES).read()["label"].to_pylist()) == {None}


@pytest.mark.slow
@pytest.mark.usefixtures("project")
def test_each_cell_of_a_sweep_resolves_its_own_facts(tmp_path):
    rows = run(tmp_path, "-m", "named", *AS_RELEASE, "model.weights=tuned.pth,reversed.pth")
    assert len({(row["model"], row["label"] is None) for row in rows}) == 2
    assert {row["label"] for row in rows if row["label"] != row["prediction"]} == {None}


@pytest.mark.sampled(every=3)
@pytest.mark.usefixtures("project")
@pytest.mark.parametrize("data", ["loose", "named"])
@pytest.mark.parametrize("model", [OWN, (RELEASED, "model.weights=tuned.pth")])
def test_own_weights_get_no_preprocessing_however_accurate_it_is(data, model, tmp_path):
    with pytest.raises(UsageError, match=r"model\.preprocessing=.input_size.*mean.*std") as stop:
        run(tmp_path, data, *model)
    assert ("preprocessing=release" in str(stop.value)) == (model != OWN)
    assert ("model.output" in str(stop.value)) == (data == "loose")
    assert run(tmp_path, data, *model, *read_fix(str(stop.value)))


@pytest.mark.sampled(every=2)
@pytest.mark.usefixtures("project")
@pytest.mark.parametrize("steps", [[], [transforms.Normalize([0.5] * 3, [0.5] * 3)]])
def test_a_transform_that_contradicts_released_weights_is_refused_without_labels(steps, tmp_path):
    transform = transforms.Compose([transforms.Resize((224, 224)), transforms.ToTensor(), *steps])
    with skip_without_hub():
        network = timm.create_model(ARCHITECTURE, pretrained=True)
    fix = re.escape("Normalize([0.485, 0.456, 0.406], [0.229,")
    for model in (network, ARCHITECTURE):
        with pytest.raises(UsageError, match=fix):
            pixel_quorum.explain(model, Image.fromarray(photographs.chelsea()), transform=transform)
    with pytest.raises(UsageError, match=fix):
        pixel_quorum.compare_methods(
            network, "loose", methods=["random_0"], transform=transform, out=tmp_path, workers=0
        )


@pytest.mark.slow
def test_tensors_with_the_normalisation_of_imagenet_are_refused_for_another_release():
    pixels = transforms.ToTensor()(Image.fromarray(photographs.coffee()).resize((224, 224)))
    image = transforms.Normalize([0.485, 0.456, 0.406], [0.229, 0.224, 0.225])(pixels)
    with skip_without_hub():
        network = timm.create_model("vit_tiny_patch16_224", pretrained=True)
    with pytest.raises(UsageError, match=re.escape("Normalize([0.5, 0.5, 0.5], [0.5,")):
        pixel_quorum.explain(network, image, method="saliency", grid=2)
    assert pixel_quorum.explain(network, 2 * pixels - 1, method="saliency", grid=2).auc[0] > 0


@pytest.mark.usefixtures("project")
def test_weights_of_an_unfinished_download_are_refused(tmp_path):
    path = tmp_path / "tuned.safetensors"
    save_file(torch.load("tuned.pth"), path)
    path.write_bytes(path.read_bytes()[:-500_000] + bytes(500_000))
    with pytest.raises(UsageError, match="unfinished download"):
        TimmModel(name=ARCHITECTURE, weights=str(path)).load()


@pytest.mark.usefixtures("project")
def test_a_normalisation_in_the_checkpoint_is_applied(tmp_path):
    run(tmp_path, *SETUPS["own network, normalisation in its checkpoint"])
    (stored,) = RunDir(str(tmp_path), CURVES).read_stored_settings()
    assert stored.preprocessing["mean"] == [0.48, 0.45, 0.4]
    assert stored.preprocessing["std"] == [0.23] * 3
