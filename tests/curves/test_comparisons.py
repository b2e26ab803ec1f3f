"""Comparisons between the methods of a run: differences, standings and pooled seeds."""

import json

import duckdb
import numpy as np
import pyarrow as pa
import pytest

from pixel_quorum.analysis.statistics.stored_rows import StoredRows
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.analysis.curve_readout import RaggedCurves
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.studies.base import registry
from tests.support.files import write_tar
from tests.support.summaries import summarize_with
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

SETTINGS = {"subset": "all", "grid": 5, "resamples": 200, "confidence": 0.95, "seed": 0}
IMAGES = [f"{name}_{i}" for name in "abcd" for i in range(8)]
MEAN_AUCS = {"moxi": 0.7, "gradcam": 0.5, "random_0": 0.3, "random_1": 0.32, "random_2": 0.28}
RANDOM = "pixel_quorum.attribution.methods.random.Random"
MOXI = {
    "_target_": "pixel_quorum.attribution.methods.subset.Subset",
    "score": {"_target_": "pixel_quorum.attribution.scores.target.Target"},
    "search": {"_target_": "pixel_quorum.attribution.searches.greedy.Greedy"},
}


def build_method_config(method: str) -> dict:
    if method.startswith("random"):
        return {"_target_": RANDOM, "seed": int(method[-1])}
    return (
        MOXI
        if method == "moxi"
        else {"_target_": "pixel_quorum.attribution.methods.gradcam.GradCam"}
    )


def build_rows(method: str, objective: str, curve_masking: str = "zero", **columns) -> list[dict]:
    """Draw AUCs around `MEAN_AUCS[method]`, or around 1 minus that value for deletion."""
    rows = []
    for i, key in enumerate(IMAGES):
        rng = np.random.default_rng([i, *method.encode(), *objective.encode()])
        shift = MEAN_AUCS[method] - 0.5
        auc = 0.5 + (shift if objective == "insertion" else -shift) + 0.08 * rng.normal()
        label = 1 if i % 4 else 2
        rows.append(
            make_curve_row(
                key,
                f"{method}-{curve_masking}",
                method,
                objective=objective,
                curve_masking=curve_masking,
                auc_probability=float(np.clip(auc, 0, 1)),
                label=label,
                log_odds=[-1.0, 0, 0.5, 1, 2],
            )
            | columns
        )
    return rows


def write_run(folder, curve_maskings=("zero", "blur"), methods=tuple(MEAN_AUCS)) -> RunDir:
    parts = []
    for curve_masking in curve_maskings:
        rows = [
            row
            for method in methods
            for objective in ("insertion", "deletion")
            for row in build_rows(method, objective, curve_masking)
        ]
        fingerprints = {method: f"{method}-{curve_masking}" for method in methods}
        metadata = make_provenance(
            "x", methods={method: build_method_config(method) for method in methods}
        ) | {"fingerprints": fingerprints}
        parts.append((rows, metadata))
    return write_parts(folder, *parts)


@pytest.fixture(scope="module")
def run(tmp_path_factory) -> RunDir:
    return write_run(tmp_path_factory.mktemp("compared") / "run")


def summarize(run: RunDir, **settings) -> registry.StudySummary:
    (study,) = summarize_with(SETTINGS | settings | {"out": run.out})
    return study


def select_rows(table, **where) -> list[dict]:
    return [
        row for row in table.to_pylist() if all(row[name] == value for name, value in where.items())
    ]


