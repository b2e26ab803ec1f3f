"""Test the fits of the last layer and the estimate of an overlay on known answers."""

import pyarrow as pa
import pytest
import torch
from torch import Tensor
from torch.nn.functional import interpolate

from pixel_quorum.analysis.statistics.units import Units
from pixel_quorum.audits.findings.cues.kinds.pattern import Overlay
from pixel_quorum.audits.findings.rows import ImageRecord
from pixel_quorum.audits.repair.balanced_fit import BalancedSearch, balance_groups
from pixel_quorum.audits.repair.cross_fitting import cross_fit
from pixel_quorum.audits.repair.features import ImageFeatures, PairFeatures
from pixel_quorum.audits.repair.invariant_fit import InvariantSearch
from pixel_quorum.audits.repair.layer import Layer
from pixel_quorum.audits.repair.plan import N_FOLDS, Edit, PlannedImage
from pixel_quorum.models import Model

pytestmark = pytest.mark.usefixtures("one_thread")
MODEL = Model(module=torch.nn.Identity(), preprocessing={})
AXES = torch.eye(8).double()


@pytest.fixture(autouse=True)
def seeded():
    with torch.random.fork_rng():
        torch.manual_seed(0)
        yield


def build_features(views_NVD: Tensor, class_N: Tensor, pairs: dict, group_N: Tensor):
    """Describe clean and labelled images. The pairs belong to the first images."""
    index_N, is_true_N = torch.arange(len(class_N)), torch.ones(len(class_N), dtype=torch.bool)
    return ImageFeatures(
        names=[("shard", str(index)) for index in index_N.tolist()],
        views_NVD=views_NVD,
        class_N=class_N,
        group_NA=group_N[:, None],
        fold_N=index_N % N_FOLDS,
        unit_N=index_N,
        is_field_N=~is_true_N,
        has_label_N=is_true_N,
        has_cue_N=~is_true_N,
        is_sampled_N=is_true_N,
        pairs={
            name: PairFeatures(*sides, index_N[: len(sides[0])], class_N[: len(sides[0])])
            for name, sides in pairs.items()
        },
    )


def refit(original: Layer, views_NVD: Tensor, class_N: Tensor, pairs: dict) -> Layer:
    """Repair findings of class 0 with the invariant fit."""
    search = InvariantSearch(
        model=MODEL,
        original=original,
        cues={finding_id: 0 for finding_id, test in pairs if test == "cue"},
        regions={finding_id: 0 for finding_id, test in pairs if test != "cue"},
        unseen_fraction=0,
    )
    return cross_fit(search, original, build_features(views_NVD, class_N, pairs, class_N)).layer


def predict(layer: Layer, features_ND: Tensor) -> Tensor:
    return layer.compute_logits(features_ND).argmax(1)


@pytest.mark.parametrize("has_bias", [True, False])
def test_a_cue_in_its_own_direction_is_removed_for_all_classes_at_no_cost(has_bias):
    weight_KD = torch.randn(5, 8).double()
    weight_KD[:, 7] = torch.tensor([4, 2, -2, 1, 0])
    original = Layer(weight_KD, torch.randn(5).double() if has_bias else None)
    views_NVD, unseen_NVD = torch.randn(2, 150, 4, 8).double() * (1 - AXES[7])
    clean_ND, unseen_ND = views_NVD[:, 0], unseen_NVD[:, 0]
    pairs = {("mark", "cue"): (clean_ND + 3 * AXES[7], clean_ND)}
    layer = refit(original, views_NVD, predict(original, clean_ND), pairs)
    expected_NK = original.compute_logits(unseen_ND).softmax(1)
    for features_ND in (unseen_ND, unseen_ND + 3 * AXES[7]):
        assert (layer.compute_logits(features_ND).softmax(1) - expected_NK).abs().max() < 0.02


@pytest.mark.parametrize("with_cue", [False, True])
@pytest.mark.slow
def test_a_context_is_removed_and_the_object_takes_over_its_share(with_cue):
    # Axes 0 to 2 are the objects of the classes, 3 is the context of class 0, and 7 is a cue.
    original = Layer(4 * AXES[:3], torch.tensor([-2.0, 0, 0]).double())
    original.weight_KD[0] = 1.5 * AXES[0] + 4 * AXES[3] + 10 * AXES[7]
    class_N = torch.arange(3).repeat_interleave(30)
    scenes_ND = AXES[class_N] + AXES[3] * (class_N == 0)[:, None]
    views_NVD, unseen_NVD = scenes_ND[:, None] + 0.03 * torch.randn(2, 90, 4, 8).double()
    members_MD = views_NVD[:30, 0]
    pairs = {
        ("context", "region"): (members_MD - AXES[0], members_MD - AXES[0] - AXES[3]),
        ("context", "object"): (members_MD - AXES[3], members_MD),
    }
    if with_cue:
        pairs["mark", "cue"] = (views_NVD[:, 0] + AXES[7], views_NVD[:, 0])
    layer = refit(original, views_NVD, class_N, pairs)

    unseen_ND = unseen_NVD[:, 0]
    context_MD, object_MD = unseen_ND[:30] - AXES[0], unseen_ND[:30] - AXES[3]
    assert (predict(original, context_MD) == 0).all() and not (
        predict(layer, context_MD) == 0
    ).any()
    assert (predict(original, object_MD) == 0).sum() < 10 and (predict(layer, object_MD) == 0).all()
    assert torch.equal(predict(layer, unseen_ND), class_N)
    assert torch.equal(predict(layer, unseen_ND + AXES[7]), class_N) == with_cue
    assert with_cue or torch.equal(layer.weight_KD[1:], original.weight_KD[1:])


