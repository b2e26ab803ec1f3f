"""Scoring one model's orders on another: no search runs, and each order keeps its target."""

import io
import json
import re
import shutil
import time
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image

from pixel_quorum.core.storage import RunDir, Writer
from pixel_quorum.core.storage.writer import register_writer
from pixel_quorum.curves.rows import CURVES, ORDER_COLUMNS
from pixel_quorum.curves.stored_orders import resolve_stored_orders
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.jobs import run as main_job
from pixel_quorum.runtime.run.workers.image_pipeline import EngineThread, ImagePipeline
from pixel_quorum.runtime.verification import verify_run
from pixel_quorum.studies.base import build_work
from pixel_quorum.studies.base.registry import build_checks, build_costs
from pixel_quorum.studies.base.work import build_provenance
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar
from tests.support.processes import ROOT, run_job
from tests.support.report_data import read_inline_images
from tests.support.searches import count_curve_inputs
from tests.support.worklists import scan_worklist

pytestmark = pytest.mark.usefixtures("one_thread")
SOURCE_MODEL, SCORING_MODEL = "test_efficientnet", "test_resnet"
COPIED_COLUMNS = (*ORDER_COLUMNS, "order_fingerprint", "target", "label", "content", "regions")
PRIOR_PLAYERS = ("players=saliency_groups", "players.cells=2", "players.size=1")


def encode_random_image(seed: int) -> bytes:
    pixels_HWC = np.random.default_rng(seed).integers(0, 256, (8, 8, 3), dtype=np.uint8)
    image = Image.fromarray(pixels_HWC).resize((160, 160), Image.Resampling.BICUBIC)
    return encode(image, "PNG")


@pytest.fixture(scope="module")
def shard(tmp_path_factory) -> Path:
    members = {f"{key}.png": encode_random_image(i) for i, key in enumerate("abc")}
    members |= {f"{key}.cls": b"3" for key in "abc"} | {"bad.png": b"no image", "bad.cls": b"3"}
    return write_tar(tmp_path_factory.mktemp("tars") / "s.tar", members)


@pytest.fixture(scope="module", autouse=True)
def cache(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path_factory.mktemp("cache")))
        yield


def build_arguments(shard: Path, out, model: str, *overrides: str) -> list[str]:
    return [
        *("dataset.name=toy", f"dataset.shards={shard}", f"out={out}", "tracking=disabled"),
        *("model=timm", f"model.name={model}", "model.weights=random", "model.match=name"),
        *("+model.kwargs.num_classes=10", "players=patch2", "methods=[moxi_insertion,random_0]"),
        *("metrics=[regions]", *overrides),
    ]


def build_settings(*arguments, **keywords) -> dict:
    return resolve_stored_orders(main_job.main.settings(build_arguments(*arguments, **keywords)))


def run_inline(settings: dict, retry: bool = False) -> tuple[RunDir, int, int]:
    """Evaluate without Ray. Return the run, its count of missing rows and its forward passes."""
    work, run = build_work("curves", settings), RunDir(settings["out"], CURVES)
    build_checks(work).check_settings()
    worklist = scan_worklist(run, work, retry=retry, log=lambda text: None)
    writer = Writer(run, register_writer(run), build_provenance(settings, work))
    engine = Engine(work.model)
    image_pipeline = ImagePipeline(
        work,
        engine,
        writer,
        images_in_engine=2,
        threads=1,
        deadline_s=60,
        engine_thread=EngineThread(pytest.fail),
    )
    image_pipeline.add_leases(worklist.build_leases(worklist.images))
    n_remaining, deadline = len(worklist.images), time.monotonic() + 60
    while n_remaining and time.monotonic() < deadline:
        n_remaining -= len(image_pipeline.wait_for_report(low_watermark=10**6, timeout_s=0.2).done)
    image_pipeline.close()
    return run, worklist.n_missing_rows, engine.counters.forwards


def read_rows_by_id(run: RunDir, **where) -> dict[tuple[str, str, str], dict]:
    rows = [row for row in run.read().to_pylist() if all(row[k] == v for k, v in where.items())]
    rows_by_id = {(row["key"], row["method"], row["objective"]): row for row in rows}
    assert len(rows_by_id) == len(rows)
    return rows_by_id


