"""One command scores each explanation with several metrics, and gives one table."""

import re
import shutil
from collections import Counter
from contextlib import chdir, redirect_stdout
from io import StringIO
from pathlib import Path

import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image

from pixel_quorum.api import load_comparison
from pixel_quorum.core.system.csv_text import parse_csv
from pixel_quorum.curves.explainer import Explainer
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.donors import Donors
from pixel_quorum.jobs import check, plan, run, verify
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline
from tests.support.latex import NEEDS_LATEX, check_latex_files
from tests.support.wandb_files import read_wandb_runs

pytestmark = pytest.mark.thorough
N_IMAGES = 4
SETTINGS = (
    "pets",
    *pets.SETTINGS,
    *STATEMENTS,
    "model.weights=pets.pth",
    "model.preprocessing.input_size=[3,64,64]",  # The rows then hold only a copy of each heatmap.
    "methods=[moxi_fast,saliency,random_0]",
    "label_check=skip",
    "tracking=disabled",
)
METRICS = "metrics=[regions,pointing,energy,sparseness,sanity]"


def capture(job, *arguments):
    with redirect_stdout(StringIO()) as output:
        run_job_inline(job.main.name, *arguments)
    return output.getvalue()


def run_and_count(*arguments):
    """Return what `run` prints, and how often each class of method has explained an image."""
    counts, run_method = Counter(), Explainer._run_method

    def count(self, session, game, method, singles):
        counts[type(method).__name__] += 1
        return run_method(self, session, game, method, singles)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Explainer, "_run_method", count)
        return capture(run, *SETTINGS, *arguments), counts


def read_rows(out):
    rows = pq.read_table(f"{out}/results").to_pylist()
    return {(row["fingerprint"], row["objective"], row["key"]): row for row in rows}


def read_table(out):
    records = parse_csv(Path(out, "tables/results.csv").read_text())
    return {record["method"]: record for record in records}