def draw_biased_features(n: int, n_classes: int, bias: float) -> ImageFeatures:
    """The first axes show the class faintly, and the axes from 4 on show the background clearly."""
    class_N = torch.arange(n_classes).repeat_interleave(n // n_classes)
    background_N = torch.where(torch.rand(n) < bias, class_N, torch.randint(n_classes, (n,)))
    features_ND = AXES[class_N] + 3 * AXES[4 + background_N] + 0.3 * torch.randn(n, 8)
    return build_features(features_ND[:, None], class_N, {}, background_N)


def balance(images: ImageFeatures, n_classes: int):
    original = Layer((AXES + AXES.roll(4, 1))[:n_classes], torch.zeros(n_classes).double())
    return cross_fit(BalancedSearch(original, torch.ones(n_classes) / n_classes), original, images)


@pytest.mark.parametrize("n_classes", [2, 3])
def test_balancing_corrects_the_images_on_an_unusual_background(n_classes):
    fit = balance(draw_biased_features(600, n_classes, 0.8), n_classes)
    test = draw_biased_features(1200, n_classes, 0)
    unusual = test.select(test.class_N != test.group_NA[:, 0])
    before, after = (
        (predict(layer, unusual.views_NVD[:, 0]) == unusual.class_N).float().mean()
        for layer in (fit.original, fit.layer)
    )
    assert before < 0.05 and after > 0.9


def test_the_layer_that_judges_a_fold_does_not_depend_on_that_fold():
    images = draw_biased_features(120, 2, 0.6)
    first = balance(images, 2)
    images.views_NVD[images.fold_N == 1] *= -3
    second = balance(images, 2)
    are_equal = [
        torch.equal(first_layer.weight_KD, second_layer.weight_KD)
        for first_layer, second_layer in zip(first.fold_layers, second.fold_layers, strict=True)
    ]
    assert are_equal == [False, True, False, False]
    features_ND = images.views_NVD[:, 0]
    _, after_N = second.predict(features_ND, torch.ones(120))
    assert torch.equal(after_N, predict(first.fold_layers[1], features_ND))


def test_two_groupings_are_balanced_at_once_within_each_class():
    class_N = (torch.rand(2000) < 0.2).long()
    group_NA = (torch.rand(2000, 2) < torch.tensor([0.1, 0.3])).long()
    weight_N = balance_groups(class_N, group_NA)
    for group_N in group_NA.T:
        totals = (2 * class_N + group_N).bincount(weight_N).tolist()
        assert totals == pytest.approx([0.25] * 4, abs=1e-3)


def test_a_single_image_does_not_get_the_weight_of_a_whole_group():
    group_N1 = (torch.arange(100) == 0).long()[:, None]
    assert balance_groups(torch.zeros(100).long(), group_N1)[0] == pytest.approx(1 / 9)


@pytest.mark.parametrize("colour", [2.5, -2.5])
def test_an_overlay_is_recovered_without_the_images_below_it(colour):
    images_BCHW = interpolate(torch.randn(17, 3, 6, 6), (64, 64), mode="bilinear")
    opacity_HW = torch.zeros(64, 64)
    opacity_HW[10:14, 8:56] = opacity_HW[20:56, 30:33] = 0.5
    marked_BCHW = images_BCHW.lerp(torch.tensor(colour), opacity_HW)
    overlay = Overlay.estimate(marked_BCHW[1:])
    unseen_CHW, marked_CHW = images_BCHW[0], marked_BCHW[0]
    size = (marked_CHW - unseen_CHW).norm()
    assert (unseen_CHW + marked_BCHW[1:].mean(0) - marked_CHW).norm() > 0.5 * size
    assert (overlay.add_to(unseen_CHW) - marked_CHW).norm() < 0.35 * size
    torch.testing.assert_close(overlay.remove_from(overlay.add_to(unseen_CHW)), unseen_CHW)


def test_a_mirrored_pair_has_no_label_and_a_foreign_pair_has_its_hosts():
    plan = [
        PlannedImage(ImageRecord("shard", key, key, label, "", label), 0, True, edits)
        for key, label, edits in (("a", 3, [Edit("context", False, 1, 1)]), ("b", 5, []))
    ]
    pairs = [
        {"finding": finding, "test": test, "edited": 2, "control": control, "tiles": []}
        for finding, test, control in (
            ("mark", "cue", 0),
            ("mark", "cue", 1),
            ("context", "foreign", 3),
        )
    ]
    row = {"shard": "shard", "key": "a", "has_cue": False, "features": [[0.0]] * 4, "pairs": pairs}
    images = ImageFeatures.from_rows(pa.Table.from_pylist([row]), plan, [], 2, Units())
    assert [entry.label_M.tolist() for entry in images.pairs.values()] == [[3, -1], [5]]