@pytest.fixture(scope="module")
def source_run(shard, tmp_path_factory) -> RunDir:
    return run_inline(build_settings(shard, tmp_path_factory.mktemp("source"), SOURCE_MODEL))[0]


def check_rows(source_rows: dict, transferred_rows: dict, model) -> None:
    """Check that orders and costs come from the source run, and curves from the scoring model."""
    assert source_rows.keys() == transferred_rows.keys()
    for row_id, row in transferred_rows.items():
        source_row = source_rows[row_id]
        assert (row["model"], row["weights"]) == (model.name, model.weights_hash[:8])
        assert (row["order_model"], row["order_weights"]) == (
            source_row["model"],
            source_row["weights"],
        )
        assert row["fingerprint"] != source_row["fingerprint"]
        assert row["status"] == source_row["status"]
        if row["status"] == "ok":
            assert {column: row[column] for column in COPIED_COLUMNS} == {
                column: source_row[column] for column in COPIED_COLUMNS
            }
            check_curve(row, model)
        else:
            assert re.search(r"holds no order of .* of this image|not an image", row["error"])


def check_curve(row: dict, model) -> None:
    """Compare a row's curve with the plain network's outputs for the masked images."""
    image = Image.open(io.BytesIO(encode_random_image("abc".index(row["key"]))))
    image_CHW = model.transform(image.convert("RGB"))
    regions_HW = PatchGrid(grid=2).cut(*model.input_hw)
    is_insertion = row["objective"] == "insertion"
    visible_GHW = torch.stack(
        [
            torch.isin(regions_HW, torch.tensor(row["order"][:k], dtype=torch.long)) == is_insertion
            for k in range(5)
        ]
    )
    with torch.inference_mode():
        p_GK = model.module(image_CHW * visible_GHW[:, None]).softmax(1)
    np.testing.assert_allclose(row["probability"], p_GK[:, row["target"]], atol=1e-5)
    assert row["prediction"] == int(p_GK[-1 if is_insertion else 0].argmax())
    assert row["top1"] == (p_GK.argmax(1) == row["target"]).tolist()


@pytest.mark.slow
def test_orders_are_scored_on_another_model_without_a_search(shard, source_run, tmp_path):
    transfer = build_settings(shard, tmp_path, SCORING_MODEL, f"orders={source_run.out}")
    work = build_work("curves", transfer)
    run, n_missing, forwards = run_inline(transfer)
    assert n_missing == 4 * 3
    assert forwards == count_curve_inputs(run.read().to_pylist())
    known_rows = set(work.expected_rows)
    # The estimate has two end points and three points per curve, although curves may share some.
    assert (
        forwards / 3
        <= build_costs(work).estimate_forwards(work.expected_rows, known_rows)
        == 2 + 3 * 3
    )
    assert not build_costs(work).estimate_forwards(known_rows, {})
    check_rows(read_rows_by_id(source_run), read_rows_by_id(run), work.model)
    assert {row["evaluations"] for row in run.read().to_pylist()} == {10, 0, None}
    assert run_inline(transfer)[1:] == (0, 0)
    blurred = transfer | {"curve_masking": {"_target_": "pixel_quorum.inference.masking.blur.Blur"}}
    assert run_inline(blurred)[1:] == (12, forwards)
    # One directory can hold the rows of both models and the transferred rows.
    shared = build_settings(shard, tmp_path / "both", SOURCE_MODEL)
    run_inline(shared)
    search_forwards = run_inline(build_settings(shard, shared["out"], SCORING_MODEL))[2]
    (name,) = {row["model"] for row in read_rows_by_id(source_run).values()}
    selector = f"orders={{run: {shared['out']}, model: {name}}}"
    assert run_inline(build_settings(shard, shared["out"], SCORING_MODEL, selector))[1:] == (
        12,
        forwards,
    )
    assert search_forwards > forwards
    assert len(RunDir(shared["out"], CURVES).read()) == 36


