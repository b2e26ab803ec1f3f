"""A label stands for the same output in every form of a data set, or the run stops with advice."""

import re
import shutil
from contextlib import chdir
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image
from torch import nn
from torchvision import transforms
from torchvision.datasets import ImageFolder

import pixel_quorum
from pixel_quorum.analysis.statistics.label_fit import describe_misfit
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.models import Model
from pixel_quorum.models.preprocessing import build_resize_config
from pixel_quorum.preflight import label_check
from pixel_quorum.preflight.options import CheckOptions
from pixel_quorum.studies.base.work import match_classes
from tests.preflight.trained_models import read_fix
from tests.support.commands import run_job_inline
from tests.support.dataset_forms import FORMS, WORDNET_IDS, write_forms
from tests.support.files import encode, write_tar

pytestmark = pytest.mark.usefixtures("one_thread", "without_report")
OUTPUTS = (0, 217, 482, 701)
COLOURS = np.array([(220, 40, 40), (40, 220, 40), (40, 40, 220), (220, 220, 40)])
N_PER_CLASS = 4
TRANSFORM = transforms.Compose(
    [transforms.Resize((16, 16)), transforms.ToTensor(), transforms.Normalize([0.5] * 3, [0.5] * 3)]
)
SETTINGS = (
    *("model=module", f"model.name={__name__}.build_network", "plugins=[tests]"),
    "model.preprocessing={input_size:[3,16,16],mean:[0.5,0.5,0.5],std:[0.5,0.5,0.5],crop_pct:1.0}",
    "model.output=softmax",
    *("players.grid=2", "methods=[random_0]"),
)
RENUMBERED = ("run", "report=false", "renumbered", *SETTINGS, "model.weights=named.pth")


def build_network(outputs=OUTPUTS, n_outputs=1000) -> nn.Module:
    """Each of `outputs` wins for images of its colour."""
    centres = torch.tensor(COLOURS[: len(outputs)] / 127.5 - 1).float()
    head = nn.Linear(3, n_outputs)
    head.weight.data.zero_()[list(outputs)] = 4 * centres
    head.bias.data.fill_(-20)[list(outputs)] = -2 * centres.square().sum(1)
    return nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten(), head)


def draw(colour: int) -> Image.Image:
    return Image.new("RGB", (16, 16), tuple(COLOURS[colour].tolist()))


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """Write all forms and both checkpoints. The model is wrong on one image."""
    with chdir(folder := tmp_path_factory.mktemp("forms")):
        for label, output in enumerate(OUTPUTS):
            Path("photos", WORDNET_IDS[output]).mkdir(parents=True)
            for number in range(N_PER_CLASS):
                image = draw(0 if (label, number) == (2, 1) else label)
                image.save(f"photos/{WORDNET_IDS[output]}/image{label}{number}.png")
        write_forms()
        state = build_network().state_dict()
        torch.save(state, "unnamed.pth")
        torch.save({"state_dict": state, "classes": list(WORDNET_IDS)}, "named.pth")
    return folder


@pytest.fixture
def out(project, tmp_path, monkeypatch):
    monkeypatch.chdir(project)
    return str(tmp_path / "run")


def assert_plain_classes(rows) -> None:
    """Compare the label, the target and the prediction of each image with a plain loop."""
    expected = []
    for file in Path("photos").glob("*/*"):
        label = WORDNET_IDS.index(file.parent.name)
        expected.append(
            (label, label, int(build_network()(TRANSFORM(Image.open(file))[None]).argmax()))
        )
    found = [
        (x["label"], x["target"], x["prediction"]) for x in rows if x["objective"] == "deletion"
    ]
    assert sorted(found) == sorted(expected)


def read_rows(out):
    return RunDir(out, CURVES).read().to_pylist()


@pytest.mark.sampled(every=4)
@pytest.mark.thorough
@pytest.mark.parametrize("weights", ["named.pth", "unnamed.pth"])
@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_labels_of_a_plain_loop(form, weights, out, capsys):
    command = (
        "run",
        "report=false",
        *FORMS[form],
        *SETTINGS,
        f"model.weights={weights}",
        "target=label",
    )
    fix = []
    if "from 0" in form or (weights == "unnamed.pth" and form != "timm"):
        with pytest.raises(UsageError, match=r"numbered from 0|ImageNet's classes") as stop:
            run_job_inline(*command, f"out={out}")
        fix = read_fix(str(stop.value))
    assert run_job_inline(*command, f"out={out}", *fix) == 0
    assert_plain_classes(read_rows(out))
    (line,) = re.findall("^labels: .*", capsys.readouterr().out, re.MULTILINE)
    assert "15 of 16" in line


@pytest.mark.thorough
def test_a_python_object_gives_the_labels_of_a_plain_loop(out):
    def compare(*settings):
        return pixel_quorum.compare_methods(
            build_network(),
            ImageFolder("photos", TRANSFORM),
            methods=["random_0"],
            metrics=["regions"],
            out=out,
            workers=0,
            settings=[
                "players.grid=2",
                "tracking=disabled",
                "target=label",
                "model.output=softmax",
                *settings,
            ],
        )

    with pytest.raises(UsageError, match="ImageNet's classes") as stop:
        compare()
    assert_plain_classes(compare(*read_fix(str(stop.value))).rows.to_pylist())