def test_best_method_is_the_reference_and_seeds_are_pooled(run):
    study = summarize(run)
    comparisons = select_rows(
        study.extra_files["comparisons"], curve_masking="blur", objective="insertion"
    )
    assert {row["method"] for row in comparisons} == {
        "gradcam, judged under blur",
        "random (3 seeds), judged under blur",
    }
    for row in comparisons:
        assert row["against"] == "moxi, judged under blur" and row["chosen"]
        assert row["difference_low"] < row["difference"] < row["difference_high"] < 0
        assert row["n"] == 32 and row["better"] + row["worse"] + row["equal"] == 32
        assert row["p"] <= row["p_holm"] < 0.01 and row["more_images"] == 0
        assert row["cohens_dz"] < -1 and row["rank_biserial"] < -0.9
        assert row["probability_better"] < 0.01 and row["improvement"] < 0.2
    (pooled,) = (row for row in comparisons if row["label"].startswith("random"))
    assert pooled["seeds"] == 3
    random_aucs = [
        row["auc_probability"]
        for seed in range(3)
        for row in build_rows(f"random_{seed}", "insertion")
    ]
    moxi_aucs = [row["auc_probability"] for row in build_rows("moxi", "insertion")]
    assert pooled["difference"] == pytest.approx(np.mean(random_aucs) - np.mean(moxi_aucs))


def test_lower_deletion_auc_counts_as_better(run):
    study = summarize(run, against="gradcam", margin=0.05)
    standings = select_rows(
        study.extra_files["standings"], objective="deletion", curve_masking="blur"
    )
    best = max(standings, key=lambda row: row["probability_best"])
    assert best["label"] == "moxi" and not best["more_is_better"] and best["rank_high"] == 1
    group = {"objective": "deletion", "curve_masking": "blur"}
    comparisons = select_rows(study.extra_files["comparisons"], **group, chosen=False)
    (moxi,) = (row for row in comparisons if row["label"] == "moxi")
    assert moxi["difference"] < -0.1 and moxi["probability_better_by_margin"] > 0.99
    assert moxi["better"] > 25
    best = select_rows(study.extra_files["comparisons"], **group, chosen=True)
    assert {row["against"] for row in best} == {moxi["method"]}
    (random,) = (row for row in comparisons if row["label"].startswith("random"))
    assert random["difference"] > 0 and random["probability_worse_by_margin"] > 0.99
    seed_means = [
        np.mean([row["auc_probability"] for row in build_rows(f"random_{seed}", "deletion")])
        for seed in range(3)
    ]
    (standing,) = (row for row in standings if row["seeds"] == 3)
    assert standing["seeds_sd"] == pytest.approx(np.std(seed_means, ddof=1))


def test_a_search_never_wins_its_own_curve_even_without_another_column(tmp_path):
    run = write_run(tmp_path, curve_maskings=("zero",))
    study = summarize(run)
    assert study.extra_files["standings"] is study.extra_files["comparisons"] is None
    assert not any("best" in row.values() for row in study.document.tables["results"].records)
    assert "Add `imputed`" in study.document.to_text()
    for against, method, verdict in (("gradcam", "moxi", "higher"), ("moxi", "gradcam", "lower")):
        study = summarize(run, against=against)
        (row,) = select_rows(study.extra_files["comparisons"], label=method, objective="insertion")
        assert row["verdict"] == verdict and row["own_masking"] == (method == "moxi")
        assert "(own masking)" in study.document.tables["comparisons"].to_text() or method != "moxi"
    (row,) = select_rows(
        summarize(run, against="gradcam").extra_files["comparisons"], seeds=3, objective="insertion"
    )
    assert row["verdict"] == "worse"


def test_ranks_and_profiles_have_one_row_per_value(run):
    study = summarize(run)
    ranks = select_rows(study.extra_files["ranks"], objective="insertion", curve_masking="blur")
    assert len(ranks) == 9
    assert sum(row["probability"] for row in ranks if row["rank"] == 1) == pytest.approx(1)
    (row,) = select_rows(
        study.extra_files["profiles"],
        label="moxi",
        objective="insertion",
        curve_masking="zero",
        threshold=min(
            row["threshold"]
            for row in select_rows(
                study.extra_files["profiles"], objective="insertion", curve_masking="zero"
            )
        ),
    )
    assert row["share_above"] == 1