@pytest.mark.slow
def test_missing_source_order_fails_its_row_until_retried(shard, tmp_path):
    first_image = ("dataset.limit=1", "dataset.seed=null")
    source_settings = build_settings(
        shard, tmp_path / "a", SOURCE_MODEL, "methods=[random_0]", *first_image
    )
    source_run = run_inline(source_settings)[0]
    transfer = build_settings(
        shard, tmp_path / "b", SCORING_MODEL, "methods=[random_0]", f"orders={source_run.out}"
    )
    run, n_missing, forwards = run_inline(transfer)
    assert (n_missing, forwards) == (8, 2 + 2 * 3)
    rows = read_rows_by_id(run)
    assert [rows[key, "random_0", "insertion"]["status"] for key in "abc"] == [
        "ok",
        *["failed"] * 2,
    ]
    failed_row = rows["b", "random_0", "deletion"]
    assert failed_row["error"] == (
        f"The run {source_run.out} has no order of random_0 for deletion of this image. "
        "Evaluate the image in that run first."
    )
    assert failed_row["label"] == 3 and failed_row["content"] and failed_row["order_model"]
    run_inline(source_settings | {"dataset": source_settings["dataset"] | {"limit": None}})
    assert run_inline(transfer)[1] == 0
    assert run_inline(transfer, retry=True)[1:] == (6, 2 * (2 + 2 * 3))
    check_rows(
        read_rows_by_id(source_run), read_rows_by_id(run), build_work("curves", transfer).model
    )


def test_order_of_a_changed_sample_is_not_scored(shard, tmp_path):
    tar = shutil.copy(shard, tmp_path / "s.tar")
    source_run = run_inline(
        build_settings(tar, tmp_path / "a", SOURCE_MODEL, "methods=[random_0]")
    )[0]
    write_tar(
        Path(tar), {"a.png": encode_random_image(9), "a.cls": b"3", "b.png": encode_random_image(1)}
    )
    transfer = build_settings(
        tar, tmp_path / "b", SCORING_MODEL, "methods=[random_0]", f"orders={source_run.out}"
    )
    errors = {row["key"]: row["error"] for row in run_inline(transfer)[0].read().to_pylist()}
    for key in "ab":  # Image a has changed, and image b has lost its label.
        assert "an order of random_0 for another image or label with this key" in errors[key]


def test_source_run_rewritten_during_the_transfer_fails_rows(
    shard, source_run, tmp_path, monkeypatch
):
    transfer = build_settings(
        shard, tmp_path, SCORING_MODEL, "methods=[random_0]", f"orders={source_run.out}"
    )
    read = RunDir.read_rows
    monkeypatch.setattr(RunDir, "read_rows", lambda run, part, **w: read(run, f"x{part}", **w))
    errors = {
        row["error"] for row in run_inline(transfer)[0].read().to_pylist() if row["key"] != "bad"
    }
    assert len(errors) == 1 and "was rewritten during this run" in errors.pop()


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        (
            ("players.grid=4",),
            r"orders of moxi_insertion do not fit these settings: players.grid is 2 there, but 4",
        ),
        (("players=slico",), "players is PatchGrid there, but Slico here"),
        (("masking=blur",), "masking is Zero there, but Blur here"),
        (
            ("target=label", "players.grid=4"),
            "target is prediction there, but label here; players.grid",
        ),
        (("dataset.name=other",), "dataset.name is toy there, but other here"),
        (
            ("methods.moxi_insertion.stop=flip",),
            "methods.moxi_insertion.stop is full there, but flip",
        ),
        (
            ("methods=[gradcam]",),
            "no orders of gradcam. Choose among its methods: moxi_insertion, ra",
        ),
        (
            ("orders=nowhere",),
            "orders=nowhere: This directory has no results. Run `pixel-quorum run`",
        ),
        (
            ("orders={model: x}",),
            "orders={'model': 'x'}: .* Give a run directory, or {run: <directo",
        ),
    ],
)
def test_mismatch_with_the_source_run_is_named_in_one_line(
    shard, source_run, tmp_path, overrides, message
):
    with pytest.raises(UsageError, match=message) as caught:
        build_settings(shard, tmp_path, SCORING_MODEL, f"orders={source_run.out}", *overrides)
    assert "\n" not in str(caught.value)