@pytest.mark.thorough
def test_the_advice_names_the_estimated_outputs_that_few_images_confirm(out, tmp_path):
    for label in range(len(OUTPUTS)):
        (folder := tmp_path / "weak" / str(label)).mkdir(parents=True)
        for number in range(N_PER_CLASS):
            draw(0 if label == 2 and number % 2 else label).save(folder / f"{number}.png")
    arguments = (*SETTINGS, "model.weights=named.pth", "target=label", f"out={out}")
    with pytest.raises(UsageError, match=r"confirm them: 482 \(.+\) for the label 2\. These"):
        run_job_inline("run", "report=false", str(tmp_path / "weak"), *arguments)


@pytest.mark.slow
def test_labels_that_do_not_fit_stop_a_run_and_the_later_uses_of_its_rows(out, tmp_path):
    advice = r"numbered from 0.*dataset\.class_outputs"
    with pytest.raises(UsageError, match=advice):
        run_job_inline(*RENUMBERED, f"out={out}", "target=label")
    assert run_job_inline(*RENUMBERED, f"out={out}", "label_check=skip") == 0
    promotion = ("reevaluate", "promote=true", "baseline=main", f"baselines={tmp_path}")
    for command in (("aggregate", "subset=correct", "gallery=0"), (*promotion, "plugins=[tests]")):
        with pytest.raises(UsageError, match=advice):
            run_job_inline(*command, f"out={out}")
    with pytest.raises(UsageError, match="numbered from 0"):
        run_job_inline("reevaluate", f"baseline={out}", f"out={out}-night", "plugins=[tests]")
    assert run_job_inline(*promotion, "plugins=[tests]", f"out={out}", "label_check=warn") == 0
    assert run_job_inline(*RENUMBERED, f"out={out}", "target=label", "label_check=warn") == 0


def test_packs_with_other_classes_are_not_mixed(out, tmp_path):
    shutil.copytree("photos", tmp_path / "fewer", ignore=shutil.ignore_patterns(WORDNET_IDS[0]))
    pack = (f"images={tmp_path}/fewer", "dataset.name=fewer", "source=image_folder")
    run_job_inline("pack", *pack, f"out={tmp_path}/packed")
    with pytest.raises(UsageError, match="same class names"):
        Shards(name="both", shards=["whole", f"{tmp_path}/packed"]).names()


def test_a_foreign_tar_does_not_get_the_names_of_the_pack_beside_it(out, tmp_path):
    shutil.copytree("whole", tmp_path / "whole")
    shutil.copy("timm/subset-validation-00.tar", tmp_path / "whole")
    assert Shards(name="x", shards=f"{tmp_path}/whole/subset-*.tar").names() is None


def check_numbers(folder, network, labels, colours, **settings):
    """Check a model against a tar whose images have these labels and colours."""
    members = {}
    for number, (label, colour) in enumerate(zip(labels, colours, strict=True)):
        members |= {f"{number}.png": encode(draw(colour), "PNG"), f"{number}.cls": b"%d" % label}
    data = Shards(name="x", shards=str(write_tar(folder / "x.tar", members)), **settings)
    model = Model(module=network, preprocessing=build_resize_config((3, 16, 16), 0.5, 0.5))
    return label_check.check_labels(CheckOptions(), model, data, needs_labels=True)


@pytest.mark.parametrize(
    ("outputs", "first", "count"),
    [((0, 217), 0, 4), ((701, 3, 482, 217), 0, 3), ((217, 482), 1, 2), (OUTPUTS, 1, 8)],
)
def test_a_renumbered_subset_gets_its_outputs(outputs, first, count, tmp_path):
    colours = np.arange(len(outputs)).repeat(count)
    result = check_numbers(tmp_path, build_network(outputs), colours + first, colours)
    listed = ",".join(map(str, [-1] * first + list(outputs)))
    assert result.stops and read_fix(str(result.build_error())) == [
        f"dataset.class_outputs=[{listed}]"
    ]


def test_a_class_that_is_taken_for_a_similar_class_keeps_its_place_in_a_sorted_subset(tmp_path):
    network, labels = build_network(), np.arange(4).repeat(6)
    head = network[2]
    head.weight.data[848], head.bias.data[848] = head.weight[217], head.bias[217] + 1
    result = check_numbers(tmp_path, network, labels, labels)
    assert read_fix(str(result.build_error())) == ["dataset.class_outputs=[0,217,482,701]"]


def test_unrelated_labels_put_the_order_in_doubt_or_else_the_weights(tmp_path):
    network, labels = build_network(), np.arange(40) + 900
    for settings, doubts_weights in (({}, False), ({"class_outputs": "label"}, True)):
        result = check_numbers(tmp_path, network, labels, labels % 4, **settings)
        assert result.stops
        assert ("trained weights are loaded" in str(result.build_error())) == doubts_weights


