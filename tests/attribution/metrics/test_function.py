"""A user's function, or a metric object of Quantus, scores the heatmaps of any method."""

from functools import partial
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from PIL import Image

from pixel_quorum.api import evaluate_heatmaps
from pixel_quorum.attribution.metrics.direction import get_declared_directions, get_direction_sign
from pixel_quorum.attribution.metrics.function import FunctionMetric, wrap_metric_function
from pixel_quorum.attribution.metrics.measures import Measure
from pixel_quorum.core.components.user_code import functions
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.analysis.row_settings import read_metric_directions
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from tests.support import paper
from tests.support.commands import run_job_inline

pytestmark = pytest.mark.usefixtures("one_thread")
IMAGES = torch.randn(2, 3, 160, 160, generator=torch.Generator().manual_seed(0))
HEATMAPS = 7 * IMAGES[:, 0]


def score(model, metric):
    result = evaluate_heatmaps(HEATMAPS, model, IMAGES, [1, 2], grid=2, metric=metric)
    return [curve.value for curve in result.curve]


def test_function_gets_the_network_and_copies_of_the_exact_heatmaps(tiny_model):
    def weighted_logit(net, x, y, maps):
        return net(x.mul_(maps.abs_()[:, None])).gather(1, y[:, None])

    weighted_logit.heatmap_scale = "raw"
    expected = weighted_logit(
        tiny_model.module, IMAGES.clone(), torch.tensor([1, 2]), HEATMAPS.clone()
    )
    assert score(tiny_model, weighted_logit) == pytest.approx(expected[:, 0].tolist(), abs=1e-4)
    assert HEATMAPS.min() < 0
    by_name = score(tiny_model, lambda heatmaps, targets: heatmaps.amax((1, 2)) * targets)
    assert by_name == [1, 2]


@pytest.mark.parametrize(
    ("metric", "message"),
    [
        (lambda heatmaps: heatmaps[:, 0], "returned 160 values"),
        (lambda heatmaps: None, "returned NoneType"),
        (lambda heatmaps: np.nan, "returned nan"),
        (lambda heatmaps: 1 / 0, "raised ZeroDivisionError"),
        (lambda maps: 1, r"takes \(maps\)"),
        (lambda net, heatmaps, x, y: 1, "in this order"),
        (lambda heatmaps, masks: 1, "needs the masks of a dataset"),
    ],
)
def test_unusable_function_names_its_fault(tiny_model, metric, message):
    with pytest.raises(ValueError, match=message):
        score(tiny_model, metric)


def test_function_declares_its_direction_and_never_passes_for_a_builtin_measure():
    def sparseness(heatmaps, power): ...

    assert get_declared_directions(wrap_metric_function(sparseness)) == {}
    vars(sparseness)["more_is_better"] = False
    metric = wrap_metric_function(partial(sparseness, power=2))
    assert get_declared_directions(metric) == {"own_sparseness": False}


def declare(**attributes):
    def peak(heatmaps):
        return heatmaps.max()

    vars(peak).update(attributes)
    return peak


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("more_is_better", None),
        ("more_is_better", "false"),
        ("more_is_better", -1),
        ("more_is_better", {"peak": False}),
        ("measure", Measure(more_is_better=None)),
        ("reads_magnitudes", None),
        ("reads_magnitudes", "false"),
        ("follows_confidence", "no"),
        ("needs_controls", "false"),
        ("title", 3),
        ("definition", ("a phrase",)),
    ],
)
def test_declaration_without_a_clear_reading_is_refused(name, value):
    with pytest.raises(UsageError, match="more_is_better" if name == "measure" else name):
        _ = wrap_metric_function(declare(**{name: value})).measures


@pytest.mark.parametrize(("value", "expected"), [(0, False), (1, True), (np.False_, False)])
def test_numeric_truth_value_becomes_a_boolean(value, expected):
    metric = wrap_metric_function(declare(more_is_better=value, needs_controls=value))
    measure = metric.measures["peak"]
    assert measure.more_is_better is measure.needs_controls is expected


