"""A run states what it assumes, every output has the same facts, and protocols tell runs apart."""

import base64
import io
import json
import random
import re
from contextlib import chdir, redirect_stdout
from dataclasses import replace
from html import unescape
from itertools import combinations
from pathlib import Path

import numpy as np
import pytest
import timm
import torch
from PIL import Image

from pixel_quorum.api import compare_methods, explain, load_comparison
from pixel_quorum.core.facts import GIVEN, Source, describe_input
from pixel_quorum.core.storage import open_rows
from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.curves.report.metric_table import build_metric_tables
from pixel_quorum.curves.report.protocol import describe_protocol
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.errors import UsageError
from pixel_quorum.studies.base import AggregationOptions
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT, run_job

NETWORK = ("model=module", "model.name=tests.support.pets.network", "model.weights=pets.pth")
STATED = (
    "model.preprocessing={input_size:[3,32,32],mean:[0.5,0.5,0.5],std:[0.5,0.5,0.5],"
    "crop_pct:0.5,crop_mode:center,interpolation:bilinear}"
)
DATA = ("dataset=images", "dataset.path=pets")


@pytest.fixture(scope="module", autouse=True)
def project(tmp_path_factory):
    with chdir(tmp_path_factory.mktemp("project")):
        pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}] * 2)
        Image.new("RGB", (48, 32), "white").save("wide.png")
        wide = Image.open("wide.png")
        wide.paste((255, 0, 0), (14, 6, 34, 26))  # The crop keeps only red pixels.
        wide.save("pets/cat/0.png")
        torch.save(pets.network().state_dict(), "pets.pth")
        torch.save(pets.network(grass=1).state_dict(), "other.pth")
        yield


def capture(job: str, *words: str) -> str:
    with redirect_stdout(io.StringIO()) as output:
        assert run_job_inline(job, *words) == 0
    return output.getvalue()


def find_statement(output: str) -> str:
    return re.search(r"^Model .*(\n  .*)*", output, re.MULTILINE)[0]


@pytest.fixture(scope="module")
def sound_output(project):
    return capture("run", "pets", *NETWORK, STATED, "methods=[saliency,occlusion]", "out=sound")


def test_a_sound_run_states_its_facts_in_a_few_lines_without_an_alarm(sound_output):
    assert find_statement(sound_output).splitlines()[1:] == [
        "  input: shorter side resized to 64, bilinear, centre crop of 32 x 32, RGB, divided by "
        "255, mean 0.5, std 0.5 [given]",
    ]
    assert "the weights pets.pth [given]; a softmax over 2 classes" in sound_output
    assert "ASSUMED" not in sound_output


def test_every_output_has_the_facts_of_the_terminal(sound_output):
    result = load_comparison("sound")
    statement = find_statement(result.statement)
    assert "saliency: the logit" in statement and "occlusion: the probability" in statement
    assert [x for x in statement.splitlines() if "explained: " not in x] == [
        *find_statement(sound_output).splitlines(),
        "  masking: 7 x 7 patches, set to 0 after the normalisation (mid-grey) [default; "
        "change with players=, masking=]; scored by the area under the curves",
    ]
    texts = summarize_curves(open_rows("sound", CURVES), AggregationOptions()).document.texts
    checked = capture("check", "pets", *NETWORK, STATED, "methods=[saliency,occlusion]", "images=2")
    for text in (texts["results/statement"], checked):
        assert sorted(re.split("[;\n]", find_statement(text))) == sorted(
            re.split("[;\n]", statement)
        )

    facts = {row["fact"]: row for row in result.facts.to_pylist()}
    assert json.loads(facts["resize"]["value"]) == {"mode": "cover", "size": [64, 64]}
    assert (facts["crop"]["source"], facts["target"]["source"]) == ("given", "default")
    page = unescape(Path("sound/report/index.html").read_text())
    assert all(row["text"] in page for row in facts.values())
    for phrase in ("centre crop of 32 x 32", "Saliency explained the logit"):
        assert phrase in result.protocol and phrase in page


def test_the_report_shows_a_photograph_beside_its_input(sound_output):
    page = Path("sound/report/index.html").read_text()
    pair = page.partition('class="input-pair"')[2].partition("</div>")[0]
    photo_HWC, input_HWC = (
        np.asarray(Image.open(io.BytesIO(base64.b64decode(encoded))).convert("RGB"), float)
        for encoded in re.findall(r"base64,([^\"]+)", pair)
    )
    assert "48 x 32 (width x height)" in pair
    assert photo_HWC.shape == (32, 48, 3) and photo_HWC[0, 0].min() > 240
    assert input_HWC.shape == (32, 32, 3) and np.abs(input_HWC - (255, 0, 0)).max() < 15


