"""Every pair of forms of models, data, transforms and settings gives a plain loop's AUCs."""

import random
import tarfile
from itertools import combinations, product
from types import MethodType

import nbformat
import pytest
import torch
from nbclient import NotebookClient
from PIL import Image, ImageOps
from timm.layers import Mlp
from torch import nn
from torch.utils.data import DataLoader, TensorDataset
from torchvision import transforms
from torchvision.datasets import ImageFolder
from torchvision.transforms import v2

from pixel_quorum.errors import UsageError
from tests.support import plain_curves as plain
from tests.support.processes import ROOT

pytestmark = [pytest.mark.thorough, pytest.mark.filterwarnings("ignore::UserWarning")]

MODELS = ("hook", "patched layer", "patched class", "lora", "tensor attribute", "transformers")
FILES = ("folder", "tar")
RAW_DATA = (*FILES, "image folder", "images", "pixel tensors")
FINISHED_DATA = ("loader", "nested lists")
TRANSFORMS = {
    "none": None,
    "usual": plain.TRANSFORM,
    "mirror": lambda image: plain.TRANSFORM(ImageOps.mirror(image)),
    "v2": v2.Compose([v2.ToImage(), v2.ToDtype(torch.float32, scale=True), plain.NORMALISE]),
    "for tensors": plain.NORMALISE,
}
STATED = [f"model.preprocessing.mean={plain.MEAN}", f"model.preprocessing.std={plain.STD}"]
WHOLE_IMAGE = "model.preprocessing={input_size:[3,32,32],crop_pct:1.0}"
SETTINGS = {
    "default": [],
    "whole image": [WHOLE_IMAGE],
    "black": ["masking=black"],
    "stated black": ["masking=black", WHOLE_IMAGE, *STATED],
}
FORMS = (MODELS, RAW_DATA + FINISHED_DATA, tuple(TRANSFORMS), tuple(SETTINGS))
ON_RAY = [("patched class", "pixel tensors", "for tensors", "black")]
IN_NOTEBOOK = ("hook", "images", "mirror", "default")


def list_pairs(case) -> set:
    return set(combinations(enumerate(case), 2))


def cover_all_pairs() -> list[tuple[str, ...]]:
    candidates = {case: list_pairs(case) for case in product(*FORMS)}
    order = random.Random(0).sample(list(candidates), len(candidates))
    cases = [*ON_RAY, IN_NOTEBOOK]
    missing = set().union(*candidates.values()).difference(*map(list_pairs, cases))
    while missing:
        cases.append(max(order, key=lambda case: len(candidates[case] & missing)))
        missing -= candidates[cases[-1]]
    return cases


class Scaled(nn.Module):
    def __init__(self):
        super().__init__()
        self.layers, self.scale = plain.build_cnn(), torch.tensor([1.0, -1, 0.5]).view(3, 1, 1)

    def forward(self, x):
        return self.layers(x * self.scale)


def build_model(form, monkeypatch):
    if form == "transformers":
        from transformers import ViTConfig, ViTForImageClassification

        sizes = {"hidden_size": 12, "intermediate_size": 12, "num_hidden_layers": 1}
        config = ViTConfig(image_size=32, patch_size=8, num_attention_heads=2, **sizes)
        return plain.randomise(ViTForImageClassification(config))
    if form == "lora":
        from peft import LoraConfig, get_peft_model

        config = LoraConfig(r=4, target_modules=["qkv"], init_lora_weights=False)
        return get_peft_model(plain.build_vit(), config).eval()
    if form == "patched class":
        monkeypatch.setattr(Mlp, "forward", lambda self, x: self.fc2(self.fc1(x).relu().square()))
        return plain.build_vit()
    if form == "tensor attribute":
        return nn.DataParallel(Scaled()).eval()
    network = plain.build_cnn()
    if form == "hook":
        network[0].register_forward_hook(lambda layer, _, output: output.flip(1))
    else:
        network[2].forward = MethodType(lambda self, x: x.abs(), network[2])
    return network


