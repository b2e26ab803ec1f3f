"""The recommended metrics equal a plain loop, and only the order of a heatmap decides them."""

import re
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest
import torch
from PIL import Image

from pixel_quorum import compare_methods, explain, load_comparison
from pixel_quorum.attribution.metrics.importance import order_by_pixel_ranks
from pixel_quorum.attribution.metrics.localisation import compute_top_share
from pixel_quorum.attribution.metrics.mosaic import compose_mosaic
from pixel_quorum.errors import UsageError
from tests.support import paper, pets
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread")
CODE = """
def ours(model, images, targets):
    model(images.requires_grad_())[0, targets].sum().backward()
    texture = images.detach().mean(1).sin() ** 2
    return (images.grad.abs().amax(1) + texture / 20).double()

def sharp(model, images, targets):
    return (ours(model, images, targets) / 9) ** 40

def faint(model, images, targets):
    return 1e-4 * ours(model, images, targets) - 1
"""


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(8)
    Path("mine.py").write_text(CODE)


def read_rows(out="run"):
    return pq.read_table(f"{out}/results").to_pylist()


def read_values(method, out="run"):
    rows = (row for row in read_rows(out) if row["method"] == method)
    return {(row["key"], row["measure"], row["objective"]): row["value"] for row in rows}


def load_image(key):
    return torch.tensor(np.array(Image.open(f"photos/{key}.png"))).permute(2, 0, 1) / 127.5 - 1


def test_tied_pixels_favour_no_cell():
    cell_HW = torch.zeros(10, 10, dtype=torch.bool)
    cell_HW[:5, :5] = True
    heat_HW = torch.zeros(10, 10)
    assert compute_top_share(heat_HW, cell_HW, 0.1) == 0.25
    heat_HW[0, :4] = 1
    assert compute_top_share(heat_HW, cell_HW, 0.1) == pytest.approx((4 + 6 * 21 / 96) / 10)


def test_cells_cover_an_input_with_odd_sides():
    mosaic_CHW = compose_mosaic([torch.full((1, 3, 5), float(value)) for value in range(4)])
    assert mosaic_CHW[0].tolist() == [[0, 0, 1, 1, 1], [2, 2, 3, 3, 3], [2, 2, 3, 3, 3]]


@pytest.mark.usefixtures("without_report")
@pytest.mark.parametrize("output", ["softmax", "sigmoid"])
def test_mosaic_equals_a_plain_loop(output):
    paper.write_weights("first.pth", 1, offset=-3)
    paper.run("methods=[mine.py:ours]", "metrics=[mosaic,mosaic_energy]", f"model.output={output}")
    network, functions = pets.network(), {}
    network.load_state_dict(torch.load("first.pth"))
    exec(CODE, functions)
    rows = read_rows()
    assert len(rows) == 16
    assert len({row["mosaic_cell"] for row in rows}) > 2
    for row in rows:
        target, cell, keys = row["target"], row["mosaic_cell"], row["mosaic_keys"]
        logits = network(torch.stack([load_image(key) for key in keys]))
        is_found = logits[:, target] > 0 if output == "sigmoid" else logits.argmax(1) == target
        assert len(set(keys)) == 3
        assert not is_found.any()
        images = map(load_image, [*keys[:cell], row["key"], *keys[cell:]])
        a, b, c, d = (image.view(3, 16, 2, 16, 2).mean((2, 4)) for image in images)
        mosaic = torch.cat([torch.cat([a, b], 2), torch.cat([c, d], 2)], 1)
        heat = functions["ours"](network, mosaic[None], torch.tensor([target]))[0].flatten()
        is_inside = torch.arange(4).view(2, 2).kron(torch.ones(16, 16)).flatten() == cell
        if row["measure"] == "mosaic":
            expected = is_inside[heat.topk(102).indices].double().mean()
            assert row["value"] == pytest.approx(float(expected), abs=1.5 / 102)  # Ties differ.
        else:
            assert row["value"] == pytest.approx(float(heat[is_inside].sum() / heat.sum()))


def test_ranks_order_the_players_where_means_follow_one_pixel():
    heat_HW = torch.tensor([[100.0, 0, 0, 1, 2, 3, 0, 0, 2]])
    regions_HW = torch.arange(3).repeat_interleave(3)[None]
    assert order_by_pixel_ranks(heat_HW, regions_HW) == [1, 0, 2]


