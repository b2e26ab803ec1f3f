"""The label check stops a wrong set-up with the setting that fixes it, and lets weak models run."""

import json
import re
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image
from torch import nn

from pixel_quorum.audits.evidence.rows import AUDIT
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.data.archives.cache import ArchiveCache
from pixel_quorum.data.shards import Shards
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError
from pixel_quorum.models import Model
from pixel_quorum.models.preprocessing import build_resize_config
from pixel_quorum.preflight import classified_sample, label_check, sampling
from pixel_quorum.preflight.options import CheckOptions
from pixel_quorum.studies.base.work import ClassMatchOptions, match_classes
from tests.preflight.trained_models import check_as_release, count_outcomes, read_fix
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar

pytestmark = pytest.mark.usefixtures("one_thread")
COLOURS = 28 + 50 * np.random.default_rng(1).permutation(list(np.ndindex(5, 5, 5)))
CONFIG = build_resize_config((3, 16, 16), 0.5, 0.5)
NAMES = ("ant", "bee", "cat", "dog")
COMMAND = (
    *("dataset=photos/", "out=run", "model=module", f"model.name={__name__}.build_network"),
    *("model.weights=mine.pth", "plugins=[tests]"),
    "model.preprocessing={input_size:[3,16,16],mean:[0.5,0.5,0.5],std:[0.5,0.5,0.5],crop_pct:1.0}",
)
EVALUATE = ("run", "report=false", *COMMAND, "players.grid=2", "methods=[random_0]", "target=label")
AUDIT_COMMAND = ("audit", *COMMAND, "players.grid=2", "findings.enabled=false")


@pytest.fixture(autouse=True)
def inline_run_environment(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def build_network(colours=COLOURS[:4], n_outputs=None) -> nn.Module:
    """Output i wins if colour i is the nearest to the mean colour of an image under `CONFIG`."""
    centres = torch.tensor(colours[:n_outputs] / 127.5 - 1).float()
    head = nn.Linear(3, len(centres))
    head.weight.data, head.bias.data = 40 * centres, -20 * centres.square().sum(1)
    return nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten(), head)


def build_model(colours, **attributes) -> Model:
    return Model(module=build_network(colours), preprocessing=CONFIG, **attributes)


def save_weights(colours, name="mine.pth") -> None:
    torch.save(build_network(colours).state_dict(), name)


def draw(colour, seed=0) -> Image.Image:
    return Image.fromarray(np.random.default_rng(seed).normal(colour, 4, (16, 16, 3)).astype("u1"))


def save_photos(names=NAMES, count=10) -> Images:
    for name, colour in zip(names, COLOURS, strict=False):
        Path("photos", name).mkdir(parents=True)
        for i in range(count):
            draw(colour, i).save(f"photos/{name}/{i}.png")
    return Images(name="photos", path="photos")


def check(model, data, *, needs_labels=True):
    return label_check.check_labels(CheckOptions(), model, data, needs_labels=needs_labels)


def read_outputs(result) -> list[int]:
    assert result.stops
    return json.loads(read_fix(result.alternative.fix)[0].removeprefix("dataset.class_outputs="))


def measure_stored_accuracy(kind=CURVES) -> float:
    rows = RunDir("run", kind).read(["label", "prediction"])
    return np.mean(rows["label"].to_numpy() == rows["prediction"].to_numpy())


