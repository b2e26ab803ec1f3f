"""A user's own weights come with their preprocessing and their kind of output, and are trained."""

import re
import shutil
from argparse import Namespace
from functools import partial
from pathlib import Path

import numpy as np
import pytest
import timm
import torch
from PIL import Image
from torch import nn

import pixel_quorum
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.decoding.images import read_sample_image
from pixel_quorum.data.samples import Sample
from pixel_quorum.errors import UsageError
from pixel_quorum.models.untrained_head import has_initial_weights
from tests.preflight.test_label_check import COLOURS, COMMAND, draw, save_photos, save_weights
from tests.preflight.trained_models import read_fix
from tests.support import plain_curves as plain
from tests.support.commands import run_job_inline

QUICK = ("report=false", "players.grid=2", "methods=[random_0]", "dataset.limit=2", "out=run")
TUNED = ("photos", "model=test_resnet", "model.weights=tuned.pth")


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch, one_thread):
    monkeypatch.chdir(tmp_path)


def run(*words: str) -> list[dict]:
    assert run_job_inline("run", *words, *QUICK) == 0
    return RunDir("run", CURVES).read().to_pylist()


def ask(*words: str) -> str:
    with pytest.raises(UsageError) as stop:
        run(*words)
    assert not RunDir("run", CURVES).list_parts()
    return str(stop.value)


def save_tuned(**entries) -> None:
    network = plain.randomise(timm.create_model("test_resnet", num_classes=3))
    torch.save({"state_dict": network.state_dict(), **entries}, "tuned.pth")
    plain.save_images(Path("photos"), plain.draw_images())


@pytest.mark.parametrize("choice", ["ignore", "white"])
def test_transparent_pixels_are_a_question(choice):
    save_weights(COLOURS[:4])
    Path("photos").mkdir()
    image = draw(COLOURS[2]).convert("RGBA")
    image.save("photos/opaque.png")
    words = (*COMMAND, "model.output=softmax", "target=2")
    (opaque, _) = run(*words)
    shutil.rmtree("run")
    Path("photos/opaque.png").unlink()
    image.putalpha(0)
    image.save("photos/clear.png")
    assert read_fix(ask(*words)) == ["dataset.transparency=ignore"]
    (clear, _) = run(*words, f"dataset.transparency={choice}")
    is_same = max(clear["probability"]) == pytest.approx(max(opaque["probability"]))
    assert is_same == (choice == "ignore")


def test_a_window_applies_when_transparency_is_ignored():
    Image.new("RGBA", (2, 2), (75, 75, 75, 0)).save("clear.png")
    encoded = Path("clear.png").read_bytes()
    sample = Sample(
        shard="s", key="k", encoded=encoded, label=None, window=(100, 100), ignores_alpha=True
    )
    assert read_sample_image(sample, 3) == pytest.approx(np.full((2, 2, 3), 0.25))


@pytest.mark.parametrize("n_outputs", [3, 4])
def test_the_empty_last_class_of_isic_needs_no_output(n_outputs):
    save_photos(count=2)
    save_weights(COLOURS[:n_outputs])
    lines = ["image,MEL,NV,BCC,UNK"]
    for label, folder in enumerate(sorted(Path("photos").iterdir())[:3]):
        flags = ",".join(str(float(label == column)) for column in range(4))
        lines += [f"{file},{flags}" for file in folder.iterdir()]
    Path("isic.csv").write_text("\n".join(lines))
    rows = run("isic.csv", *COMMAND[1:], f"model.kwargs.n_outputs={n_outputs}")
    assert rows and all(row["label"] == row["prediction"] for row in rows)


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize(("crop_pct", "resized"), [(0.865, 37), (0.8649, 37), (0.821, 39)])
def test_a_crop_that_was_rounded_up_is_a_question(crop_pct, resized, capsys):
    save_tuned()
    words = (
        *TUNED,
        "model.output=softmax",
        "model.preprocessing={release:true,input_size:[3,32,32]}",
    )
    fix = read_fix(ask(*words, f"model.preprocessing.crop_pct={crop_pct}"))
    run(*words, *fix)
    assert f"resized to {resized}," in capsys.readouterr().out


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("crop_pct", [0.8648, 0.875, 0.9, 0.87, 1])
def test_a_crop_with_one_reading_is_no_question(crop_pct):
    save_tuned()
    size = f"model.preprocessing={{release:true,input_size:[3,32,32],crop_pct:{crop_pct}}}"
    assert run(*TUNED, "model.output=softmax", size)


@pytest.mark.parametrize(
    ("size", "keys"),
    [((16, 16), []), ((24, 24), ["interpolation"]), ((32, 16), ["interpolation", "crop_mode"])],
)
def test_only_the_keys_that_change_an_image_are_asked_for(size, keys, capsys):
    save_photos(count=2)
    save_weights(COLOURS[:4])
    draw(COLOURS[0]).resize(size).save("photos/ant/1.png")
    fix = read_fix(ask(*COMMAND)) if keys else []
    assert re.findall(r"(\w+):", "".join(fix)) == keys
    run(*COMMAND, *fix)
    assert "ASSUMED" not in capsys.readouterr().out