def test_single_cluster_is_too_few_for_a_verdict(run):
    (row, *_) = select_rows(summarize(run, cluster="dataset").extra_files["comparisons"])
    assert (row["clusters"], row["verdict"], row["more_images"]) == (1, "too few images", None)


def test_single_cluster_gives_means_without_intervals(run):
    study = summarize(run, cluster="dataset")
    for row in study.rows:
        assert 0 < row["auc_probability"] < 1
        assert np.isnan([row[name] for name in row if name.endswith(("_low", "_high"))]).all()
    curves = study.extra_files["curves"]
    assert np.isfinite(curves["mean"]).all() and np.isnan(curves["low"]).all()


def test_clusters_change_intervals_but_not_means(tmp_path):
    run = write_run(tmp_path / "run", curve_maskings=("blur",), methods=("moxi", "gradcam"))
    plain, clustered = summarize(run), summarize(run, cluster="key:_")
    (plain_pair,) = select_rows(plain.extra_files["comparisons"], objective="insertion")
    (clustered_pair,) = select_rows(clustered.extra_files["comparisons"], objective="insertion")
    assert (plain_pair["clusters"], clustered_pair["clusters"]) == (32, 4)
    assert plain_pair["difference"] == clustered_pair["difference"]
    assert plain_pair["design_effect"] == pytest.approx(1) and clustered_pair["design_effect"] != 1
    for plain_row, clustered_row in zip(plain.rows, clustered.rows, strict=True):
        assert plain_row["auc_probability"] == pytest.approx(clustered_row["auc_probability"])
        assert clustered_row["auc_probability_low"] != plain_row["auc_probability_low"]
    with pytest.raises(
        UsageError, match=r"cluster=identity: No row has this attribute. Use a column"
    ):
        summarize(run, cluster="identity")


def test_subset_mean_equals_the_mean_by_attribute(run):
    study = summarize(run, by="label")
    (title,) = {
        row["title"]
        for row in study.rows
        if row["method"] == "moxi" and row["curve_masking"] == "zero"
    }
    attribute_rows = select_rows(
        study.extra_files["by_attribute"], title=title, objective="insertion"
    )
    assert {row["is"]: row["n"] for row in attribute_rows} == {"1": 24, "2": 8}
    subset_study = summarize(run, subset="label:2")
    assert {row["n"] for row in subset_study.rows} == {8}
    (mean,) = (
        row["auc_probability"]
        for row in subset_study.rows
        if row["title"] == title and row["objective"] == "insertion"
    )
    assert mean == pytest.approx(next(row["value"] for row in attribute_rows if row["is"] == "2"))
    with pytest.raises(UsageError, match=r"subset=label:7: No rows match.* label .* such as 1, 2"):
        summarize(run, subset="label:7")
    with pytest.raises(
        UsageError, match=r"against=moxie: The run has no such method. Use one of moxi"
    ):
        summarize(run, against="moxie")


def test_curves_file_includes_subsets_and_seed_pools(run):
    curves = summarize(run).extra_files["curves"]
    counts = duckdb.sql(
        "select subset, quantity, count(*) from curves where method = 'moxi' and "
        "curve_masking = 'zero' and objective = 'insertion' group by all"
    ).fetchall()
    assert set(counts) == {
        (subset, quantity, 5)
        for subset in ("all", "correct", "wrong")
        for quantity in ("probability", "top1", "log_odds")
    }
    means = {
        row["subset"]: row["mean"]
        for row in select_rows(
            curves,
            title="moxi, judged under zero",
            objective="insertion",
            quantity="probability",
            fraction=0.5,
        )
    }
    assert means["all"] == pytest.approx((24 * means["correct"] + 8 * means["wrong"]) / 32)
    pooled = select_rows(
        curves,
        method="random (3 seeds)",
        curve_masking="zero",
        quantity="probability",
        objective="insertion",
        fraction=0.25,
        subset="all",
    )
    probabilities = [
        row["probability"][1]
        for seed in range(3)
        for row in build_rows(f"random_{seed}", "insertion")
    ]
    assert pooled[0]["mean"] == pytest.approx(np.mean(probabilities)) and pooled[0]["seeds"] == 3


