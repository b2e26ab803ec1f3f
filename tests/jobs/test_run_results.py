"""What `run` prints and logs, and the tables and figures that a paper takes from it."""

from contextlib import chdir, redirect_stdout
from io import StringIO
from pathlib import Path
from types import SimpleNamespace

import pyarrow.parquet as pq
import pytest
import torch

from pixel_quorum.analysis.report import paper
from pixel_quorum.analysis.report.gallery import Gallery
from pixel_quorum.analysis.report.method_styles import MethodStyles
from pixel_quorum.attribution.methods.fast import Fast
from pixel_quorum.core.storage import Storage
from pixel_quorum.core.system.csv_text import parse_csv
from pixel_quorum.curves.announcer import announce_worklist
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.masking.blur import Blur
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.jobs import aggregate, figures, run, show
from tests.support import pets
from tests.support.commands import WITHOUT_RAY
from tests.support.one_image import build_curves_work
from tests.support.searches import build_small_vit
from tests.support.wandb_files import read_wandb_runs

pytestmark = pytest.mark.thorough
NAME = "<Ours> $1_$"


def capture(job, *arguments):
    with redirect_stdout(StringIO()) as output:
        job.main.run(list(arguments))
    return output.getvalue()


@pytest.fixture(scope="module")
def output(tmp_path_factory):
    """Run the default methods in a new working directory, and yield what the command printed."""
    with chdir(tmp_path_factory.mktemp("project")):
        pets.save_pets(Path("pets"), [{"name": "cat"}, {"name": "dog"}] * 3, with_boxes=False)
        torch.save(pets.network().state_dict(), "pets.pth")
        settings = (*pets.SETTINGS, "model.weights=pets.pth", "players.grid=8", "out=out")
        methods = "methods=[moxi_fast,saliency,random_0]"
        yield capture(
            run, "pets", *settings, *WITHOUT_RAY, methods, f"display_names.moxi_fast={NAME}"
        )


def compute_total_cost():
    rows = pq.read_table("out/results", filters=[("curve_masking", "=", "zero")]).to_pylist()
    return round(sum(row["evaluations"] for row in rows if row["method"] == "moxi_fast") / 6)


def test_the_terminal_gives_the_table_and_the_best_method_in_25_lines(output):
    (table_row,) = (line for line in output.splitlines() if line.startswith(NAME))
    assert table_row.split()[-1] == str(compute_total_cost()) and table_row.count("±") == 4
    assert len(output.rpartition("6 images in ")[2].splitlines()) in range(10, 26)
    assert f"\ninsertion AUC, imputed patches: {NAME} is" in output
    assert "token_drop" not in output
    assert "if they are ranked one by one" in Path("out/report/index.html").read_text()


@pytest.mark.slow
def test_the_results_are_logged_offline_by_default(output):
    for text in (output, capture(aggregate, "out=out")):
        assert "To upload it, run: pixel-quorum sync out=out" in text
    keys = " ".join(read_wandb_runs("out")[-1]["state"]["summary"])
    for name in ("moxi_fast/interaction_saving", "deletion_interactions", "results/table"):
        assert name in keys
    assert "interactions/findings" in keys and "interactions/table" not in keys
    capture(aggregate, "out=out", "tracking.private=false")
    assert any(
        "interactions/table" in " ".join(x["state"]["summary"]) for x in read_wandb_runs("out")
    )


def test_the_table_for_a_paper_has_a_caption_arrows_bold_values_and_the_whole_cost(output):
    latex = Path("out/tables/results.tex").read_text()
    assert r"\caption{Results for network, " in latex
    assert "explaining the predicted class, on 6 images of pets. Means of 6 images" in latex
    assert r"$\uparrow$" in latex and r"$\downarrow$" in latex
    first_row = latex.partition("\\midrule\n")[2].splitlines()[0]
    assert first_row.startswith(r"\textless{}Ours\textgreater{} \$1\_\$ & ")
    cells = first_row.split(" & ")[1:5]
    assert [("dagger" in x, "textbf" in x) for x in cells] == [(True, False)] * 2 + [
        (False, True)
    ] * 2
    assert f"& {compute_total_cost()} " in first_row
    records = parse_csv(Path("out/tables/results.csv").read_text())
    costs = {record["method"]: round(float(record["forwards"])) for record in records}
    assert costs == {"moxi_fast": compute_total_cost(), "saliency": 1, "random_0": 0}


def test_a_method_has_one_name_and_one_colour_in_the_report_and_in_later_figures(output):
    page = Path("out/report/index.html").read_text()
    assert NAME not in page and "&lt;Ours&gt;" in page
    styles = MethodStyles.load(Storage("out"), ["saliency"])
    points = paper.read_points(Storage("out"))
    curves = [curve for curve in paper.parse_mean_curves(points) if curve.subset == "all"]
    for method, name in (("saliency", "Saliency"), ("moxi_fast", r"<Ours> \$1_\$")):
        of_method = [curve for curve in curves if curve.name.method == method]
        (_, figure), *_ = paper.draw_paper_figures(of_method, 3, 6, styles)
        (line,) = figure.axes[0].get_lines()
        assert line.get_label() == name
        assert f'"colour":"{line.get_color()}"' in page.partition(f'"{method}":{{"name"')[2][:80]


@pytest.mark.slow
def test_figures_draws_the_curves_even_if_the_grids_need_a_plugin(output, monkeypatch, capsys):
    def refuse(*_):
        raise UsageError("Add the package to plugins.")

    monkeypatch.setattr(Gallery, "build_entry", refuse)
    assert "probability_double.svg" in capture(figures, "out=out", "formats=[svg]")
    assert "grids of images are left out. Add the package" in capsys.readouterr().err
    with pytest.raises(UsageError, match="Add the package"):
        capture(figures, "out=out", "formats=[svg]", "keys=[cat/000]")


@pytest.mark.slow
def test_figures_draws_a_grid_of_the_chosen_images(output):
    paths = capture(figures, "out=out", "formats=[svg]", "keys=[dog/001]", "quantities=[top1]")
    assert "insertion_grid.svg" in paths
    grid = Path("out/figures/deletion_grid.svg").read_text()
    assert all(text in grid for text in (">dog<", "Saliency", "$1_$")) and ">cat<" not in grid


@pytest.mark.slow
def test_show_prints_the_gains_and_writes_the_format_of_its_file(output):
    printed = capture(show, "out=out", "key=cat/000", "file=one.PDF")
    assert Path("one.PDF").read_bytes().startswith(b"%PDF")
    assert printed.count("step  region  gain") == 2
    with pytest.raises(UsageError, match=r"ends in one of \.pdf"):
        capture(show, "out=out", "key=cat/000", "file=one.docx")


@pytest.mark.parametrize(
    ("masking", "grid", "is_named"), [(Zero(), 2, True), (Blur(), 2, False), (Zero(), 3, False)]
)
def test_a_vision_transformer_under_a_flat_fill_is_told_of_token_drop(
    masking, grid, is_named, capsys
):
    """A grid of 3 cuts through the model's tokens, which therefore cannot be dropped."""
    settings = {"masking": masking, "curve_masking": masking, "players": PatchGrid(grid=grid)}
    work = build_curves_work(build_small_vit(), methods={"moxi": Fast()}, **settings)
    worklist = SimpleNamespace(work=work, images=[(0, 0)], n_requested_rows=2, n_missing_rows=2)
    worklist.request = SimpleNamespace(n_images=1)
    announce_worklist(worklist, is_local=False)
    assert ("masking=token_drop" in capsys.readouterr().out) == is_named