def test_an_assumed_fact_stands_out_and_names_its_setting_also_in_a_repetition():
    torch.save(timm.create_model("test_resnet", num_classes=2).state_dict(), "tuned.pth")
    words = [*DATA, "model=timm", "model.name=test_resnet", "model.weights=tuned.pth"]
    words += ["model.preprocessing.mean=[0.1,0.2,0.3]", "methods=[random_0]", "players.grid=2"]
    words += ["label_check=skip"]
    first, second = (capture("run", "report=false", *words, "out=assumed") for _ in range(2))
    assert "mean (0.1, 0.2, 0.3) [given]" in first
    assert re.search(r"centre crop of \d+ x \d+ \[ASSUMED: [^\]]*crop_pct", first)
    assert "nothing to compute" in second and find_statement(second) == find_statement(first)


def test_a_size_that_follows_from_a_setting_is_not_credited_to_the_release_alone():
    config = {"input_size": (3, 224, 224), "crop_pct": 0.875, "crop_mode": "center"}
    resize = describe_input(config, {"crop_pct": GIVEN}, Source("assumed", "X"))["resize"]
    assert (resize.text, resize.origin) == ("shorter side resized to 256", "your settings and X")
    assert resize.is_assumed


def test_a_sweep_states_the_facts_of_its_first_cell_only():
    words = [*DATA, *NETWORK, STATED, "methods=[random_0]", "players.grid=2", "out=swept"]
    output = capture("run", "report=false", "-m", *words, "masking=zero,black")
    assert output.count("  input: ") == 1
    assert re.findall(r"  masking: .*(set to [^[]*) \[", output) == [
        "set to 0 after the normalisation (mid-grey)"
    ]


@pytest.mark.thorough
def test_borrowed_orders_and_missing_weights_are_stated(sound_output):
    words = [*NETWORK[:2], STATED, "model.kwargs.grass=1", "orders=sound", "images=2"]
    statement = find_statement(capture("check", "pets", *words, "methods=[saliency]"))
    assert "with the orders of network@" in statement and "built with grass 1 [given]" in statement
    assert re.search(r"untrained weights.* \[ASSUMED: [^\]]*model\.weights", statement)
    with pytest.raises(UsageError, match="orders=sound: This run has no orders of moxi_robust"):
        capture("check", "pets", *words)


def test_a_run_of_only_pixel_curves_states_no_patches():
    words = [*DATA, *NETWORK, STATED, "methods=[saliency]", "metrics=[smdl_iclr]", "out=pixels"]
    assert "patches" not in capture("run", "report=false", *words)


@pytest.mark.slow
def test_a_regression_check_states_its_own_checkpoint():
    capture("run", "report=false", *DATA, *NETWORK, STATED, "methods=[random_0]", "out=promoted")
    check_arguments = ("baseline=main", "plugins=[tests]")
    capture("reevaluate", *check_arguments, "promote=true", "out=promoted")
    run_job_inline(
        "reevaluate", *check_arguments, "model.weights=other.pth", "out=night", "gallery=0"
    )
    page = Path("night/report/reevaluation.html").read_text()
    assert "the weights other.pth [given]" in page.partition("What was assumed")[2]


@pytest.mark.thorough
def test_a_run_on_ray_states_the_same_facts(sound_output, shared_ray):
    words = [*NETWORK, STATED, "methods=[saliency,occlusion]", shared_ray, "dataset.limit=1"]
    words += ["tracking=disabled", "out=ray"]
    process = run_job(
        "run", "report=false", *DATA, *words, cwd=Path.cwd(), env={"PYTHONPATH": str(ROOT)}
    )
    assert find_statement(process.stdout) == find_statement(sound_output)


def transform(image: Image.Image) -> torch.Tensor:
    return torch.tensor(np.asarray(image.resize((32, 32))) / 255).permute(2, 0, 1).float()


@pytest.mark.slow
def test_a_module_from_python_is_stated_without_an_alarm(capsys, without_report):
    result = compare_methods(
        pets.network(), "pets", methods="random_0", transform=transform, out="python", workers=0
    )
    statement = find_statement(capsys.readouterr().out)
    assert find_statement(result.statement).startswith(statement)
    assert "its own weights [given]" in statement and "ASSUMED" not in statement