@pytest.mark.parametrize("value", [None, "false"])
def test_setting_replaces_an_unclear_direction(value):
    metric = FunctionMetric(function=declare(more_is_better=value), name="peak", better="higher")
    assert metric.measures["peak"].more_is_better is True


def test_direction_of_a_class_is_a_boolean_or_follows_the_objective():
    metric = SimpleNamespace(measures={"area": Measure(more_is_better=None)})
    directions = get_declared_directions(metric)
    assert get_direction_sign("area", "insertion", directions) == 1
    assert get_direction_sign("area", "deletion", directions) == -1
    with pytest.raises(UsageError, match="more_is_better"):
        Measure(more_is_better="false")  # type: ignore[arg-type]


@pytest.mark.parametrize("measures", [{}, {"auc_probability": Measure(more_is_better=True)}])
def test_direction_outside_the_measures_of_a_class_is_refused(measures):
    metric = SimpleNamespace(measures=measures, more_is_better={"auc_probability": False})
    with pytest.raises(UsageError, match=r"Remove it, and declare .* Measure\(more_is_better="):
        get_declared_directions(metric)


@pytest.mark.usefixtures("without_report")
@pytest.mark.parametrize("declaration", ["more_is_better = None", "needs_controls = 'no'"])
def test_command_refuses_an_unclear_declaration_before_any_row(declaration, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(1)
    (tmp_path / "peaks.py").write_text(
        f"def peak(heatmaps):\n    return heatmaps.max()\npeak.{declaration}\n"
    )
    with pytest.raises(UsageError, match=declaration.split()[0]):
        paper.run("methods=[saliency]", "metrics=[peaks.py:peak]", "cluster.actors=0")
    assert not list(tmp_path.rglob("*.parquet"))


class Flipping:
    """Has the interface of a metric of Quantus 0.6, which is no dependency of the tests."""

    __module__ = "quantus.metrics"
    score_direction = SimpleNamespace(name="LOWER")
    get_auc_score = property()

    def __init__(self, category="FAITHFULNESS"):
        self.evaluation_category = SimpleNamespace(name=category)
        self.all_evaluation_scores = []

    def __call__(self, *, model, x_batch, y_batch, a_batch, s_batch, channel_first, device):
        assert isinstance(x_batch, np.ndarray) and channel_first
        self.all_evaluation_scores.extend(a_batch[:, 0, 0].tolist())
        return self.all_evaluation_scores


def test_quantus_object_gives_its_auc_and_direction_and_keeps_no_state(tiny_model):
    metric = Flipping()
    assert score(tiny_model, metric) == pytest.approx(
        torch.trapezoid(HEATMAPS[:, 0].double()).tolist()
    )
    assert not metric.all_evaluation_scores
    assert get_declared_directions(wrap_metric_function(metric)) == {"Flipping": False}
    assert wrap_metric_function(Flipping("LOCALISATION")).reads_masks
    with pytest.raises(ValueError, match="computes further explanations"):
        score(tiny_model, Flipping("ROBUSTNESS"))


@pytest.mark.thorough
def test_command_passes_masks_and_arguments_and_stores_the_direction(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("photos", "masks"):
        (tmp_path / name).mkdir()
    Image.new("RGB", (80, 80)).save("photos/a.png")
    Image.fromarray(np.tile(np.arange(80) < 40, (80, 1))).save("masks/a.png")
    (tmp_path / "scores.py").write_text(
        "def outside(heatmaps, masks, unit=1):\n"
        "    return unit * heatmaps[~masks].sum() / heatmaps.sum()\n"
        "outside.more_is_better = False\n"
    )
    status = run_job_inline(
        *("run", "report=false", "photos/"),
        *("model=timm", "model.name=test_resnet", "model.weights=random"),
        *("methods=[center_gaussian]", "players=patch2", "masks.folder=masks", "out=run"),
        *("metrics=[scores.py:outside]", "metrics.outside.unit=100"),
    )
    run = RunDir("run", CURVES)
    assert status == 0 and run.read(["value"])["value"].to_pylist() == pytest.approx([50, 50])
    monkeypatch.setattr(functions, "_ADMITTED", {})  # A reader does not run the user's code.
    assert list(read_metric_directions(run.read_stored_settings()).values()) == [{"outside": False}]