@pytest.mark.slow
def test_faults_of_trained_models_are_named_and_few_correct_setups_are_questioned(tmp_path):
    counts = count_outcomes(range(1000, 1100), tmp_path)
    assert counts["correct", "stopped"] <= 1 and counts["correct", "below 60%"] >= 15
    assert counts["mean", "stopped"] >= 36
    for setting in ("class_outputs", "mean"):
        assert counts[setting, "named"] >= 0.95 * counts[setting, "all"] > 30


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("command", "kind", "colours", "cause"),
    [
        (AUDIT_COMMAND, AUDIT, COLOURS[[2, 0, 3, 1]], "another order .*'ant' is output 1"),
        (EVALUATE, CURVES, COLOURS[[2, 0, 3, 1]], "another order"),
        (EVALUATE, CURVES, 127.5 * (COLOURS[:4] + 1), "pixels from 0 to 255"),
    ],
)
def test_the_printed_setting_fixes_the_command(command, kind, colours, cause):
    save_photos(count=6)
    save_weights(colours)
    with pytest.raises(UsageError, match=cause) as stop:
        run_job_inline(*command)
    assert not RunDir("run", kind).list_parts()
    assert run_job_inline(*command, *read_fix(str(stop.value))) == 0
    assert measure_stored_accuracy(kind) == 1


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize("job", ["check", "run", "undesirable"])
def test_a_command_that_explains_predictions_leaves_out_labels_in_a_wrong_order(job, capsys):
    save_photos()
    save_weights(COLOURS[[2, 0, 3, 1]])
    job_settings = ("players.grid=2", "methods=[random_0,saliency]")
    if job == "undesirable":
        job_settings = ("greedy_grid=2", "methods=[undesirable_base]", "dataset.limit=1")
    assert run_job_inline(job, *COMMAND, *job_settings, "target=prediction") == 0
    output = capsys.readouterr().out
    assert re.search(r"They are not used\..*dataset.class_outputs=\[1,3,0,2\]", output)
    if job == "run":
        assert set(RunDir("run", CURVES).read(["label"])["label"].to_pylist()) == {None}
        assert "warning" not in output


def test_a_thousand_shuffled_outputs_stop_only_a_run_that_needs_the_labels():
    data = save_photos([f"class{number:02}" for number in range(40)], count=1)
    colours = np.full((1000, 3), -255)
    colours[np.random.default_rng(0).permutation(np.arange(40, 1000))[:40]] = COLOURS[:40]
    colours[:40] = -300  # The outputs with the numbers of the labels are ranked last.
    result = check(build_model(colours), data)
    assert result.stops and "dataset.class_outputs" in result.question
    result = check(build_model(colours), data, needs_labels=False)
    assert result.misfit and not result.stops and not result.question


def test_an_unnamed_imagenet_model_is_recognised():
    data = save_photos(["n02102040", "n02979186"], count=4)
    colours = np.full((1000, 3), -255)
    colours[[217, 482]] = COLOURS[:2]
    model = build_model(colours)
    result = check(model, data)
    assert result.stops and "dataset.class_names=imagenet" in result.question
    result = check(model, replace(data, class_names="imagenet"))
    assert not result.stops and result.facts["accuracy"].startswith("1.000")
    assert re.search(r": [^,]+ is output 217, [^,]+ is output 482\.$", result.facts["labels"])


@pytest.mark.parametrize("count", [1, 2, 4])
def test_a_few_labels_must_support_their_order(count):
    data = save_photos(NAMES[:2], count)
    assert read_outputs(check(build_model(COLOURS[[1, 0]]), data)) == [1, 0]
    assert not check(build_model(COLOURS[:2]), data).question
    constant = build_model(COLOURS[[0, 0]])
    assert check(constant, data).stops
    assert not check(constant, replace(data, class_outputs="label")).stops


@pytest.mark.slow
def test_an_overruled_run_continues_and_is_corrected_later(capsys):
    save_photos(count=5)
    save_weights(COLOURS[[2, 0, 3, 1]])
    run_job_inline(*EVALUATE, "label_check=skip", "dataset.limit=2")
    assert "another order" not in capsys.readouterr().out
    run_job_inline(*EVALUATE)
    fix = read_fix(capsys.readouterr().out)
    run_job_inline(*EVALUATE, "label_check=warn")
    assert "nothing to compute" in capsys.readouterr().out
    assert measure_stored_accuracy() == 0
    run_job_inline(*EVALUATE, *fix)
    assert measure_stored_accuracy() == 1
    save_weights(COLOURS[[3, 2, 1, 0]])
    with pytest.raises(UsageError, match="another order"):
        run_job_inline(*EVALUATE)