def test_explain_states_its_facts(recwarn):
    result = explain(
        pets.network(),
        "wide.png",
        0,
        "random_0",
        grid=2,
        masking="blur",
        transform=transform,
        output="softmax",
    )
    assert "your transform" in result.statement and "the chosen class [given]" in result.statement
    assert "a softmax over the classes [given]" in result.statement
    facts = {row["fact"]: row["text"] for row in result.facts.to_pylist()}
    assert facts["players"] == "2 x 2 patches" and facts["masking"].startswith("blurred")
    assert not recwarn, "The transform warns if it is tried with a tensor."


BASE = (*DATA, *NETWORK, STATED, "players.grid=2", "methods=[smoothgrad,random_0]")
BASE += ("methods.smoothgrad.forwards=2", "metrics=[regions,pointing]", "label_check=skip")
CHANGES = {
    "dataset.limit": [2, 3],
    "dataset.per_class": [1],
    "dataset.slice": ["0/2", "1/2"],
    "dataset.only_with_boxes": [True],
    "dataset.exif": [True, False],
    "dataset.window": ["[100,200]"],
    "dataset.class_outputs": ["[1,0]"],
    "dataset.box_fit": ["clip", "stretch"],
    "model.weights": ["other.pth"],
    "model.output": ["sigmoid"],
    "model.preprocessing.input_size": ["[3,28,28]"],
    "model.preprocessing.mean": ["[0.5,0.5,0.50001]"],
    "model.preprocessing.std": ["[0.2,0.2,0.2]"],
    "model.preprocessing.crop_pct": [0.8, 1.0],
    "model.preprocessing.crop_mode": ["squash", "border"],
    "model.preprocessing.interpolation": ["bicubic"],
    "model.preprocessing.rgb_channels": ["[2,1,0]"],
    "target": ["label", 0, 1],
    "players.grid": [4],
    "masking": ["black", "blur", "mean"],
    "curve_maskings": ["[black]", "[blur]"],
    "curve_points": [1, 2],
    "methods.smoothgrad.forwards": [3],
    "methods.smoothgrad.seed": [1],
    "methods.random_0.seed": [5],
    "metrics.regions.first": ["least"],
    "metrics.regions.read": ["log_odds"],
    "metrics.regions.fixed_start": [True],
    "metrics.regions.end": [0.5, 0.501],
    "metrics.pointing.tolerance": [0, 3],
}


def compute_protocol(changes: dict[str, object], out: str) -> str:
    kept = [word for word in BASE if word.partition("=")[0] not in changes]
    words = [f"{name}={value}" for name, value in changes.items()]
    capture("run", "report=false", *kept, *words, "max_failed=1", f"out={out}")
    aggregate = aggregate_curves(open_rows(out, CURVES), AggregationOptions(resamples=10))
    return "\n".join(
        describe_protocol(aggregate, x) for x in build_metric_tables(aggregate).values()
    )


def check_protocols_differ(runs: list[dict[str, object]], name: str) -> None:
    protocols = [compute_protocol(run, f"{name}-{number}") for number, run in enumerate(runs)]
    for (first, own), (second, other) in combinations(zip(runs, protocols, strict=True), 2):
        assert (own == other) == (first == second), (first, second)


@pytest.mark.slow
def test_two_runs_have_the_same_protocol_only_with_the_same_settings():
    """Each run changes one more setting than the run before, except for a repetition."""
    rng = random.Random(0)
    runs: list[dict[str, object]] = [{}]
    for name in rng.sample(sorted(CHANGES), 5):
        runs.append(runs[-1] | {name: rng.choice(CHANGES[name])})
    check_protocols_differ([*runs, {}], "random")


@pytest.mark.slow
def test_each_single_setting_changes_the_protocol():
    runs = [{name: value} for name, values in CHANGES.items() for value in values]
    check_protocols_differ([{}, *runs], "single")


def test_each_option_of_the_statistics_changes_the_protocol(sound_output):
    changes = {"subset": "label:0", "quantity": "auc_top1", "against": "saliency", "margin": 0.1}
    changes |= {"cluster": "label", "by": "label", "grid": 11, "resamples": 11, "seed": 1}
    protocols = set()
    for change in [{}, {"confidence": 0.9}, *({name: x} for name, x in changes.items())]:
        options = replace(AggregationOptions(resamples=10), **change)
        aggregate = aggregate_curves(open_rows("sound", CURVES), options)
        protocols.add(describe_protocol(aggregate, build_metric_tables(aggregate)["results"]))
    assert len(protocols) == len(changes) + 2
