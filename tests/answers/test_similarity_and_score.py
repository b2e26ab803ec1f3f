"""Explain an image's similarity to a text or an image, and the result of any function."""

import numpy as np
import pytest
import torch
from PIL import Image
from torch.nn.functional import cosine_similarity

from pipeline.answers.similarity import Similarity
from pipeline.api import explain
from pipeline.errors import UsageError
from pipeline.models.clip import Clip
from tests.support.small_clip import SIZE, save_small_models

SETTINGS = {"method": "moxi_insertion", "grid": 2}


@pytest.fixture(scope="module")
def clip(tmp_path_factory):
    """transformers' own module, and the folder in which it is."""
    folder = tmp_path_factory.mktemp("clip")
    return save_small_models(folder)["clip"], folder / "clip"


def picture(seed: int = 0) -> Image.Image:
    levels = np.random.default_rng(seed).integers(0, 256, (4, 4, 3), np.uint8)
    return Image.fromarray(levels).resize((SIZE, SIZE), Image.Resampling.BICUBIC)


def test_an_image_is_near_a_text_or_an_image(clip, tmp_path):
    import transformers

    network, folder = clip
    picture(1).save(tmp_path / "other.png")
    model = Clip(name=str(folder), classes=None).load()
    tokens = transformers.AutoTokenizer.from_pretrained(folder)(["a cat"], return_tensors="pt")
    seen = [model.transform(picture(seed))[None] for seed in (0, 1)]
    with torch.no_grad():
        image, other = (network.get_image_features(one).pooler_output for one in seen)
        text = network.get_text_features(**tokens).pooler_output
    near = {"text": ("a cat", text), "image": (str(tmp_path / "other.png"), other)}
    for name, (given, embedding) in near.items():
        found = explain(model, picture(), answer=Similarity(**{name: given}), **SETTINGS)
        wanted = (1 + float(cosine_similarity(image, embedding))) / 2
        assert found.curve[0].probability[-1] == pytest.approx(wanted, abs=1e-5)
        assert found.said == [{"answer": "similarity", "prompt": given}]


def test_near_what_has_to_be_said(clip):
    model = Clip(name=str(clip[1]), classes=None).load()
    with pytest.raises(UsageError, match=r"nothing to compare the image with\. Set answer.text"):
        explain(model, picture(), **SETTINGS)
    with pytest.raises(UsageError, match=r"answer.image='gone.png': .*No such file"):
        explain(model, picture(), answer=Similarity(image="gone.png"), **SETTINGS)


def white(image: Image.Image) -> float:
    """The share of white."""
    return float(np.asarray(image).mean()) / 255


def corner() -> Image.Image:
    """White in the quarter above on the right."""
    image = Image.new("RGB", (112, 56))
    image.paste((255, 255, 255), (56, 0, 112, 28))
    return image


def test_any_function_of_an_image_is_explained():
    found = explain(white, corner(), **SETTINGS)
    assert found.order[0][0] == 1
    np.testing.assert_allclose(found.curve[0].probability, [0, 0.25, 0.25, 0.25, 0.25], atol=1e-6)
    found = explain(lambda image: 100 * white(image) - 30, corner(), output="scalar", **SETTINGS)
    assert found.order[0][0] == 1
    np.testing.assert_allclose(found.curve[0].output, [-30, -5, -5, -5, -5], atol=1e-4)


@pytest.mark.parametrize(
    ("function", "settings", "said"),
    [
        (lambda image: 3.0, {}, r"returns 3, not a number from 0 to 1\. .* output='scalar'"),
        (lambda image: "cat", {}, "function returns str, not a number"),
        (
            white,
            {"method": "saliency"},
            "needs gradients, but the model's output is not differentiable",
        ),
        (white, {"method": "gradcam"}, "a function has no layers"),
    ],
)
def test_what_a_function_cannot_do_is_said(function, settings, said):
    with pytest.raises(UsageError, match=said):
        explain(function, corner(), **(SETTINGS | settings))
