"""A sweep is reported as methods by cells, and its models by paired differences."""

import math

import pytest

from pixel_quorum.curves.analysis.aggregate import aggregate_curves
from pixel_quorum.runtime.sweep import CellRecord
from pixel_quorum.runtime.sweep.cell_names import name_cells
from pixel_quorum.studies.base import AggregationOptions
from tests.support.documents import build_curves_document
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

RANDOM = {"_target_": "pixel_quorum.attribution.methods.random.Random", "seed": 0}


def make_cell(model, aucs, *, n=12, options=None, change=lambda image: {}, **columns):
    """Return the parts and the record of a cell, whose AUCs are the same on every image."""
    parts, fingerprints = [], {method: f"{model}-{method}" for method in aucs}
    for method, fingerprint in fingerprints.items():
        values = {"model": model, "auc_probability": aucs[method], **columns}
        rows = [
            make_curve_row(f"{i:02}", fingerprint, method, **values | change(i)) for i in range(n)
        ]
        config = {"methods": {method: RANDOM}} if method == "random_0" else {}
        parts.append((rows, make_provenance(fingerprint, method, **config)))
    return parts, CellRecord(options or {"model": model}, fingerprints)


def aggregate_cells(out, *cells):
    run = write_parts(out, *(part for parts, _ in cells for part in parts))
    options = AggregationOptions(resamples=2, grid=2, cells=[record for _, record in cells])
    return aggregate_curves(run, options)


@pytest.mark.parametrize(
    ("second", "n", "sentence"),
    [
        ({"x": 0.3, "y": 0.2}, 12, "holds in all cells, and every gap is significant"),
        ({"x": 0.3, "y": 0.2}, 3, "holds in all cells, but not every gap is significant"),
        ({"x": 0.3, "y": 0.2, "z": 0.1}, 12, "holds as far as the cells rank the same methods"),
        (
            {"x": 0.2, "y": 0.3},
            12,
            "ahead of y in a, but behind in b. This reversal is significant",
        ),
        ({"x": 0.2, "y": 0.3}, 3, "This reversal may be chance"),
    ],
)
def test_the_ranking_is_compared_between_cells(tmp_path, second, n, sentence):
    cells = make_cell("a", {"x": 0.8, "y": 0.6}), make_cell("b", second, n=n)
    texts = build_curves_document(aggregate_cells(tmp_path, *cells)).texts
    assert sentence in texts["cells/verdict"] + texts.get("cells/reversals", "")


def test_methods_are_ranked_within_a_cell_in_the_direction_of_the_objective(tmp_path):
    aucs = {"a": {"x": 0.8, "y": 0.6}, "b": {"x": 0.3, "y": 0.2}}
    cells = [make_cell(model, aucs[model], objective="deletion") for model in aucs]
    table = build_curves_document(aggregate_cells(tmp_path, *cells)).tables["cells"]
    assert table.rows == [
        ["y", "deletion ↓", "0.600*†", "0.200*†", "1.00"],
        ["x", "deletion ↓", "0.800†", "0.300†", "2.00"],
        ["images", "", "12", "12", ""],
    ]
    assert table.bold_cells == {(0, 2), (0, 3)}


def test_models_are_compared_on_the_images_that_they_predict_alike(tmp_path):
    def disagree(image):
        if image == 2:
            return {"flip": 0}  # The blank image gives the prediction.
        return {"prediction": 0, "target": 0, "auc_probability": 1.0} if image < 2 else {}

    aggregate = aggregate_cells(
        tmp_path,
        make_cell("stopped", {"x": 0.5, "random_0": 0.5}, n=4),
        make_cell("a", {"x": 0.9, "random_0": 0.7}),
        make_cell("b", {"x": 0.6, "random_0": 0.1}, flip=3, change=disagree),
    )
    (comparison,) = aggregate.model_comparisons
    assert (comparison.left_out, comparison.n_images, comparison.n_alike) == (["stopped"], 12, 10)
    assert build_curves_document(aggregate).tables["models"].rows == [
        ["x", "lead over random", "10", "0.200", "+0.300 [+0.300, +0.300]"],
        ["Random", "patches needed", "9", "2.0", "+1.0 [+1.0, +1.0]"],
        ["x", "patches needed", "9", "2.0", "+1.0 [+1.0, +1.0]"],
    ]


def test_models_are_compared_by_the_trimmed_means_of_their_savings(tmp_path):
    def make_search(name, savings):
        def save(image):
            return {"needed_as_group": 2, "needed_one_by_one": 2 + savings[image]}

        return make_cell(name, {"x": 0.5}, n=5, change=save)

    cells = make_search("a", [0, 1, 2, 3, 40]), make_search("b", [9, 5, 6, 7, 0])
    saving = aggregate_cells(tmp_path, *cells).model_comparisons[0].differences[-1]
    assert saving.quantity == "insertion_saving" and saving.reference == pytest.approx(2)
    assert saving.differences["b"].mean == pytest.approx(6 - 2)
    assert math.isnan(saving.differences["b"].low)  # Five images are too few.


def test_models_that_never_agree_get_a_sentence_instead_of_differences(tmp_path):
    cells = make_cell("a", {"x": 0.5}), make_cell("b", {"x": 0.5}, prediction=0, target=0)
    document = build_curves_document(aggregate_cells(tmp_path, *cells))
    assert "models" not in document
    assert document.texts["models/verdict"].startswith("No image is predicted alike")