@pytest.mark.thorough
def test_a_single_logit_for_the_other_class_is_fixed():
    save_photos(NAMES[:2])
    command = (*EVALUATE, "model.output=sigmoid", "model.kwargs.n_outputs=1")
    state = build_network(COLOURS[:2]).state_dict()
    torch.save({name: value[:1] - value[1:] for name, value in state.items()}, "mine.pth")
    with pytest.raises(UsageError, match="another order") as stop:
        run_job_inline(*command)
    run_job_inline(*command, *read_fix(str(stop.value)))
    assert measure_stored_accuracy() == 1


@pytest.mark.slow
@pytest.mark.parametrize("baseline", [EVALUATE, AUDIT_COMMAND])
def test_reevaluate_refuses_another_order_and_fails_a_degraded_checkpoint(
    baseline, monkeypatch, capsys
):
    monkeypatch.setattr("pixel_quorum.reevaluation.report.plot_trend", lambda _: "")
    save_photos(count=6)
    save_weights(COLOURS[[1, 0, 2, 3]])
    run_job_inline(*baseline, "dataset.class_outputs=[1,0,2,3]")
    reevaluate_command = (
        "reevaluate",
        "baseline=run",
        "out=night",
        "model.weights=new.pth",
        "plugins=[tests]",
    )
    save_weights(COLOURS[[2, 3, 0, 1]], "new.pth")
    with pytest.raises(UsageError, match="another order"):
        run_job_inline(*reevaluate_command)
    save_weights(127.5 * (COLOURS[[1, 0, 2, 3]] + 1), "new.pth")
    assert run_job_inline(*reevaluate_command, "gallery=0") == 3
    assert (
        run_job_inline(
            *reevaluate_command,
            "gallery=0",
            "tolerance.auc=null",
            "tolerance.flips=null",  # Against an audit, 24 images cannot bound them.
            *read_fix(capsys.readouterr().out),
        )
        == 0
    )


def test_check_samples_all_classes(capsys):
    save_photos(count=20)
    save_weights(COLOURS[[0, 0, 0, 0]])
    with pytest.raises(UsageError, match="Only 16 of 64 sampled images are correct"):
        run_job_inline("check", *EVALUATE[1:])
    assert re.search(r"as configured +0.250", capsys.readouterr().out)


def test_accurate_model_is_checked_with_only_32_passes():
    model, passes = build_model(COLOURS[:4]), []
    assert model.n_classes == 4
    model.head.register_forward_hook(lambda _, __, logits: passes.append(len(logits)))
    result = check(model, save_photos(count=20))
    assert sum(passes) == 32 and not result.question


def test_exchanged_colours_are_found_although_they_cost_no_accuracy():
    greys = np.array([[40], [100], [160], [220]])
    trained = greys + np.array([[10, 0, -10], [-10, 0, 10]] * 2)
    for name, colour in zip(NAMES, trained[:, ::-1], strict=True):
        Path("photos", name).mkdir(parents=True)
        for i in range(10):
            draw(colour, i).save(f"photos/{name}/{i}.png")
    data = Images(name="photos", path="photos")
    result = check_as_release(build_model(trained), data)
    assert result.stops and "rgb_channels=[2,1,0]" in result.question
    assert result.facts["accuracy"].startswith("1.000")
    assert not check_as_release(build_model(trained[:, ::-1].copy()), data).question


def test_own_weights_at_chance_are_refused_although_the_classes_are_known():
    model = build_model(COLOURS[[0, 0, 0, 0]] + 60 * np.eye(4, 3), class_names=NAMES)
    model.head.bias.data[3] += 100
    result = check(model, save_photos(), needs_labels=False)
    assert result.stops and "10 of 40 sampled images" in result.question
    assert "strict=False" in result.question


def test_the_search_for_a_better_setup_ends_after_its_budget_of_passes(monkeypatch):
    model, passes = build_model(COLOURS[:12, ::-1]), []
    data = save_photos(list("abcdefghijkl"), count=10)
    model.head.register_forward_hook(lambda _, __, logits: passes.append(len(logits)))
    check(model, data)
    n_unlimited = sum(passes)
    passes.clear()
    monkeypatch.setattr(classified_sample, "MAX_PASSES", 40)
    check(model, data)
    assert sum(passes) <= 40 + 32 < n_unlimited


