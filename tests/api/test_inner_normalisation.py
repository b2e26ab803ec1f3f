"""It does not matter to `explain` whether the transform or the network normalises the images."""

import numpy as np
import pytest
import torch
from PIL import Image
from torch import nn
from torchvision import transforms

from pixel_quorum import compare_methods, explain

NORMALISE = transforms.Normalize([0.6, 0.4, 0.3], [0.2, 0.25, 0.3])
IMAGE = Image.fromarray(np.random.default_rng(0).integers(0, 256, (16, 16, 3), np.uint8))


def build_network() -> nn.Module:
    layers = [nn.Conv2d(3, 4, 4, 4), nn.ReLU(), nn.Flatten(), nn.Linear(64, 3)]
    return nn.Sequential(*layers).eval()


@pytest.mark.parametrize("masking", ["zero", "black"])
@pytest.mark.parametrize("method", ["moxi_fast", "occlusion"])
def test_both_places_give_the_same_curves(method, masking):
    network, options = build_network(), {"method": method, "masking": masking, "grid": 2}
    normalising = transforms.Compose([transforms.ToTensor(), NORMALISE])
    outside = explain(network, IMAGE, transform=normalising, **options)
    inside = explain(
        nn.Sequential(NORMALISE, network), IMAGE, transform=transforms.ToTensor(), **options
    )
    assert inside.curve[0].probability == pytest.approx(outside.curve[0].probability, abs=1e-5)
    assert ("the mean colour" in inside.statement) == (masking == "zero")


def test_a_network_without_a_normalisation_gets_zeros():
    network = build_network()
    result = explain(network, IMAGE, transform=transforms.ToTensor(), target=0, grid=2)
    blank = network(torch.zeros(1, 3, 16, 16)).softmax(1)[0, 0].item()
    assert result.curve[0].probability[0] == pytest.approx(blank, abs=1e-5)


def test_a_command_hides_with_the_same_colour_as_explain(tmp_path):
    network, options = nn.Sequential(NORMALISE, build_network()), {"method": "occlusion", "grid": 2}
    transform = transforms.Compose([transforms.Resize((16, 16)), transforms.ToTensor()])
    IMAGE.save(tmp_path / "0.png")
    comparison = compare_methods(
        network,
        str(tmp_path / "0.png"),
        methods=["occlusion"],
        transform=transform,
        out=tmp_path / "run",
        workers=0,
        settings=["players.grid=2", "model.output=softmax", "metrics=[regions]"],
    )
    (row,) = (x for x in comparison.rows.to_pylist() if x["objective"] == "insertion")
    expected = explain(network, IMAGE, transform=transform, **options).curve[0].probability
    assert row["probability"] == pytest.approx(expected, abs=1e-5)