def test_methods_are_matched_by_settings_not_by_name(shard, source_run, tmp_path):
    settings = main_job.main.settings(
        build_arguments(shard, tmp_path, SCORING_MODEL, f"orders={source_run.out}")
    )
    renamed_methods = {"chance": settings["methods"]["random_0"]}
    fingerprints = resolve_stored_orders(settings | {"methods": renamed_methods})["orders"][
        "fingerprints"
    ]
    assert fingerprints == {
        "chance": read_rows_by_id(source_run)["a", "random_0", "deletion"]["order_fingerprint"]
    }


@pytest.mark.slow
def test_ambiguous_orders_require_a_choice_and_own_orders_are_rejected(shard, tmp_path):
    small_run = ("methods=[random_0]", "dataset.limit=1")
    fingerprints = {}
    for model in (SOURCE_MODEL, SCORING_MODEL):
        run = run_inline(build_settings(shard, tmp_path, model, *small_run))[0]
    fingerprints = {row["model"]: row["order_fingerprint"] for row in run.read().to_pylist()}
    own_model, other_model = sorted(fingerprints, key=lambda name: SOURCE_MODEL in name)
    with pytest.raises(UsageError, match=r"of several models: .*Choose one"):
        build_settings(shard, tmp_path / "x", SCORING_MODEL, *small_run, f"orders={run.out}")
    with pytest.raises(UsageError, match=r"'vgg'}: No orders of random_0 match .* are from test"):
        build_settings(
            shard,
            tmp_path / "x",
            SCORING_MODEL,
            *small_run,
            f"orders={{run: {run.out}, model: vgg}}",
        )
    chosen = build_settings(
        shard,
        tmp_path / "x",
        SCORING_MODEL,
        *small_run,
        f"orders={{run: {run.out}, model: {other_model}}}",
    )
    assert chosen["orders"]["fingerprints"] == {"random_0": fingerprints[other_model]}
    assert resolve_stored_orders(chosen) == chosen  # config.yaml stores the resolved form.
    transferred_run = run_inline(chosen)[0]  # Its rows also hold the orders.
    assert set(transferred_run.read()["ranking_precision"].to_pylist()) == {None}
    chained_orders = build_settings(
        shard, tmp_path / "y", "test_vit", *small_run, f"orders={transferred_run.out}"
    )["orders"]
    assert chained_orders == chosen["orders"] | {"run": transferred_run.out}
    own_selector = f"orders={{run: {run.out}, model: {own_model}}}"
    with pytest.raises(UsageError, match="stored orders of random_0 are this model's own"):
        build_work(
            "curves",
            build_settings(shard, tmp_path / "z", SCORING_MODEL, *small_run, own_selector),
        )
    with pytest.raises(UsageError, match="are this model's own"):
        build_work(
            "curves",
            build_settings(
                shard, tmp_path / "z", SOURCE_MODEL, *small_run, f"orders={transferred_run.out}"
            ),
        )
    run_inline(build_settings(shard, run.out, SOURCE_MODEL, *small_run, "engine.precision=mixed"))
    with pytest.raises(
        UsageError, match=f"several precisions .*{fingerprints[other_model]}.*one with orders="
    ):
        resolve_stored_orders(chosen | {"orders": {"run": run.out, "model": other_model}})
    assert resolve_stored_orders(chosen) == chosen


def test_mismatch_with_an_old_run_is_reported_in_one_line(shard, tmp_path):
    out = ROOT / "tests" / "fixtures" / "old_run"
    with pytest.raises(
        UsageError, match=r"orders of gradcam do not fit these settings: "
    ) as caught:
        build_settings(shard, tmp_path, SCORING_MODEL, "methods=[gradcam]", f"orders={out}")
    assert "\n" not in str(caught.value)


