"""The tiny inputs of the benchmarks, in the layouts of the real data sets."""

import csv
import io
import json
import sys
from importlib.util import find_spec
from itertools import product
from pathlib import Path

import matplotlib
import numpy as np
import pytest
import s3fs
import timm
import torch
from PIL import Image
from torchvision.transforms.functional import to_tensor
from webdataset import TarWriter

from pixel_quorum.data.packers.demo import Demo
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT

IMAGENETTE_CLASSES = {
    "n02123159": "chelsea.png",
    "n03773504": "rocket.jpg",
    "n03785016": "motorcycle_left.png",
    "n07920052": "coffee.png",
}
ANIMALS = ("cat", "dog")


def write_table(path: Path, rows: list) -> None:
    with path.open("w", newline="") as file:
        csv.writer(file).writerows(rows)


def save_pet(path: Path, name: str, rng: np.random.Generator, **options: bool) -> None:
    """Save a picture of 32 x 32 pixels, which is too small for an audit to load its detector."""
    path.parent.mkdir(parents=True, exist_ok=True)
    pets.draw_pet(name, rng, **options)[0].save(path, quality=95)


def write_demo_tar(folder: Path, *, has_labels: bool) -> Path:
    with TarWriter(str(folder / "0.tar")) as tar:
        for entry in Demo().entries():
            image = Image.open(str(entry.image)).convert("RGB").resize((256, 256))
            label = {"cls": entry.label} if has_labels else {}
            tar.write({"__key__": entry.key, "jpg": image, **label})
    return folder


@pytest.fixture(scope="module")
def tars(tmp_path_factory) -> Path:
    """The demo photographs without labels, so that no model can misclassify them."""
    return write_demo_tar(tmp_path_factory.mktemp("tars"), has_labels=False)


@pytest.fixture(scope="module")
def labelled_tars(tmp_path_factory) -> Path:
    return write_demo_tar(tmp_path_factory.mktemp("labelled"), has_labels=True)


@pytest.fixture(scope="module")
def imagenette(tmp_path_factory, photographs) -> Path:
    """A folder with `images/` and `boxes.csv`. Each class has 50 crops of one photograph."""
    folder, rng = tmp_path_factory.mktemp("imagenette"), np.random.default_rng(0)
    rows = [("path", "class_name", "left", "top", "right", "bottom")]
    for label, name in IMAGENETTE_CLASSES.items():
        (folder / "images" / label).mkdir(parents=True)
        photograph = Image.open(io.BytesIO(photographs[name])).convert("RGB").resize((256, 256))
        for number in range(50):
            path = f"images/{label}/{number:02}.jpg"
            crop = rng.integers((0, 0, 192, 192), (64, 64, 256, 256)).tolist()
            photograph.crop(crop).resize((224, 224)).save(folder / path)
            rows.append((path, label, *rng.integers(0, 64, 2), *rng.integers(160, 225, 2)))
    write_table(folder / "boxes.csv", rows)
    return folder


@pytest.fixture(scope="module")
def small_model_file(tmp_path_factory) -> Path:
    """A value for `--model`: the released MobileNetV3-Small at 64 pixels."""
    path = tmp_path_factory.mktemp("model") / "model.json"
    settings = {"name": "mobilenetv3_small_100", "preprocessing": {"input_size": [3, 64, 64]}}
    path.write_text(json.dumps({"_target_": "pixel_quorum.models.timm.TimmModel", **settings}))
    return path


@pytest.fixture(scope="module")
def whole_run(tmp_path_factory, tars) -> Path:
    """A run with whole curves over 16 patches."""
    out = tmp_path_factory.mktemp("whole")
    model = ("model=mobilenetv3_small_100", "model.preprocessing.input_size=[3,64,64]")
    settings = ("dataset.limit=3", "players.grid=4", "methods=[moxi_fast,random_0]", "report=false")
    assert not run_job_inline("run", str(tars), *model, *settings, f"out={out}")
    return out