def test_the_natural_order_of_many_classes_is_found_from_one_image_each():
    names = [f"grade{i}" for i in range(102)]
    result = check(build_model(COLOURS[:102]), save_photos(names, count=1))
    assert read_outputs(result) == [names.index(name) for name in sorted(names)]


def test_two_exchanged_classes_among_twenty_are_found():
    order = [1, 0, *range(2, 20)]
    data = save_photos([f"c{i:02}" for i in range(20)], count=8)
    assert read_outputs(check(build_model(COLOURS[order]), data)) == order


def test_a_few_labels_overrule_wrong_names_if_they_are_explained():
    model, data = build_model(COLOURS[[1, 0]], class_names=NAMES[:2]), save_photos(NAMES[:2], 4)
    result = label_check.check_labels(
        CheckOptions(matching=ClassMatchOptions(target="label")), model, data, needs_labels=True
    )
    assert read_outputs(result) == [1, 0]


def test_wrong_names_in_the_model_are_overruled():
    model, data = build_model(COLOURS[[2, 0, 3, 1]], class_names=NAMES), save_photos()
    fixed = replace(data, class_outputs=read_outputs(check(model, data)))
    assert match_classes(fixed, model).names == ["cat", "ant", "dog", "bee"]
    assert check(model, fixed).facts["accuracy"].startswith("1.000")


def test_only_a_model_without_names_is_offered_outputs_that_the_folders_lack():
    model, data = build_model(COLOURS[::-1].copy()), save_photos()
    assert read_outputs(check(model, data)) == [124, 123, 122, 121]
    named = replace(model, class_names=[*NAMES, *(f"other {i}" for i in range(121))])
    result = check(named, data)
    assert result.alternative is None and "no better than chance" in result.question


@pytest.mark.parametrize(("first", "outputs"), [(0, [1, 3, 0, 2]), (1, [-1, 1, 3, 0, 2])])
def test_few_of_many_shards_that_are_sorted_by_class_are_indexed(first, outputs, monkeypatch):
    for shard in range(120):
        label = shard // 30
        contents = {"png": encode(draw(COLOURS[label]), "PNG"), "cls": b"%d" % (first + label)}
        members = {f"{i}.{name}": content for i in range(2) for name, content in contents.items()}
        write_tar(Path(f"{shard:03}.tar"), members)
    indexed, index = set(), ArchiveCache.index_in_place
    monkeypatch.setattr(ArchiveCache, "index_in_place", lambda *a: indexed.add(a[1]) or index(*a))
    result = check(build_model(COLOURS[[2, 0, 3, 1]]), Shards(name="x", shards="{000..119}.tar"))
    assert read_outputs(result) == outputs and len(indexed) <= sampling.MAX_SHARDS


def test_weights_that_expect_bgr_are_stopped():
    result = check(build_model(COLOURS[:12, ::-1]), save_photos(list("abcdefghijkl"), count=4))
    assert result.stops and "(BGR)" in result.question
    assert read_fix(result.alternative.fix) == ["++model.preprocessing.rgb_channels=[2,1,0]"]


def test_a_better_preprocessing_stops_a_model_that_stays_weak():
    """Even with BGR, the model knows only six of the twelve classes."""
    colours = np.concatenate([COLOURS[:6, ::-1], COLOURS[12:18]])
    result = check(build_model(colours), save_photos(list("abcdefghijkl"), count=6))
    assert result.stops and "(BGR)" in result.question
    assert result.alternative.is_correct_N.mean() < 0.7


def test_a_gain_of_other_colours_within_the_classes_does_not_overrule_a_given_value():
    """Half of each class lies beyond the boundary unless the image is read as BGR."""
    for name, sign in (("a", 1), ("b", -1)):
        Path("photos", name).mkdir(parents=True)
        for i in range(40):
            draw(128 + sign * np.array([(-1) ** i * 40, 0, 40]), i).save(f"photos/{name}/{i}.png")
    model = build_model(np.array([[168, 128, 128], [88, 128, 128]]))
    data = Images(name="photos", path="photos")
    result = check(model, data)
    assert "(BGR)" in result.question and not result.stops