def test_independent_labels_get_their_own_probabilities():
    save_weights(COLOURS[:4])
    plain.save_images(Path("photos"), [draw(COLOURS[2])])
    assert read_fix(ask(*COMMAND)) == ["model.output=softmax"]
    row, _ = run(*COMMAND, "model.output=sigmoid", "target=2")
    logit = 20 * np.square(COLOURS[2] / 127.5 - 1).sum()
    assert row["confidence"] == pytest.approx(1 / (1 + np.exp(-logit)), abs=0.01)


def test_labels_for_a_few_of_the_outputs_do_not_settle_their_kind():
    save_photos(("ant", "bee"), count=2)
    save_weights(COLOURS[:4])
    assert read_fix(ask(*COMMAND)) == ["model.output=softmax"]


def test_a_warning_does_not_replace_the_statement():
    save_tuned()
    assert "model.preprocessing=release" in ask(*TUNED, "label_check=warn")


@pytest.mark.slow
def test_a_resumed_run_keeps_what_it_has_recorded(capsys):
    save_tuned()
    rows = run(*TUNED, "label_check=skip")
    for stated in ((), ("model.preprocessing=release", "model.output=softmax")):
        capsys.readouterr()
        assert run(*TUNED, *stated) == rows and "nothing to compute" in capsys.readouterr().out
    with pytest.raises(UsageError, match="how its images were prepared"):
        run(*TUNED, "model.preprocessing.crop_pct=0.5")


def test_other_keys_can_be_given_beside_the_release():
    save_tuned()
    size = "model.preprocessing.input_size=[3,32,32]"
    run(*TUNED, size, "model.preprocessing=release", "model.output=softmax")
    (stored,) = RunDir("run", CURVES).read_stored_settings()
    assert stored.preprocessing["input_size"] == [3, 32, 32]
    assert stored.preprocessing["crop_pct"] == timm.get_pretrained_cfg("test_resnet").crop_pct


def test_the_arguments_of_timms_training_script_leave_nothing_open():
    unset = dict.fromkeys(("crop_pct", "mean", "std")) | {"interpolation": ""}
    augmentation = {"train_interpolation": "random", "hflip": 0.5, "reprob": 0.0}
    save_tuned(args=Namespace(model="test_resnet", img_size=32, **unset, **augmentation))
    assert run(*TUNED)


def test_a_module_with_own_weights_needs_its_transform_in_explain():
    network = timm.create_model("test_resnet", num_classes=3)
    with pytest.raises(UsageError, match="Pass transform="):
        pixel_quorum.explain(network, plain.draw_images(1)[0], method="saliency")


def test_explain_asks_what_the_logits_of_trained_weights_mean():
    network, image = plain.build_cnn().eval(), plain.draw_images(1)[0]
    network[-1] = nn.Linear(32, 3)
    network[-1].weight.data.normal_()
    explain = partial(pixel_quorum.explain, network, image, 2, grid=2, transform=plain.TRANSFORM)
    with pytest.raises(UsageError, match='Pass output="softmax" or output="sigmoid"'):
        explain()
    logits_K = network(plain.TRANSFORM(image)[None])[0]
    for output, expected_K in {
        "softmax": logits_K.softmax(0),
        "sigmoid": logits_K.sigmoid(),
    }.items():
        probability = explain(output=output).curve[0].probability[-1]
        assert probability == pytest.approx(expected_K[2].item(), abs=1e-5)


def test_explain_refuses_a_new_head_on_a_trained_body():
    network, image = plain.build_cnn().eval(), plain.draw_images(1)[0]
    network[1].weight.data.uniform_(0.5, 1.5)
    network[-1] = nn.Linear(32, 3)
    with pytest.raises(UsageError, match="never to have been trained"):
        pixel_quorum.explain(network, image, transform=plain.TRANSFORM, output="softmax")


def test_a_given_crop_that_cuts_off_the_objects_is_refused():
    save_weights(COLOURS[:2] / 3 + 256 / 3)
    for label, name in enumerate(("ant", "bee")):
        Path("photos", name).mkdir(parents=True)
        for number in range(24):
            image = Image.new("RGB", (48, 16), (128, 128, 128))
            image.paste(draw(COLOURS[label], number), (16 * (number % 3), 0))
            image.save(f"photos/{name}/{number}.png")
    geometry = "model.preprocessing={crop_mode:center,interpolation:bilinear}"
    assert "crop_mode=squash" in ask(*COMMAND, geometry, "model.kwargs.n_outputs=2")


@pytest.mark.parametrize("name", ["test_resnet", "test_efficientnet", "test_vit"])
def test_one_step_of_training_tells_a_head_from_a_new_one(name):
    for head in (timm.create_model(name, num_classes=10).get_classifier(), nn.Linear(512, 3)):
        assert has_initial_weights(head)
        head(torch.randn(8, head.in_features)).logsumexp(1).sum().backward()
        torch.optim.Adam(head.parameters(), 1e-2).step()
        assert not has_initial_weights(head)


@pytest.mark.parametrize("has_labels", [False, True])
def test_a_new_head_on_a_trained_body_is_refused(has_labels):
    network = plain.build_cnn()
    network[1].weight.data.uniform_(0.5, 1.5)
    network[-1] = nn.Linear(32, 3)
    torch.save(network.state_dict(), "mine.pth")
    if has_labels:
        save_photos(("ant", "bee", "cat"), count=4)
    else:
        plain.save_images(Path("photos"), plain.draw_images(side=16))
    builder = "model.name=tests.support.plain_curves.build_cnn"
    assert "never to have been trained" in ask(*COMMAND, builder, "model.output=softmax")