def test_swept_methods_share_a_column_but_sweeps_of_other_models_do_not(tmp_path):
    cells = [
        make_cell(model, {method: 0.5}, n=1, options={"masking": "zero", "methods": f"[{method}]"})
        for model, method in ("ax", "ay", "bz")
    ]
    (ranking,) = aggregate_cells(tmp_path, *cells).metric_rankings[0].rankings
    methods = {name: list(results) for name, results in ranking.results.items()}
    assert methods == {"a, zero": ["x", "y"], "b, zero": ["z"]}


def test_cells_with_the_same_rows_are_not_shown_as_agreeing(tmp_path):
    parts, record = make_cell("a", {"x": 0.5, "y": 0.4}, options={"dataset.split": "val"})
    twin = CellRecord({"dataset.split": "test"}, record.fingerprints)
    document = build_curves_document(aggregate_cells(tmp_path, (parts, record), ([], twin)))
    (paragraph,) = document.texts["cells/verdict"].splitlines()
    assert document.tables["cells"].heads[2:] == ["val + test"] and "share their rows" in paragraph


def test_a_wide_table_continues_below(tmp_path):
    names = [f"long_model_no_{number}" for number in range(6)]
    aggregate = aggregate_cells(tmp_path, *(make_cell(name, {"x": 0.5}, n=1) for name in names))
    text = build_curves_document(aggregate).to_text()
    assert all(text.count(name) == 1 for name in names)
    assert max(map(len, text.splitlines())) <= 100


@pytest.mark.parametrize(
    ("option", "values", "names"),
    [
        (
            "model",
            "resnet18 mobilenetv3_large_100 google/vit-base-patch16-224",
            "resnet18 mobilenetv3 vit-base",
        ),
        ("model", "vit_tiny_patch16_224 vit_tiny_patch16_384", "tiny_patch16_224 tiny_patch16_384"),
        ("model.weights", "/runs/a/ckpt/best.pth /runs/b/ckpt/best.pth", "a b"),
        ("model.weights", r"s3\://bucket/a.pth s3\://bucket/b.pth", "a.pth b.pth"),
        ("players.grid", "7 14", "grid=7 grid=14"),
        ("methods.rise.keep", "0.123456789 0.5", "keep=0.123 keep=0.5"),
    ],
)
def test_cells_get_short_distinct_names(option, values, names):
    assert name_cells([{option: value} for value in values.split()]) == names.split()


def fail_on(*images):
    return lambda image: {"status": "failed", "error": "Too dark"} if image in images else {}


def test_a_note_names_the_method_and_only_the_cells_that_it_is_about(tmp_path):
    cells = [make_cell(model, {"x": 0.5}, change=fail_on(0, 1)) for model in "ab"]
    cells += [make_cell("c", {"x": 0.5}), make_cell("d", {"x": 0.5}, change=fail_on(*range(12)))]
    notes = build_curves_document(aggregate_cells(tmp_path, *cells)).texts["notes"].splitlines()
    partial, total = (note for note in notes if "failed" in note)
    assert partial.startswith("x, for ")
    assert "(a; b): It has failed on 2 of 12 images. Too dark" in partial
    assert "(d): It has failed on 12 of 12 images" in total


def make_seed(method, seed, aucs, change=lambda image: {}):
    """Return the rows and the metadata of a random order with an AUC for each image."""
    rows = [
        make_curve_row(f"{i:02}", method, method, **{"auc_probability": auc} | change(i))
        for i, auc in enumerate(aucs)
    ]
    return rows, make_provenance(method, method, methods={method: RANDOM | {"seed": seed}})


def test_the_deviation_between_seeds_covers_only_their_common_images(tmp_path):
    seeds = [
        make_seed("random_0", 0, [0.9, 0.1, 0.3]),
        make_seed("random_1", 1, [0.0, 0.3, 0.5], fail_on(0)),
        make_seed("random_2", 2, [0.1, 0.5, 0.7]),
    ]
    options = AggregationOptions(resamples=2, grid=2)
    document = build_curves_document(aggregate_curves(write_parts(tmp_path, *seeds), options))
    (row,) = document.tables["seeds"].rows
    assert row[1:] == ["Random (3 seeds)", "3", "2", "0.400", "0.200"]


def test_cells_that_differ_in_the_seed_of_a_masking_get_a_deviation(tmp_path):
    cells = []
    for seed, auc in enumerate([0.1, 0.3, 0.5]):
        name = f"noise(seed={seed})"
        columns = {"masking": name, "curve_masking": name, "auc_probability": auc}
        rows = [make_curve_row(f"{i:02}", name, "x", **columns) for i in range(3)]
        record = CellRecord({"masking.seed": str(seed)}, {"x": name})
        cells.append(([(rows, make_provenance(name, "x"))], record))
    (row,) = build_curves_document(aggregate_cells(tmp_path, *cells)).tables["seeds"].rows
    assert row[1:] == ["x", "3 of masking.seed", "3", "0.300", "0.200"]


def test_two_pools_of_seeds_never_share_a_name(tmp_path):
    seeds = [make_seed(f"random_{seed}", seed, [0.5]) for seed in range(4)]
    for _, provenance in seeds[2:]:
        (settings,) = provenance["config"]["methods"].values()
        settings["_target_"] = "pixel_quorum.attribution.methods.controls.PixelNoise"
    options = AggregationOptions(resamples=2, grid=2)
    pools = aggregate_curves(write_parts(tmp_path, *seeds), options).pooled_groups
    titles = ["random_0 and random_1 (2 seeds)", "random_2 and random_3 (2 seeds)"]
    assert [pool.name.title for pool in pools] == titles