def test_a_preprocessing_that_only_reaches_chance_does_not_stop():
    """Another normalisation makes both images look alike to a model that is always wrong."""
    model = replace(build_model(COLOURS[[1, 0]]), class_names=NAMES[:2])
    alternative = check(model, save_photos(NAMES[:2], count=30)).alternative
    assert alternative is None or alternative.variant is None


@pytest.mark.thorough
def test_rows_that_were_stored_without_consent_do_not_excuse_a_wrong_preprocessing():
    save_photos(count=1)
    save_weights(127.5 * (COLOURS[:4] + 1))
    command = EVALUATE[:-1]
    assert run_job_inline(*command) == 0
    for name, colour in zip(NAMES, COLOURS, strict=False):
        for i in range(1, 8):
            draw(colour, i).save(f"photos/{name}/{i}.png")
    with pytest.raises(UsageError, match="pixels from 0 to 255"):
        run_job_inline(*command)


def test_a_crop_that_hides_the_class_is_stopped():
    data = save_photos()
    for file in Path("photos").glob("*/*.png"):
        image = Image.open(file)
        image.paste((128, 128, 128), (5, 5, 11, 11))
        image.save(file)
    model = replace(build_model(COLOURS[:4]), preprocessing=CONFIG | {"crop_pct": 0.2})
    result = check(model, data)
    assert result.stops
    assert read_fix(result.alternative.fix) == ["++model.preprocessing.crop_pct=1.0"]


def test_a_shortcut_that_another_normalisation_weakens_does_not_stop(capsys):
    cat, dog = {"name": "cat", "grass": True}, {"name": "dog"}
    pets.save_pets(Path("pets"), [cat] * 40 + [dog] * 15 + [dog | {"grass": True}] * 25)
    torch.save(pets.network(20).state_dict(), "biased.pth")
    settings = ("model.weights=biased.pth", "methods=[random_0]", "plugins=[tests]")
    assert run_job_inline("check", "pets", *pets.SETTINGS, *settings) == 0
    assert "A weak or biased model can show such a gain" in capsys.readouterr().out


def test_one_class_that_is_always_mistaken_does_not_stop():
    assert not check(build_model(COLOURS[[0, 0, 2, 3]]), save_photos(count=30)).stops


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        ("dataset.class_outputs=[1,0]", "2 entries, but there are 4 classes"),
        ("dataset.class_outputs=[1,2,3,4]", "numbered from 0 to 3"),
        ("dataset.labels=nmaes", "Use names, numbers"),
    ],
)
def test_invalid_settings_of_labels_are_refused(setting, message):
    save_photos(count=1)
    save_weights(COLOURS[:4])
    with pytest.raises(UsageError, match=message):
        run_job_inline(*EVALUATE, setting)


@pytest.mark.parametrize(("n_folders", "gap", "count"), [(3, 2, 3), (3, 1, 10), (40, 39, 3)])
def test_a_class_that_the_folder_lacks_stops_with_the_outputs_of_the_others(n_folders, gap, count):
    data = save_photos([f"kind{number:02}" for number in range(n_folders)], count)
    model = build_model(np.insert(COLOURS[:n_folders], gap, COLOURS[-1], axis=0))
    assert read_outputs(check(model, data)) == [n for n in range(n_folders + 1) if n != gap]
    assert not check(build_model(COLOURS[: n_folders + 1]), data).stops


def test_a_second_spelling_that_shifts_the_classes_stops():
    data = save_photos(("ant", "ant_", "bee"), 3)
    result = check(build_model(COLOURS[:2]), data)
    assert result.stops and "'ant' and 'ant_'" in str(result.build_error())
    assert not check(build_model(COLOURS[:3]), data).stops


def test_a_second_spelling_is_not_blamed_for_other_surplus_classes():
    result = check(build_model(COLOURS[:2]), save_photos(("ant", "ant_", "bee", "cow"), 3))
    assert "Spell them" not in result.question
