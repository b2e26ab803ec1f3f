"""The three meanings of logits: exclusive classes, independent labels and a single number."""

import pyarrow as pa
import pytest
import torch
from PIL import Image

from pixel_quorum.attribution.methods.random import Random
from pixel_quorum.attribution.methods.rise import Rise
from pixel_quorum.attribution.methods.saliency import Saliency
from pixel_quorum.attribution.methods.subset import Subset
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.attribution.scores.submodular import Submodular
from pixel_quorum.attribution.scores.target import Target
from pixel_quorum.attribution.searches.greedy import Greedy
from pixel_quorum.core.storage import RunDir, parts
from pixel_quorum.curves.build import build
from pixel_quorum.curves.rows import CURVES, SCHEMA
from pixel_quorum.curves.study import summarize_curves
from pixel_quorum.data.shards import Shards
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.game.readout import PREDICTED_CLASS, compute_readout
from pixel_quorum.inference.masking.zero import Zero
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.jobs import run as main_job
from pixel_quorum.models.timm import TimmModel
from pixel_quorum.models.torchvision import TorchvisionModel
from pixel_quorum.studies.base.options import AggregationOptions
from pixel_quorum.studies.base.registry import build_checks
from tests.support.files import encode, write_tar
from tests.support.games import build_moxi
from tests.support.one_image import assemble_work

pytestmark = pytest.mark.usefixtures("one_thread")


def load_model(output, classes=3):
    kwargs = {"num_classes": classes}
    return TimmModel(
        name="test_efficientnet", weights="random", output=output, kwargs=kwargs
    ).load()


def test_log_odds_of_a_sigmoid_are_its_logits():
    logits_BK = torch.tensor([[1.0, 3.0, -2.0], [0.5, -1.0, 0.0]])
    index_BT = torch.tensor([[2, PREDICTED_CLASS], [1, PREDICTED_CLASS]])
    read_BR = compute_readout(logits_BK, index_BT, output="sigmoid", entropy=True)
    assert read_BR[:, :4].tolist() == [[-2, 3, -2, 3], [-1, 0.5, -1, 0.5]]
    assert read_BR[:, 4].tolist() == [1, 0] and read_BR[:, 5].isnan().all()


def test_probabilities_follow_output_kind():
    logits_BK = torch.randn(4, 3, generator=torch.Generator().manual_seed(0))
    assert torch.equal(load_model("softmax").probabilities(logits_BK), logits_BK.softmax(1))
    assert torch.equal(load_model("sigmoid").probabilities(logits_BK), logits_BK.sigmoid())
    with pytest.raises(UsageError, match="a number, not a probability"):
        load_model("scalar", 1).probabilities(logits_BK[:, :1])


@pytest.fixture(scope="module")
def shard(tmp_path_factory):
    pixels = torch.randint(0, 256, (2, 40, 60, 3), dtype=torch.uint8).numpy()
    members = {f"{k}.png": encode(Image.fromarray(pixels[k]), "PNG") for k in range(2)}
    members |= {f"{k}.cls": b"0" for k in range(2)}
    return str(write_tar(tmp_path_factory.mktemp("output") / "x.tar", members))


def build_work(network, shard, **methods):
    return assemble_work(
        data=Shards(name="x", shards=shard),
        model=network,
        players=PatchGrid(grid=4),
        masking=Zero(),
        curve_masking=Zero(),
        metric=Regions(),
        methods=methods,
        names=dict.fromkeys(("model", "weights", "players", "masking", "curve_masking"), "x"),
        fingerprints={name: name for name in methods},
        order_fingerprints={name: name for name in methods},
        target="label",
    )


def compute_rows(job):
    build_checks(job).check_settings()
    refs = list(job.data.index())
    tasks = [
        job.compute_rows(job.prepare_image(ref, job.expected_rows, {}), job.expected_rows, {})
        for ref in refs
    ]
    result_rows = [row for rows in Engine(job.model).run(tasks, in_flight=2) for row in rows]
    assert {row["status"] for row in result_rows} == {"ok"}
    return result_rows


def summarize_rows(out, rows):
    """Store rows as a run, and return its summary."""
    run = RunDir(str(out), CURVES)
    metadata = {"config": {}, "fingerprints": {}}
    content = parts.serialize_table(parts.build_table(rows, metadata, SCHEMA))
    run.write(run.path("results", "x-0.parquet"), content)
    settings = {"subset": "all", "grid": 5, "resamples": 10, "seed": 0, "confidence": 0.9}
    return summarize_curves(run, AggregationOptions(**settings))