@pytest.fixture(scope="module")
def first_run(tmp_path_factory):
    with chdir(tmp_path_factory.mktemp("project")):
        pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}] * (N_IMAGES // 2))
        torch.save(pets.network().state_dict(), "pets.pth")
        name = "display_names.saliency='[1] <a> & 5%'"
        yield run_and_count(METRICS, "out=out", "tracking=offline", "tracking.private=false", name)


@pytest.fixture
def project(first_run, tmp_path):
    """Work in a copy of the first run's directory."""
    with chdir(shutil.copytree(".", tmp_path / "copy", ignore=shutil.ignore_patterns("wandb"))):
        yield


def test_each_method_explains_an_image_once_for_all_metrics(first_run):
    assert first_run[1] == dict.fromkeys(("Fast", "Saliency", "Random"), N_IMAGES)
    assert "out is whole" in capture(verify, "out=out")


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize("judge", ["regions", "energy"])
def test_the_rows_equal_those_of_a_run_with_one_judge(first_run, judge):
    run_and_count(f"metrics=[{judge}]", f"out={judge}")
    joint = read_rows("out")
    for identity, row in read_rows(judge).items():
        for column in ("status", "judge", "content", "order", "value", "evaluations", "own_value"):
            assert joint[identity][column] == row[column]


@pytest.mark.slow
def test_the_rows_of_further_maskings_equal_those_of_a_run_with_each_alone(project, without_report):
    metrics = "metrics=[regions,rise,energy]"
    _, counts = run_and_count(metrics, "curve_maskings=[blur,donors]", "out=joint")
    assert counts == dict.fromkeys(("Fast", "Saliency", "Random"), N_IMAGES)
    joint = read_rows("joint")
    for masking in ("blur", "donors"):
        run_and_count(f"curve_maskings=[{masking}]", f"out={masking}")
        alone = read_rows(masking)
        assert len(alone) == 2 * 3 * 2 * N_IMAGES
        for identity, row in alone.items():
            for column in ("status", "curve_masking", "order", "evaluations", "own_value"):
                assert joint[identity][column] == row[column]
            assert joint[identity]["probability"] == pytest.approx(row["probability"], abs=1e-6)


def test_a_further_masking_that_fails_leaves_the_other_rows_whole(
    project, without_report, monkeypatch
):
    monkeypatch.setattr(Donors, "choose", lambda self, view: [])
    run_and_count("curve_maskings=[donors,blur]", "max_failed=1", "out=cats")
    statuses = {(row["curve_masking"], row["status"]) for row in read_rows("cats").values()}
    assert statuses == {("zero", "ok"), ("donors", "failed"), ("blur", "ok")}


@pytest.mark.slow
def test_added_metrics_repeat_no_search_and_each_heatmap_once(project):
    before = read_rows("out")
    _, counts = run_and_count("metrics=[srg,smdl_iclr,average_drop,regions]", "out=out")
    assert counts == {"Saliency": N_IMAGES}
    after = read_rows("out")
    assert len(after) == len(before) + 3 * 6 * N_IMAGES and before.items() <= after.items()
    output, counts = run_and_count("metrics=[pointing]", "out=out")
    assert not counts and "nothing to compute" in output and "sparseness" not in output


def test_a_metric_that_does_not_apply_leaves_a_dash_with_the_reason(first_run):
    table, column = read_table("out"), "sparseness over patches"
    assert "needs scores" in table["random_0"][f"{column}/reason"]
    assert table["moxi_fast"][f"{column}/n"] == table["random_0"]["pointing/n"] == str(N_IMAGES)
    assert re.search(r"^Random .* - ", first_run[0], re.MULTILINE)
    assert "needs scores" in " ".join(first_run[0].split())


def test_a_metric_that_applies_to_no_method_keeps_its_column(project):
    output, _ = run_and_count("methods=[random_0]", "metrics=[entropy,pointing]", "out=out")
    assert re.search(r"^method +entropy +pointing game ↑", output, re.MULTILINE)
    with pytest.raises(UsageError, match="No metric applies"):
        run_and_count("methods=[random_0]", "metrics=[entropy]", "out=out")


@pytest.mark.slow
def test_a_removed_box_fails_only_the_rows_that_need_it(project):
    boxes = Path("pets/boxes.csv")
    boxes.write_text("\n".join(boxes.read_text().splitlines()[:-1]))
    output, counts = run_and_count(METRICS, "out=out", "max_failed=0.5")
    assert "Fast" not in counts and "failed on 1 of 4 images" in " ".join(output.split())
    for record in load_comparison("out").table.to_pylist():
        assert (record["pointing/n"], record["insertion AUC over patches/n"]) == (3, 4)


@pytest.mark.slow
def test_a_repeated_run_with_masks_reads_no_image_again(project):
    for path in Path("pets").glob("*/*.png"):
        mask = Path("masks", *path.parts[1:])
        mask.parent.mkdir(parents=True, exist_ok=True)
        Image.open(path).getchannel("G").point([255] + [0] * 255).save(mask)
    arguments = ("metrics=[regions,mask_energy]", "masks.folder=masks", "out=out")
    run_and_count(*arguments)
    output, _ = run_and_count(*arguments)
    assert "nothing to compute" in output and "Comparing the stored rows" not in output


def test_all_outputs_have_the_table(first_run):
    result = load_comparison("out")
    assert repr(result) in first_run[0] and max(map(len, repr(result).splitlines())) <= 100
    values = [
        row["value"]
        for row in read_rows("out").values()
        if (row["method"], row["measure"], row["objective"]) == ("moxi_fast", "energy", "insertion")
    ]
    (record,) = (record for record in result.table.to_pylist() if record["method"] == "moxi_fast")
    assert record["energy"] == pytest.approx(sum(values) / N_IMAGES)
    assert record["insertion AUC over patches/optimised"] and not record["energy/optimised"]
    assert record["energy/more_is_better"] and not record["sanity over patches/more_is_better"]
    page = Path("out/report/index.html").read_text()
    for text in (page, Path("out/tables/results.tex").read_text(), result._repr_html_()):
        assert f"{record['energy']:.3f}" in text and "<a> &" not in text
    pictures = page.partition('<table class="by-methods"')[2].partition("</table>")[0]
    assert pictures.count("<img") == N_IMAGES * 4
    for phrase in ("Random on 4 images", "64 x 64 pixels", "2 x 2 patches", "pointing game"):
        assert phrase in result.protocol and phrase in page
    logged = read_wandb_runs("out")[-1]["state"]["summary"]
    assert "results/table" in " ".join(logged) and "results/protocol" in logged


@NEEDS_LATEX
def test_the_latex_compiles(project):
    check_latex_files("out")


@pytest.mark.slow
def test_further_maskings_apply_only_to_curves_and_are_not_marked_as_optimised(project):
    _, counts = run_and_count("metrics=[regions,pointing]", "curve_maskings=[blur]", "out=out")
    record = read_table("out")["moxi_fast"]
    marks = [value.lower() for name, value in record.items() if name.endswith("/optimised")]
    assert not counts and marks == ["true", "true", "false", "false", "false"]


@pytest.mark.slow
def test_methods_of_one_name_and_other_settings_do_not_share_a_line(project):
    run_and_count("metrics=[srg]", "methods.random_0.seed=7", "out=out")
    records = load_comparison("out").table.to_pylist()
    counts = [
        (record["pointing/n"], record["insertion srg over patches/n"])
        for record in records
        if record["method"].startswith("random")
    ]
    assert counts == [(4, 0), (0, 4)]


@pytest.mark.slow
def test_a_sweep_has_a_table_for_each_cell(project, monkeypatch, capsys):
    arguments = [word for word in SETTINGS if word != "players.grid=2"]
    arguments += ["players.grid=2,4", "metrics=[regions,pointing]", "out=out"]
    assert run_job_inline("run", "-m", *arguments) == 0
    output = capsys.readouterr().out
    assert len(re.findall('Means of "(.*?)"', output)) == 1
    assert 'Means of "pointing game"' in Path("out/tables/cells_pointing.txt").read_text()
    for stem, grid in (("results", 2), ("results_2", 4)):
        text = Path(f"out/tables/{stem}.txt").read_text()
        assert f"(grid={grid})" in text and "pointing" in text


def test_check_and_plan_take_the_metrics_and_the_maskings(first_run, monkeypatch):
    monkeypatch.setattr(plan, "TIMING_BUDGET_S", 1000)
    arguments = (*SETTINGS, "metrics=[regions,sparseness]", "curve_maskings=[blur]")
    checked, planned = capture(check, *arguments), capture(plan, *arguments, "timed_images=1")
    gap = "sparseness does not apply to random_0"
    assert "blur" in checked and gap in checked and gap in planned
    # One heatmap, and three inner points for each of two curves under two maskings.
    assert re.search(rf"^saliency +{N_IMAGES * (1 + 3 * 2 * 2)} ", planned, re.MULTILINE)


def test_a_metric_can_be_renamed_and_changed():
    arguments = ["a/", "metrics=[pointing,no%20margin=pointing]", "metrics.no_margin.tolerance=0"]
    metrics = run.main.settings(arguments)["metrics"]
    tolerances = {name: node["tolerance"] for name, node in metrics.items()}
    assert tolerances == {"pointing": 15, "no margin": 0}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["metrics=[regions,pointng]"], "no metric pointng.*pointing"),
        (["metrics=[insertion]"], "use regions"),
        (["metrics=[a=regions,a=srg]"], "another name"),
    ],
)
def test_a_wrong_list_is_refused_while_the_settings_are_read(arguments, message):
    with pytest.raises(UsageError, match=message):
        run.main.settings(["a/", *arguments])


def test_the_help_leads_with_the_main_choices_and_hides_no_setting_of_the_engine(capsys):
    run.main._print_help([], complete=False)
    text = capsys.readouterr().out
    assert re.findall(r"^  (\w+)= ", text, re.MULTILINE) == [
        "model",
        "methods",
        "metrics",
        "cluster",
    ]
    engine = run.main.settings(["a/"])["engine"]
    for name in engine.keys() - {"ranking"}:  # Only an audit has a choice of its ranking.
        assert f"\n  {name}: {engine[name] or 'null'} " in text