@pytest.fixture(scope="module")
def rise_run(tmp_path_factory, tars) -> Path:
    """A run with RISE's whole curves."""
    out = tmp_path_factory.mktemp("rise")
    settings = ("model=mobilenetv3_small_100", "methods=[gradcam]", "metrics=[rise]")
    assert not run_job_inline("run", str(tars), *settings, "dataset.limit=2", f"out={out}")
    return out


@pytest.fixture(scope="module")
def stamped_pets(tmp_path_factory) -> Path:
    """Class folders in `images/`, and `weights.pth`, which takes a stamp for a cat."""
    folder = tmp_path_factory.mktemp("pets")
    cat, dog = ({"name": name} for name in ANIMALS)
    animals = [cat, cat | {"stamp": True}, dog, dog] * 12 + [dog | {"stamp": True}] * 12
    pets.save_pets(folder / "images", animals)
    torch.save(pets.network(stamp=20).state_dict(), folder / "weights.pth")
    return folder


@pytest.fixture(scope="module")
def stamp_weights(tmp_path_factory) -> Path:
    """The weights of timm's `test_resnet`, which is trained to take a stamp for a cat."""
    rng, network = np.random.default_rng(0), timm.create_model("test_resnet", num_classes=2)
    kinds = list(product(ANIMALS, (False, True))) * 8
    label_B = torch.tensor([int(name == "dog" and not stamp) for name, stamp in kinds])
    optimiser = torch.optim.Adam(network.parameters(), 3e-3)
    for _ in range(80):
        images = [to_tensor(pets.draw_pet(name, rng, stamp=stamp)[0]) for name, stamp in kinds]
        optimiser.zero_grad()
        torch.nn.functional.cross_entropy(network(2 * torch.stack(images) - 1), label_B).backward()
        optimiser.step()
    path = tmp_path_factory.mktemp("stamp") / "weights.pth"
    torch.save(network.state_dict(), path)
    return path


@pytest.fixture(scope="module")
def birds(tmp_path_factory) -> Path:
    """A folder with the species of CUB in `images/`, and with `scenes/`."""
    folder, rng = tmp_path_factory.mktemp("birds"), np.random.default_rng(0)
    colours = {"images/001.Crow": (200, 0, 0), "images/002.Gull": (200, 0, 60)}
    colours |= {"scenes/forest": (0, 200, 0), "scenes/sea": (0, 0, 200)}
    for (name, colour), number in product(colours.items(), range(100)):
        (folder / name).mkdir(parents=True, exist_ok=True)
        pixels_HWC = (rng.integers(56, size=(4, 4, 3)) + colour).astype(np.uint8)
        Image.fromarray(pixels_HWC).resize((32, 32)).save(folder / name / f"{number}.jpg")
    return folder


@pytest.fixture(scope="module")
def cells(tmp_path_factory) -> Path:
    """Two sets of white blood cells with their masks, which each have one type of cell."""
    folder, rng = tmp_path_factory.mktemp("cells"), np.random.default_rng(0)
    for part, colour in {"Dataset 1": "purple", "Dataset 2": "navy"}.items():
        (folder / part).mkdir()
        for number in range(8):
            box = (*rng.integers(16, 32, 2), *rng.integers(64, 80, 2))
            mask = Image.new("L", (96, 96))
            mask.paste(255, box)
            mask.save(folder / part / f"{number:03}.png")
            image = Image.fromarray(rng.integers(150, 256, (6, 6, 3), np.uint8)).resize(mask.size)
            image.paste(colour, mask)
            image.save(folder / part / f"{number:03}.bmp")
        rows = [("image ID", "class"), *((number, 1) for number in range(8))]
        write_table(folder / f"Class Labels of {part}.csv", rows)
    return folder