@pytest.mark.thorough
def test_sigmoid_curves_use_independent_class_probability(shard, tmp_path):
    network = load_model("sigmoid")
    methods = {"search": build_moxi("insertion"), "rise": Rise(forwards=8, grid=2)}
    job = build_work(network, shard, saliency=Saliency(read="probability"), **methods)
    result_rows = compute_rows(job)
    for row in result_rows:
        _, image_CHW = job.load_image(next(r for r in job.data.index() if r.key == row["key"]))
        with torch.no_grad():
            logits_K = network.logits(image_CHW[None])[0]
        full = -1 if row["objective"] == "insertion" else 0
        assert row["log_odds"][full] == pytest.approx(float(logits_K[0]), abs=1e-5)
        assert row["probability"][full] == pytest.approx(float(logits_K.sigmoid()[0]), abs=1e-6)
        assert row["prediction"] == int(logits_K.argmax())
    assert "search" in summarize_rows(tmp_path, result_rows).document.to_text()


@pytest.mark.thorough
def test_scalar_curves_hold_raw_output_and_no_probability(shard, tmp_path):
    network = load_model("scalar", 1)
    job = build_work(network, shard, search=build_moxi("insertion"), chance=Random())
    result_rows = compute_rows(job)
    for row in result_rows:
        _, image_CHW = job.load_image(next(r for r in job.data.index() if r.key == row["key"]))
        with torch.no_grad():
            output = float(network.logits(image_CHW[None])[0, 0])
        full = -1 if row["objective"] == "insertion" else 0
        assert row["log_odds"][full] == pytest.approx(output, abs=1e-5)
        assert (row["probability"], row["top1"], row["auc_probability"]) == (None, None, None)
        assert sorted(row["order"]) == list(range(16)) and row["prediction"] == 0
    report = summarize_rows(tmp_path, result_rows)
    assert {summary["n"] for summary in report.rows} == {2}
    assert {summary["method"] for summary in report.rows} == {"search", "chance"}
    assert "insertion output" in report.document.to_text()  # The rest of this heading is wrapped.
    assert "deletion output AUC" in report.document.to_text()
    assert pa.Table.from_pylist(result_rows)["auc_top1"].null_count == len(result_rows)


@pytest.mark.parametrize(
    ("output", "method", "message"),
    [
        ("scalar", Rise(forwards=8), "number, not a probability"),
        (
            "scalar",
            Subset(score=Target(read="probability"), search=Greedy()),
            "output is not a probability",
        ),
        ("sigmoid", Subset(score=Submodular(), search=Greedy()), "entropy needs"),
    ],
    ids=["rise", "probability", "entropy"],
)
def test_method_that_needs_unavailable_readout_is_refused_early(output, method, message, shard):
    job = build_work(load_model(output, 1 if output == "scalar" else 3), shard, method=method)
    with pytest.raises(UsageError, match=rf"methods\.method.*{message}|model\..*{message}"):
        build_checks(job).check_settings()


def test_invalid_output_settings_are_refused():
    for spec in (TimmModel, TorchvisionModel):
        with pytest.raises(UsageError, match=r"model\.output='tanh': Use one of softmax, sigmoid"):
            spec(name="resnet18", weights="random", output="tanh")  # type: ignore[arg-type]
        with pytest.raises(UsageError, match=r"model\.output=scalar: .* 2 outputs"):
            spec(name="resnet18", weights="random", output="scalar", kwargs={"num_classes": 2})
    with pytest.raises(UsageError, match=r"model\.output=scalar: .* 1000 outputs"):
        TimmModel(name="test_efficientnet", weights="random", output="scalar").load()


def test_only_non_default_output_kind_changes_fingerprint(tiny_model, monkeypatch):
    monkeypatch.setattr(TimmModel, "load", lambda *_: tiny_model)

    def compute_fingerprints(*overrides, drop=False):
        options = ("dataset.name=x", "dataset.shards=x.tar", "out=run", "methods=[random_0]")
        model_options = ("model=timm", "model.name=test_efficientnet", "model.weights=random")
        settings = main_job.main.settings([*options, *model_options, "players=patch7", *overrides])
        if drop:
            del settings["model"]["output"]
        return dict(build(settings).fingerprints)

    assert (
        compute_fingerprints()
        == compute_fingerprints(drop=True)
        != compute_fingerprints("model.output=sigmoid")
    )
