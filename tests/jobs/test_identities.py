"""Faces go from the published layout to curves, and unknown people are refused."""

from collections import Counter
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image

from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.packers.celeba import N_PEOPLE
from pixel_quorum.data.packers.vggface2 import VggFace2
from pixel_quorum.errors import UsageError
from tests.support.commands import run_job_inline

PEOPLE = (7, 30, 512, 9000)
SIZE = "model.preprocessing={input_size:[3,32,32]}"
ENCODER = ("model.name=test_resnet", "model.weights=random", "model.pooled=true", SIZE)
RECOGNISER = ("model=dual_encoder", *ENCODER, "model.prototypes=people.safetensors")
EVALUATE = (
    "run",
    "report=false",
    "dataset=celeba",
    "target=label",
    "players.grid=2",
    "methods=[smdl]",
)


@pytest.fixture
def celeba(tmp_path, monkeypatch):
    """Ten faces of each person. The last two people form the official test split."""
    monkeypatch.chdir(tmp_path)
    Path("faces/img_align_celeba").mkdir(parents=True)
    people = {f"{number:06}.jpg": person for number, person in enumerate(PEOPLE * 10)}
    for number, (name, person) in enumerate(people.items()):
        colour = 20 + 180 * np.eye(4)[PEOPLE.index(person), :3] + number // 4
        Image.new("RGB", (32, 32), tuple(map(int, colour))).save(f"faces/img_align_celeba/{name}")
    for file, header, cell in (
        ("identity_CelebA", "", lambda person: person),
        ("list_eval_partition", "", lambda person: 2 * (person in PEOPLE[2:])),
        ("list_attr_celeba", "40\nSmiling\n", lambda person: 1),
    ):
        lines = "".join(f"{name} {cell(person)}\n" for name, person in people.items())
        Path(f"faces/{file}.txt").write_text(header + lines)


def pack_and_enrol(*settings):
    run_job_inline("pack", "dataset=celeba", "images=faces", *settings)
    references = ("dataset=celeba", "dataset.split=train", "names=true", "out=people.safetensors")
    run_job_inline("prototypes", *references, *ENCODER)


def build_classifier():
    layers = (torch.nn.AdaptiveAvgPool2d(1), torch.nn.Flatten(), torch.nn.Linear(3, N_PEOPLE))
    return torch.nn.Sequential(*layers)


@pytest.mark.slow
def test_held_out_faces_are_recognised_and_get_curves(celeba):
    pack_and_enrol("source.held_out=0.2")
    assert run_job_inline(*EVALUATE, *RECOGNISER) == 0
    rows = RunDir("runs/celeba", CURVES).read(objective="insertion").to_pylist()
    assert Counter(row["label"] for row in rows) == dict.fromkeys(range(4), 2)
    for row in rows:
        assert row["prediction"] == row["target"] == int(row["key"]) % 4
        assert len(row["probability"]) == 5


@pytest.mark.slow
def test_models_of_the_official_training_split_are_refused(celeba):
    pack_and_enrol()
    classifier = build_classifier()
    classifier[2].bias.data[PEOPLE[0] - 1] = 20
    torch.save(classifier.state_dict(), "faces.pth")
    own = ("model=module", f"model.name={__name__}.build_classifier", "model.weights=faces.pth")
    own += ("model.preprocessing={mean:[0.485,0.456,0.406],std:[0.229,0.224,0.225],crop_pct:1.0}",)
    for model in (RECOGNISER, (*own, SIZE, "model.output=softmax")):
        with pytest.raises(UsageError, match=r"knows none of the people.*source\.held_out"):
            run_job_inline(*EVALUATE, *model)


def test_each_person_of_vggface2_keeps_a_training_image(tmp_path):
    lines = ["Class_ID, Name, Sample_Num, Flag, Gender"]
    for count in (1, 2, 10):
        lines.append(f'n{count}, "Person_{count}", {count}, 1, f')
        (folder := tmp_path / "train" / f"n{count}").mkdir(parents=True)
        for number in range(count):
            Image.new("RGB", (8, 8)).save(folder / f"{number}.jpg")
    (tmp_path / "identity_meta.csv").write_text("\n".join(lines))
    entries = VggFace2(root=str(tmp_path), splits=["train"], held_out=0.2).entries()
    assert Counter(x.identity for x in entries if x.split == "test") == {"n2": 1, "n10": 2}