def test_json_fields_define_clusters_and_subsets(tmp_path):
    fields_by_key = {key: {"owner": key[0]} for key in IMAGES}
    fields_by_key["a_0"] = {}  # An image without an owner is a cluster of its own.
    members = {
        f"{key}.json": json.dumps(metadata).encode() for key, metadata in fields_by_key.items()
    }
    write_tar(tmp_path / "s.tar", {f"{key}.jpg": b"x" for key in IMAGES} | members)
    shards = {"_target_": "pixel_quorum.data.shards.Shards", "name": "toy"}
    methods = {method: build_method_config(method) for method in ("moxi", "gradcam")}
    metadata = make_provenance(
        "x", methods=methods, dataset=shards | {"shards": f"{tmp_path}/s.tar"}
    )
    metadata |= {"fingerprints": {method: f"{method}-blur" for method in methods}}
    rows = [row for method in methods for row in build_rows(method, "insertion", "blur")]
    run = write_parts(tmp_path / "run", (rows, metadata))
    (row,) = select_rows(summarize(run, cluster="json.owner").extra_files["comparisons"])
    assert row["clusters"] == 5
    assert {row["n"] for row in summarize(run, subset="json.owner:b").rows} == {8}
    with pytest.raises(UsageError, match=r"by=json.breed: No sample has that field"):
        summarize(run, by="json.breed")


@pytest.mark.parametrize(
    ("settings", "is_printed"),
    [({}, False), ({"against": "gradcam"}, True), ({"margin": 0.01}, True)],
)
def test_the_comparisons_are_printed_only_if_a_setting_asks_for_them(run, settings, is_printed):
    study = summarize(run, **settings)
    assert ("image by image" in study.document.to_text()) == is_printed


def test_auc_is_normalised_between_empty_and_whole_image(tmp_path):
    columns = {"probability": [0.2, 0.3, 0.4, 0.5, 0.6], "auc_probability": 0.4}
    rows = [make_curve_row(k, "f", **columns) for k in "abc"]
    rows.append(make_curve_row("flat", "f", probability=[0.5] * 5, auc_probability=0.5))
    study = summarize(
        write_parts(tmp_path, (rows, make_provenance("f"))), quantity="auc_normalised"
    )
    (summary,) = study.rows
    assert summary["auc_normalised"] == pytest.approx(0.5) and summary["n_normalised"] == 3


def test_intervals_do_not_depend_on_the_order_of_parts(tmp_path):
    rows = [row for method in ("moxi", "gradcam") for row in build_rows(method, "insertion")]
    metadata = make_provenance(
        "x", methods={method: build_method_config(method) for method in ("moxi", "gradcam")}
    )
    metadata |= {"fingerprints": {method: f"{method}-zero" for method in ("moxi", "gradcam")}}
    ordered_run = write_parts(tmp_path / "one", (rows, metadata))
    shuffled_run = write_parts(
        tmp_path / "two", (rows[::-2], metadata), (rows[::2], metadata), (rows[-2::-2], metadata)
    )
    for row, shuffled_row in zip(
        summarize(ordered_run).rows, summarize(shuffled_run).rows, strict=True
    ):
        assert row["auc_probability_low"] == pytest.approx(
            shuffled_row["auc_probability_low"], abs=1e-6
        )


def test_stored_rows_read_all_columns_of_the_first_images(run):
    stored_rows = StoredRows.read(run)
    full_rows = stored_rows.read_full_rows(stored_rows.get_first_images(2))
    assert full_rows["key"].to_pylist() == ["a_0"] * 20 + ["a_1"] * 20
    assert full_rows.schema.names == CURVES.schema.names and full_rows["order"][0].as_py()
    correct_rows = stored_rows.select(stored_rows.correct_N == 1)
    assert len(np.unique(correct_rows.image_N)) == 24
    assert correct_rows.get_first_images(1) == [("toy", "s.tar", "a_1")]