@pytest.mark.slow
def test_increasing_functions_change_only_the_marked_columns(capsys):
    methods = "methods=[mine.py:ours,mine.py:sharp,mine.py:faint,moxi_fast]"
    paper.run(methods, "players.grid=4", "metrics=[recommended]")
    assert "‡" not in capsys.readouterr().out
    for copy in ("sharp", "faint"):
        assert read_values(copy) == pytest.approx(read_values("ours"), abs=1e-6)
    page = Path("run/report/index.html").read_text()
    assert page[page.index('id="mosaics-title"') :].partition("</section>")[0].count("<img") == 20

    metrics = "metrics=[recommended,regions,mosaic_energy]"
    paper.run(methods, "players.grid=4", metrics, "tracking=offline", "tracking.private=false")
    result = load_comparison("run")
    records = {record["method"]: record for record in result.table.to_pylist()}
    for name in (x.removesuffix("/n") for x in records["ours"] if x.endswith("/n")):
        has_changed = abs(records["ours"][name] - records["sharp"][name]) > 1e-6
        assert records["ours"][f"{name}/reads_magnitudes"] == has_changed
    files = ("tables/results.tex", "tables/results.md", "report/index.html")
    logged = (x for x in Path("run/wandb").rglob("*") if x.suffix in (".wandb", ".json"))
    tracked = "".join(file.read_text(errors="ignore") for file in logged)
    texts = [Path("run", name).read_text() for name in files]
    for text in (capsys.readouterr().out, repr(result), result._repr_html_(), tracked, *texts):
        assert re.search(r"sharpening\s+or\s+flattening", text)
        assert re.search(r"magnitudes\s+of\s+MoXI\s+\(fast\)\s+are", text)


@pytest.mark.slow
@pytest.mark.usefixtures("without_report")
def test_slices_limits_joins_and_sweeps_change_no_value():
    common = ("methods=[mine.py:ours]", "metrics=[recommended]")
    paper.run(*common)
    whole = read_values("ours")
    for number in range(2):
        paper.run(*common, f"dataset.slice={number}/2", f"out=slice{number}")
    assert run_job_inline("aggregate", "out=joined", "join=[slice0,slice1]") == 0
    assert read_values("ours", "joined") == pytest.approx(whole)
    paper.run("-m", *common, "dataset.limit=2", "masking=zero,black", "out=sweep")
    rows = read_rows("sweep")
    assert len(rows) == 12
    for row in rows:
        assert row["value"] == pytest.approx(whole[row["key"], row["measure"], row["objective"]])


@pytest.mark.slow
def test_regression_check_notices_a_checkpoint_whose_explanations_ignore_the_class():
    paper.create_project(24)
    paper.write_weights("first.pth", 1)
    Path("mine.py").write_text(CODE)
    paper.run("methods=[mine.py:ours]", "metrics=[recommended]", "metrics.mosaic.top=0.02")
    paper.promote()
    _, quantities = paper.check("first.pth")
    assert {x["word"] for x in quantities if x["kind"] in ("mosaic", "imputed")} == {"pass"}
    paper.write_weights("faint.pth", 1e-4)
    weights = torch.load("faint.pth")
    torch.save(weights | {"5.bias": weights["5.bias"] * 2e-4}, "faint.pth")
    _, quantities = paper.check("faint.pth", out="second")
    assert [x["word"] for x in quantities if x["kind"] == "mosaic"] == ["regression"]


@pytest.mark.slow
def test_python_runs_the_list_with_superpixels_of_the_mosaic():
    settings = [*pets.SETTINGS[2:3], "players=slico", "players.region_size=8"]
    settings += ["model.output=softmax"]
    arguments = {"methods": ["moxi_robust"], "metrics": ["recommended"], "settings": settings}
    result = compare_methods(pets.network().eval(), "photos", out="api", workers=0, **arguments)
    (record,) = result.table.to_pylist()
    assert record["mosaic/n"] == 8
    assert record["mosaic"] > 0.4


@pytest.mark.parametrize("job", ["run", "check"])
def test_too_few_images_of_other_classes_are_refused_before_any_row(job):
    arguments = (*paper.SETTINGS, "methods=[saliency]", "metrics=[mosaic]", "out=run")
    for number in (1, 3):
        Path(f"photos/{number}.png").unlink()
    with pytest.raises(UsageError, match=r"three partners .* only 2 of the 5 other images"):
        run_job_inline(job, *arguments)
    assert not Path("run/results").exists()


@pytest.mark.slow
def test_a_column_without_any_value_has_the_name_of_its_metric():
    Path("mine.py").write_text(
        "def ours(model, images, targets):\n"
        "    is_mosaic = (images[:, 0] > 0.9).any() and (images[:, 2] > 0.9).any()\n"
        "    return images.mean(1) * (float('nan') if is_mosaic else 1)\n"
    )
    paper.run("methods=[mine.py:ours]", "metrics=[mosaic,regions]", "max_failed=1")
    assert {row["status"] for row in read_rows() if row["judge"] == "mosaic"} == {"failed"}
    assert "mosaic" in Path("run/tables/results.md").read_text().partition("\n|")[0]


@pytest.mark.filterwarnings("ignore:images")
def test_single_image_is_refused():
    with pytest.raises(UsageError, match="other images of its data set"):
        explain(
            pets.network().eval(),
            load_image(0)[None],
            method="saliency",
            metric="mosaic",
            output="softmax",
        )