@pytest.fixture(scope="module")
def celeba(tmp_path_factory) -> Path:
    """Two people with ten aligned images each."""
    folder, rng = tmp_path_factory.mktemp("celeba"), np.random.default_rng(0)
    (folder / "img_align_celeba").mkdir()
    for number in range(20):
        image, _ = pets.draw_pet(ANIMALS[number % 2], rng, side=20)
        image.resize((178, 218)).save(folder / "img_align_celeba" / f"{number}.jpg")
    (folder / "identity_CelebA.txt").write_text("".join(f"{x}.jpg {x % 2}\n" for x in range(20)))
    return folder


@pytest.fixture(scope="module")
def clones(tmp_path_factory) -> Path:
    """Pictures of pets in place of the repositories of `benchmarks.real_data`."""
    folder, rng = tmp_path_factory.mktemp("clones"), np.random.default_rng(0)

    def save_classes(pattern: str, names: tuple[str, str], n_images: int) -> None:
        """In the pattern, four images in a row share a `subject`."""
        for (name, animal), number in product(zip(names, ANIMALS, strict=True), range(n_images)):
            path = pattern.format(name=name, number=number, subject=number // 4)
            save_pet(folder / path, animal, rng)

    save_classes(
        "COVID-19/X-Ray Image DataSet/{name}/{number}.jpg", ("Covid-19", "No_findings"), 48
    )
    save_classes("Homework3-PACS/PACS/cartoon/{name}/{number}.jpg", ("dog", "horse"), 24)
    save_classes("imagenette/train/{name}/{number}.jpg", ("n01440764", "n03888257"), 90)
    signs = "XAI/GTSRB/Final_Training/Images/{name}/{subject}_{number}.jpg"
    save_classes(signs, ("30_kmh", "50_kmh"), 120)
    for split in ("train", "test"):
        slides = f"malaria-detection/cell_images/{split}/{{name}}/C{{subject}}_IMG_{{number}}.png"
        save_classes(slides, ("Parasitized", "Uninfected"), 24)

    lesions = "bounding-box-detection-ham1000/data"
    save_classes(lesions + "/images/{name}{number}.jpg", ("mel", "nv"), 240)
    rows = [(f"{dx}{x}", f"{dx}{x // 2}", dx) for dx in ("mel", "nv") for x in range(240)]
    write_table(
        folder / lesions / "HAM10000_metadata.csv", [("image_id", "lesion_id", "dx"), *rows]
    )

    # Only a stamp tells the two actions apart, so the audit has a finding.
    for split, n_images in {"train": 120, "test": 24}.items():
        for name, number in product(("climbing", "diving"), range(n_images)):
            path = folder / "BAR" / split / f"{name}_{number}.jpg"
            save_pet(path, ANIMALS[number % 2], rng, stamp=name == "diving")
    for name, number in product(("climbing", "diving"), range(2)):
        original = folder / "BAR" / "train" / f"{name}_{number}.jpg"
        (folder / "BAR" / "test" / f"{name}_9{number}.jpg").write_bytes(original.read_bytes())
    return folder


@pytest.fixture(scope="module")
def work(tmp_path_factory) -> Path:
    """The models and audits of `benchmarks.real_data`, which its programs share."""
    return tmp_path_factory.mktemp("work")


@pytest.fixture
def font() -> Path:
    return Path(matplotlib.get_data_path(), "fonts/ttf/DejaVuSans.ttf")


@pytest.fixture
def new_s3_client():
    """Keep a client of another test's server from being reused, and the other way round."""
    s3fs.S3FileSystem.clear_instance_cache()
    yield
    s3fs.S3FileSystem.clear_instance_cache()


@pytest.fixture
def quantus(monkeypatch):
    """Give this process and its children a stand-in for Quantus, unless it is installed."""
    is_missing = not find_spec("quantus")
    if is_missing:
        monkeypatch.syspath_prepend(ROOT / "tests/fixtures/peers")
        monkeypatch.setenv("PYTHONPATH", str(ROOT / "tests/fixtures/peers"))
    yield
    if is_missing:
        sys.modules.pop("quantus", None)