@pytest.mark.slow
def test_only_grid_players_transfer_to_another_input_size(shard, source_run, tmp_path):
    smaller = "+model.preprocessing.input_size=[3,96,96]"
    transfer = build_settings(
        shard, tmp_path / "b", SCORING_MODEL, smaller, f"orders={source_run.out}"
    )
    run, _, forwards = run_inline(transfer)
    assert forwards == count_curve_inputs(run.read().to_pylist())
    check_rows(
        read_rows_by_id(source_run), read_rows_by_id(run), build_work("curves", transfer).model
    )
    groups_run = run_inline(
        build_settings(
            shard, tmp_path / "groups", SOURCE_MODEL, *PRIOR_PLAYERS, "methods=[random_0]"
        )
    )[0]
    transfer = [
        shard,
        tmp_path / "c",
        SCORING_MODEL,
        *PRIOR_PLAYERS,
        "methods=[random_0]",
        f"orders={groups_run.out}",
    ]
    with pytest.raises(UsageError, match=r"input_size is \[3,160,160\] there, \[3,96,96\] here"):
        build_work("curves", build_settings(*transfer, smaller))
    run, _, forwards = run_inline(build_settings(*transfer))
    # The prior heatmap is not computed again.
    assert forwards == count_curve_inputs(run.read().to_pylist())
    for row_id, row in read_rows_by_id(run, status="ok").items():
        source_row = read_rows_by_id(groups_run)[row_id]
        assert row["regions"] is not None
        assert {column: row[column] for column in COPIED_COLUMNS} == {
            column: source_row[column] for column in COPIED_COLUMNS
        }
        np.testing.assert_allclose(row["fraction"], source_row["fraction"])


def test_target_that_the_scoring_model_lacks_fails_its_row(shard, source_run, tmp_path):
    transfer = build_settings(
        shard, tmp_path, SCORING_MODEL, f"orders={source_run.out}", "model.kwargs.num_classes=2"
    )
    targets = {row["key"]: row["target"] for row in read_rows_by_id(source_run).values()}
    rows = run_inline(transfer)[0].read().to_pylist()
    assert any(row["status"] == "failed" for row in rows if row["key"] != "bad")
    for row in rows:
        if row["key"] != "bad" and targets[row["key"]] > 1:
            assert "is not one of the model's 2" in row["error"] and row["prediction"] in (0, 1)


@pytest.mark.slow
def test_transfer_into_the_source_directory_works_with_all_commands(
    shard, tmp_path, capsys, shared_ray
):
    """The run is planned, computed on Ray, compacted, verified and aggregated."""
    source_settings = build_settings(shard, tmp_path, SOURCE_MODEL)
    source_run = run_inline(source_settings)[0]
    arguments = build_arguments(shard, source_run.out, SCORING_MODEL, f"orders={source_run.out}")
    run_job_inline("plan", *arguments, "timed_images=1")
    # The plan counts all four images, although one of them cannot be read.
    assert re.findall(r"^(\w+) +(\d+) ", capsys.readouterr().out, re.MULTILINE) == [
        ("moxi_insertion", f"{4 * 3}"),
        ("random_0", f"{4 * 2 * 3}"),
        ("total", f"{4 * (2 + 3 * 3)}"),
    ]
    output = run_job(
        "run", "report=false", *arguments, "max_failed=1", "cluster.actors=1", shared_ray
    ).stdout
    spent = json.loads(Path(source_run.out, "progress.json").read_text())["spent"]
    assert "computing 12 rows of 4 images" in output
    before = read_rows_by_id(source_run, order_model=None)
    transferred = [row for row in source_run.read().to_pylist() if row["order_model"]]
    assert spent["forwards"] == count_curve_inputs(transferred)
    after = {(row["key"], row["method"], row["objective"]): row for row in transferred}
    check_rows(
        before,
        after,
        build_work("curves", build_settings(shard, source_run.out, SCORING_MODEL)).model,
    )
    run_job_inline("compact", f"out={source_run.out}")
    assert len(source_run.read()) == 24
    verification = verify_run(source_run)
    problems = {
        source_name: tally.count
        for source_name, tally in verification.get_problems().items()
        if tally.count
    }
    assert (verification.expected, problems) == (24, {"failed": 6})
    run_job_inline("aggregate", f"out={source_run.out}", "tracking=disabled", "resamples=20")
    source_name, scoring_name = (
        before["a", "random_0", "insertion"]["model"],
        transferred[0]["model"],
    )
    summary_text = capsys.readouterr().out
    assert f"model {source_name}\n" in summary_text
    scored_text = summary_text.partition(f"model {scoring_name}\n")[2]
    assert f"Random, order of {source_name} " in scored_text
    page = (tmp_path / "report" / "index.html").read_text()
    assert f", order of {source_name}<td>" in page
    assert {len(image["views"]) for image in read_inline_images(page)} == {0, 2}