def test_curve_interpolation_matches_numpy():
    rng = np.random.default_rng(0)
    xs = [np.sort(rng.random(n)).astype(np.float32) for n in (2, 9, 40)]
    xs[1][3] = xs[1][4]  # This step adds a player without pixels.
    xs = [np.concatenate([[0], x, [1]]).astype(np.float32) for x in xs]
    ys = [rng.random(len(x)).astype(np.float32) for x in xs]
    grid_G = np.linspace(0, 1, 21)
    lists = [pa.chunked_array([pa.array(v, pa.list_(pa.float32()))]) for v in (xs, [*ys[:2], None])]
    (interpolated,) = RaggedCurves(lists[0]).interpolate(grid_G, [lists[1]])
    for x, y, actual in zip(xs[:2], ys, interpolated, strict=False):
        np.testing.assert_allclose(actual, np.interp(grid_G, x, y), atol=1e-9)
    assert np.isnan(interpolated[2]).all()


def test_trackers_get_the_metric_value_and_its_direction(tmp_path):
    rows = [
        row | {"measure": "monotonicity", "value": 0.75}
        for objective in ("insertion", "deletion")
        for row in build_rows("moxi", objective)
    ]
    judge = {"_target_": "pixel_quorum.attribution.metrics.monotonicity.Monotonicity"}
    metadata = make_provenance("x", methods={"moxi": build_method_config("moxi")}, judge=judge)
    run = write_parts(tmp_path, (rows, metadata | {"fingerprints": {"moxi": "moxi-zero"}}))
    study = summarize(run)
    for objective in ("insertion", "deletion"):
        assert study.numbers[f"{objective}/moxi/monotonicity"] == 0.75
        assert study.directions[f"{objective}/moxi/monotonicity"] == "max"
        assert study.directions[f"{objective}/moxi/auc_probability"] == "min"


@pytest.mark.parametrize(("objective", "sign"), [("insertion", 1), ("deletion", -1)])
def test_the_columns_of_a_comparison_follow_from_the_differences(tmp_path, objective, sign):
    run = write_run(tmp_path, ["zero"], ["moxi", "gradcam"])
    study = summarize(run, against="gradcam", margin=0.05)
    (row,) = select_rows(study.extra_files["comparisons"], objective=objective, chosen=False)
    ours_n, theirs_n = (
        np.array([stored["auc_probability"] for stored in build_rows(method, objective)])
        for method in ("moxi", "gradcam")
    )
    gain_n = sign * (ours_n - theirs_n)
    expected = {
        "difference": sign * gain_n.mean(),
        "better": (gain_n > 0).sum(),
        "worse": (gain_n < 0).sum(),
        "equal": 0,
        "improvement": (gain_n > 0).mean(),
        "cohens_dz": sign * gain_n.mean() / gain_n.std(ddof=1),
        "probability_better": 1,
        "probability_better_by_margin": 1,
        "probability_worse_by_margin": 0,
    }
    assert {name: row[name] for name in expected} == pytest.approx(expected, abs=1e-3)


def test_a_blank_image_is_called_enough_only_for_the_images_that_all_methods_have(tmp_path):
    def make_part(method, **failure):
        rows = [make_curve_row(key, method, method, flip=0) for key in "abc"]
        rows += [make_curve_row(key, method, method, **failure) for key in "def"]
        return rows, make_provenance(method, method)

    parts = make_part("gradcam"), make_part("ours", status="failed", error="no")
    answer = summarize(write_parts(tmp_path, *parts)).document.texts["answer"]
    assert "decision for the 3 images that all methods have." in answer