def build_data(form, images, inputs, directory):
    folder = plain.save_images(directory / "photos/a", images)
    if form == "tar":
        with tarfile.open(directory / "photos.tar", "w") as tar:
            for number in range(len(images)):
                tar.add(f"{folder}/{number}.png", f"{number}.png")
        return str(directory / "photos.tar")
    return {
        "folder": folder,
        "image folder": ImageFolder(directory / "photos"),
        "images": [{"image": image} for image in images],
        "pixel tensors": TensorDataset(torch.stack(list(map(transforms.ToTensor(), images)))),
        "loader": DataLoader([(x, 0) for x in inputs], batch_size=2),
        "nested lists": [{"pixel_values": x.tolist()} for x in inputs],
    }[form]


def expect_preparation(model, data, transform, settings):
    """Return the function from an image to the right input, or None if the call must be refused."""
    if transform == "for tensors":
        return plain.TRANSFORM if data in ("pixel tensors", *FINISHED_DATA) else None
    if transform != "none" or data in FINISHED_DATA or settings == "stated black":
        return TRANSFORMS[transform] or plain.TRANSFORM
    steps = [transforms.ToTensor()]
    if data == "pixel tensors":
        return steps[0]
    if model == "transformers":  # It has no saved image processor.
        return None
    if model in ("patched class", "lora") and settings != "whole image":
        steps[:0] = [transforms.Resize(35, Image.BICUBIC), transforms.CenterCrop(32)]
    if model in ("patched class", "lora"):
        return transforms.Compose([*steps, transforms.Normalize(0.5, 0.5)])
    imagenet = transforms.Normalize([0.485, 0.456, 0.406], [0.229, 0.224, 0.225])
    return transforms.Compose([*steps, imagenet]) if settings == "whole image" else None


NOTEBOOK = """
import torch
from PIL import ImageOps
from tests.support import plain_curves as plain

class Network(torch.nn.Sequential):
    def forward(self, x):
        return super().forward(x) / TEMPERATURE

def mirror(image):
    return plain.TRANSFORM(ImageOps.mirror(image))

TEMPERATURE, network, images = 2, Network(*plain.build_cnn()), plain.draw_images()
network[0].register_forward_hook(lambda layer, _, output: output.flip(1))
result = plain.compare(network, images, {out!r}, {ray!r}, transform=mirror)
plain.assert_plain_aucs(result, network, list(map(mirror, images)))
"""


@pytest.mark.sampled(every=12)
@pytest.mark.parametrize("case", cover_all_pairs(), ids=", ".join)
def test_each_pair_of_forms_gives_the_plain_aucs_or_a_refusal(case, tmp_path, monkeypatch, request):
    model, data, transform, settings = case
    arguments = [str(tmp_path / "run"), *SETTINGS[settings]]
    if case in (*ON_RAY, IN_NOTEBOOK):
        request.getfixturevalue("forked_processes")
        monkeypatch.setenv("RAY_AUTH_MODE", "token")
        arguments.append(request.getfixturevalue("shared_ray"))
    else:
        request.getfixturevalue("without_report")
    if case == IN_NOTEBOOK:
        cell = nbformat.v4.new_code_cell(NOTEBOOK.format(out=arguments[0], ray=arguments[-1]))
        NotebookClient(nbformat.v4.new_notebook(cells=[cell])).execute(cwd=str(ROOT))
        return

    network, images = build_model(model, monkeypatch), plain.draw_images()
    prepare = expect_preparation(*case)
    inputs = list(map(prepare or plain.TRANSFORM, images))

    def compare():
        dataset = build_data(data, images, inputs, tmp_path)
        return plain.compare(network, dataset, *arguments, transform=TRANSFORMS[transform])

    if prepare is None:
        with pytest.raises(UsageError, match=r"^transform: It fails|Pass transform="):
            compare()
    elif data in FINISHED_DATA and (transform, settings) == ("none", "black"):
        with pytest.raises(UsageError, match=r"which values are black.*model\.preprocessing\.mean"):
            compare()
    else:
        fill = prepare(Image.new("RGB", (32, 32))) if "black" in settings else 0.0
        plain.assert_plain_aucs(compare(), network, inputs, fill)