def test_the_first_classes_of_a_model_that_confuses_the_last_do_not_stop(tmp_path):
    network, labels = build_network((0, 1, 5)), np.arange(3).repeat(8)
    network[2].bias.data[2] = -15
    assert not check_numbers(tmp_path, network, labels, labels).stops


def test_a_list_of_outputs_must_cover_all_labels(tmp_path):
    labels = np.arange(4)
    result = check_numbers(tmp_path, build_network(), labels, labels, class_outputs=[0, 217])
    assert result.stops and "labels go up to 3" in result.question


@pytest.mark.parametrize("accuracy", [0.2, 0.5, 0.9])
@pytest.mark.parametrize(("n_classes", "n_outputs"), [(2, 1000), (10, 10), (10, 1000)])
def test_stored_predictions_of_a_sound_model_fit(accuracy, n_classes, n_outputs):
    rng, label_n = np.random.default_rng(0), np.arange(200) % n_classes
    prediction_n = np.where(rng.random(200) < accuracy, label_n, rng.integers(n_outputs, size=200))
    assert not describe_misfit(label_n, prediction_n, n_outputs)
    if accuracy > 0.5:
        assert describe_misfit(label_n, (prediction_n * 7 + 3) % n_outputs, n_outputs)


@pytest.mark.parametrize(
    ("outputs", "n_outputs", "shift", "count"),
    [
        ((1, 218, 483, 1000), 1001, 1, 1),
        ((217, 482), 1000, -1, 1),
        ((0, 1, 2), 3, -1, 1),
        ((151, 152, 153), 1000, 151, 2),
        ((218,), 1001, 1, 3),
    ],
)
def test_a_shift_is_named_and_then_gives_right_labels(outputs, n_outputs, shift, count, tmp_path):
    colours = np.arange(len(outputs)).repeat(count)
    arguments = tmp_path, build_network(outputs, n_outputs), np.take(outputs, colours) - shift
    result = check_numbers(*arguments, colours)
    assert result.stops and read_fix(str(result.build_error())) == [
        f"dataset.class_outputs=label{shift:+}"
    ]
    result = check_numbers(*arguments, colours, class_outputs=f"label{shift:+}")
    assert not result.stops and result.facts["accuracy"].startswith("1.000")


def test_a_subset_with_a_gap_is_not_taken_for_a_shift(tmp_path):
    labels = np.arange(4).repeat(8)
    result = check_numbers(tmp_path, build_network((1, 2, 3, 5)), labels, labels)
    assert read_fix(str(result.build_error())) == ["dataset.class_outputs=[1,2,3,5]"]


def test_a_model_that_overrates_all_grades_is_not_taken_for_a_shift(tmp_path):
    labels = np.arange(4).repeat(8)
    result = check_numbers(tmp_path, build_network((1, 2, 3), 4), labels, labels.clip(max=2))
    assert not (result.alternative and result.alternative.misnames_outputs)


def test_a_run_that_explains_predictions_names_a_shift_and_stores_no_labels(out, tmp_path, capsys):
    members = {}
    for colour, output in enumerate(OUTPUTS):
        members[f"{colour}.png"] = encode(draw(colour), "PNG")
        members[f"{colour}.cls"] = b"%d" % (output + 1)
    command = ("run", str(write_tar(tmp_path / "x.tar", members)), *SETTINGS, f"out={out}")
    assert run_job_inline(*command, "report=false") == 0
    assert {x["label"] for x in read_rows(out)} == {None}
    output = capsys.readouterr().out
    assert "count from 1" in output
    assert run_job_inline(*command, "report=false", *read_fix(output)) == 0
    assert {(x["label"], x["prediction"]) for x in read_rows(out)} == {(x, x) for x in OUTPUTS}


@pytest.mark.parametrize(
    ("n_outputs", "rule", "label", "output", "name"),
    [
        (1001, None, 1, 2, "goldfish"),
        (1001, "label+1", 1, 2, "goldfish"),
        (1000, "label-1", 2, 1, "goldfish"),
        (1001, "label-1", 2, 1, "goldfish"),
        (1001, "label+0", 0, 0, "tench"),
        (1001, "label+0", 1000, 1000, "toilet tissue"),
        (1001, "label+0", 2, 2, None),
    ],
)
def test_imagenet_s_names_follow_a_shift(n_outputs, rule, label, output, name, tmp_path):
    tar = write_tar(tmp_path / "x.tar", {"0.png": encode(draw(0), "PNG"), "0.cls": b"%d" % label})
    data = Shards(name="x", shards=str(tar), class_names="imagenet", class_outputs=rule)
    network = build_network(n_outputs=n_outputs)
    model = Model(module=network, preprocessing=build_resize_config((3, 16, 16), 0.5, 0.5))
    classes = match_classes(data, model)
    assert classes.get_outputs(label) == (output,)
    assert (classes.names[output] if classes.names else None) == name
