"""Each group of rows has a distinct title in the terminal, figures, tables and tiles."""

import itertools
import re
from dataclasses import fields

import numpy as np
import pytest
from PIL import Image

from pixel_quorum.analysis.report import GroupName, Section, page
from pixel_quorum.analysis.report.method_styles import COLOURS, MethodStyles
from pixel_quorum.analysis.statistics.groups import count_images, group_rows
from pixel_quorum.core.components.options import read_options
from pixel_quorum.core.storage import RunDir
from pixel_quorum.core.storage.provenance import StoredSettings
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import aggregate as job
from pixel_quorum.runtime.aggregation import select_aggregation_options
from pixel_quorum.runtime.config.job_schemas import AggregateConfig
from pixel_quorum.studies.base import registry
from pixel_quorum.studies.base.titles import build_group_names
from pixel_quorum.studies.undesirable.rows import MASKS
from tests.support.files import encode, write_tar
from tests.support.report_data import list_views, read_image_index
from tests.support.summaries import summarize_with
from tests.support.synthetic import PREPROCESSING, make_curve_row, make_provenance, write_parts

SETTINGS = {"subset": "all", "grid": 5, "resamples": 20, "confidence": 0.95, "seed": 0}
GRID = "pixel_quorum.inference.players.patch_grid.PatchGrid"
MOXI = "pipeline.methods.moxi.Moxi"
REGIONS = "pixel_quorum.attribution.metrics.regions.Regions"
TIMM = "pixel_quorum.models.timm.TimmModel"


def summarize(run: RunDir) -> registry.StudySummary:
    (study,) = summarize_with(SETTINGS | {"out": run.out})
    return study


def build_titles(*groups: tuple[dict, dict]) -> list[str]:
    keys = [row for row, _ in groups]
    names = build_group_names(keys, [StoredSettings.parse(metadata) for _, metadata in groups])
    return [names[key["fingerprint"]].title for key in keys]


def test_titles_are_method_names_if_nothing_else_varies():
    assert build_titles(
        (make_curve_row("a", "f"), make_provenance("f")),
        (make_curve_row("a", "g", "gradcam"), make_provenance("g")),
    ) == [
        "moxi",
        "gradcam",
    ]


def test_titles_name_only_the_labels_that_vary():
    def build_sweep_titles(*curve_maskings):
        cells = itertools.product(("grid4", "grid7"), ("zero", "mean"), curve_maskings)
        return build_titles(
            *(
                (
                    make_curve_row("a", f"{i}", players=p, masking=m, curve_masking=j or m),
                    make_provenance(f"{i}"),
                )
                for i, (p, m, j) in enumerate(cells)
            )
        )

    assert build_sweep_titles(None) == [
        f"moxi, grid{n}, {m}" for n in (4, 7) for m in ("zero", "mean")
    ]
    assert build_sweep_titles("blur") == build_sweep_titles(None)
    assert "moxi, grid4, mean, judged under zero" in build_sweep_titles("zero", "mean")
    assert len(set(build_sweep_titles("zero", "mean"))) == 8


@pytest.mark.parametrize(
    ("config", "suffixes"),
    [
        ({"players": {"_target_": GRID, "grid": 4}}, ["players.grid=2", "players.grid=4"]),
        ({"players": {"_target_": "pipeline.x.Slico"}}, ["players=PatchGrid", "players=Slico"]),
        ({"methods": {"moxi": {"_target_": MOXI, "budget": 5}}}, ["", "budget=5"]),
        ({"model": {"_target_": TIMM, "name": "vgg"}}, ["model.name=resnet18", "model.name=vgg"]),
        ({"target": "label"}, ["target=prediction", "target=label"]),
        ({"engine": {"precision": "bf16"}}, ["engine.precision=fp32", "engine.precision=bf16"]),
        ({"judge": {"_target_": REGIONS, "end": 0.5}}, ["", "metric.end=0.5"]),
    ],
)
def test_equal_labels_are_distinguished_by_settings(config, suffixes):
    titles = build_titles(
        (make_curve_row("a", "f"), make_provenance("f")),
        (make_curve_row("a", "g"), make_provenance("g", **config)),
    )
    assert titles == [f"moxi, {suffix}" if suffix else "moxi" for suffix in suffixes]


def test_titles_use_the_fewest_settings_and_fall_back_to_the_fingerprint():
    default, changed = (
        make_provenance("f"),
        make_provenance("g", target="label", engine={"precision": "bf16"}),
    )
    assert (
        build_titles((make_curve_row("a", "f"), default), (make_curve_row("a", "g"), changed))[1]
        == "moxi, target=label"
    )
    other_weights = make_provenance("g") | {"weights_hash": "99aa88bb77"}
    assert build_titles(
        (make_curve_row("a", "f"), default), (make_curve_row("a", "g"), other_weights)
    ) == [
        "moxi, weights=aae49dd4",
        "moxi, weights=99aa88bb",
    ]
    same = [(make_curve_row("a", f), make_provenance(f)) for f in ("0123456789", "9876543210")]
    assert build_titles(*same) == ["moxi, 01234567", "moxi, 98765432"]
    unknown = [(make_curve_row("a", f), {}) for f in ("0123456789", "9876543210")]
    assert build_titles(*unknown) == ["moxi, 01234567", "moxi, 98765432"]


def test_models_with_the_same_name_are_distinguished():
    keys = [make_curve_row("a", f) for f in "fgh"]
    vgg = {"_target_": TIMM, "name": "vgg19"}
    provenance = [
        make_provenance("f"),
        make_provenance("g", model=vgg),
        make_provenance("h", target="label"),
    ]
    names = build_group_names(keys, list(map(StoredSettings.parse, provenance)))
    assert [names[f].model for f in "fgh"] == [
        "timm (model.name=resnet18)",
        "timm (model.name=vgg19)",
        "timm (model.name=resnet18)",
    ]


@pytest.fixture(scope="module")
def sweep(tmp_path_factory) -> RunDir:
    """A run of two models, maskings and grids, whose labels name only the model."""
    folder = tmp_path_factory.mktemp("sweep")
    noise = np.random.default_rng(0).integers(0, 255, (8, 8, 3), dtype=np.uint8)
    members = {f"{k}.png": encode(Image.fromarray(noise), "PNG") for k in "abc"}
    write_tar(folder / "s.tar", members)
    data = {
        "_target_": "pixel_quorum.data.shards.Shards",
        "name": "toy",
        "shards": f"{folder}/s.tar",
    }
    parts = []
    cells = itertools.product((2, 4), ("zero.Zero", "mean.Mean"), ("resnet18", "vgg19"))
    for i, (grid, masking, model) in enumerate(cells):
        fingerprint = f"fingerprint{i}"
        config = {
            "dataset": data,
            "players": {"_target_": GRID, "grid": grid},
            "masking": {"_target_": f"pixel_quorum.inference.masking.{masking}"},
            "model": {"name": model},
        }
        rows = [
            make_curve_row(k, fingerprint, seed=i, model=model, n_players=grid**2) for k in "abc"
        ]
        metadata = make_provenance(fingerprint, **config) | {"preprocessing": PREPROCESSING}
        parts.append((rows, metadata))
    return write_parts(folder / "run", *parts)


def test_sweep_has_the_same_titles_in_all_outputs(sweep):
    study = summarize(sweep)
    expected = {
        f"moxi, {model}, players.grid={grid}, masking={masking}"
        for model in ("resnet18", "vgg19")
        for grid in (2, 4)
        for masking in ("Zero", "Mean")
    }
    assert {row["title"] for row in study.rows} == expected
    assert len(study.rows) == 8 and all(row["n"] == 3 for row in study.rows)
    lines = re.findall(r"^moxi, .*?(?=  )", study.document.to_text(), re.MULTILINE)
    assert sorted(lines) == sorted(re.sub(", (resnet18|vgg19)", "", title) for title in expected)
    section = study.build_section(1)
    views = list_views(section)
    for title in expected:
        assert any(x.name.title == title for chart in section.charts for x in chart.curves), (
            "legend"
        )
        row_name = re.sub(", (resnet18|vgg19)", "", title)  # Each model has its own table.
        assert f"<td>{row_name}<td>" in section.html, "table"
        assert any(i["title"] == title for view in views for i in view["items"]), "gallery"
        assert all(title in chart.lines for chart in study.document.charts)
        assert f"insertion/{title}/auc_probability_low" in study.numbers
    assert sorted(view["model"] for view in views) == ["resnet18", "vgg19"]
    assert re.findall("<h3>model (resnet18|vgg19)</h3>", section.html)[:2] == ["resnet18", "vgg19"]
    assert section.models == ["resnet18", "vgg19"] and section.datasets == ["toy"]


def test_report_header_names_models_datasets_and_confidence(tmp_path):
    run = RunDir(str(tmp_path / "<run>"), CURVES)
    sections = [Section(html="", models=[m], datasets=["toy"]) for m in ("a<b", "c", "c")]
    with open(page.write_report(run, sections, confidence=0.975)) as file:
        html = file.read()
    assert "<b>a&lt;b, c</b> on <b>toy</b>" in html
    assert "97.5% confidence intervals over images" in html and "<run>" not in html


def test_line_styles_are_unique_and_each_method_keeps_its_colour():
    groups = [GroupName(method=m, variant=v, model="") for m in "ab" for v in "0123456789"]
    styles = MethodStyles().assign_line_styles(groups)
    assert len({tuple(style.items()) for style in styles}) == 20
    assert len({style["color"] for style in styles[:10]}) == 1
    assert all(re.fullmatch("#[0-9a-f]{6}", colour) for colour in COLOURS)


def test_rows_with_one_fingerprint_form_one_group_despite_different_labels(tmp_path):
    rows = [make_curve_row("a", "f"), make_curve_row("b", "f", model="resnet18.a1_in1k")]
    study = summarize(write_parts(tmp_path, (rows, make_provenance("f"))))
    assert [row["n"] for row in study.rows] == [2]


def test_report_lists_failed_rows_and_missing_images(tmp_path):
    lost = make_curve_row("b", "f", status="failed", error="too <dark>")
    failed = lost | dict.fromkeys(("prediction", "target", "order", "fraction", "probability"))
    study = summarize(
        write_parts(tmp_path, ([make_curve_row("a", "f"), failed], make_provenance("f")))
    )
    assert "It has failed on 1 of 2 images." in " ".join(study.document.to_text().split())
    with open(page.write_report(study.run, [study.build_section(5)], confidence=0.95)) as file:
        html = file.read()
    assert "<code>toy/s.tar/b</code>, moxi: too &lt;dark&gt;" in html and "too <dark>" not in html
    (good, lost) = read_image_index(html)
    assert [len(entry["errors"]) for entry in (good, lost)] == [1, 2]
    assert all("The image is not shown" in entry["errors"][-1] for entry in (good, lost))


def test_fully_failed_group_has_a_table_row_without_numbers(tmp_path):
    failed = make_curve_row("a", "g", "gradcam", status="failed", error="no")
    parts = [
        ([make_curve_row("a", "f")], make_provenance("f")),
        ([failed], make_provenance("g", "gradcam")),
    ]
    study = summarize(write_parts(tmp_path, *parts))
    assert re.search(r"Grad-CAM +- +-\n", study.document.to_text())
    assert "It has failed on 1 of 1 image." in " ".join(study.document.to_text().split())
    assert all(list(chart.lines) == ["moxi"] for chart in study.document.charts)
    assert "Grad-CAM" in study.build_section(0).html


def test_rows_without_newer_columns_can_be_grouped(tmp_path):
    rows = write_parts(
        tmp_path, ([make_curve_row("a", "f"), make_curve_row("b", "f")], make_provenance("f"))
    ).read()
    older = rows.drop_columns(["curve_masking", "masking"])
    (key,), group_N = group_rows(older, "objective")
    assert group_N.tolist() == [0, 0] and count_images(older) == 2
    assert "masking" not in key and build_group_names([key], [])["f"].title == "moxi"


def test_equal_keys_in_two_datasets_are_different_images(tmp_path):
    rows = [make_curve_row("a", "f"), make_curve_row("a", "g", dataset="other")]
    run = write_parts(
        tmp_path, ([rows[0]], make_provenance("f")), ([rows[1]], make_provenance("g"))
    )
    assert count_images(run.read()) == 2
    assert len(list(summarize(run).build_section(9).gallery_entries)) == 2


def test_all_row_kinds_are_registered_and_an_empty_run_is_rejected(tmp_path):
    folders = {kind.folder for kind in registry.load_row_kinds()}
    assert folders == {"results", "audit", "evidence", "masks"}
    with pytest.raises(UsageError, match=r"has no rows. Run `pixel-quorum run` or"):
        summarize_with(SETTINGS | {"out": str(tmp_path)})


@pytest.mark.parametrize(
    "override", ["gallery=-1", "grid=1", "resamples=0", "confidence=1.0", "subset=some"]
)
def test_invalid_aggregation_setting_is_named(override):
    with pytest.raises(UsageError, match=override.partition("=")[0]):
        read_options(registry.AggregationOptions, job.main.settings(["out=x", override]))


def test_aggregation_options_have_the_defaults_of_the_command():
    command_options = read_options(registry.AggregationOptions, job.main.settings(["out=x"]))
    assert command_options == registry.AggregationOptions(plugins=[])


def test_every_aggregation_option_receives_its_setting():
    names = [field.name for field in fields(registry.AggregationOptions) if field.name != "cells"]
    values: dict = {name: f"value:{name}" for name in names}
    options = select_aggregation_options(AggregateConfig(**values))
    assert options == registry.AggregationOptions(**values)


def build_mask_row(key: str, fingerprint: str, method: str = "f_tc", **columns) -> dict:
    """Return a row in which every floating-point value is 0.5."""
    numbers = {field.name: 0.5 for field in MASKS.schema if field.type == "double"}
    identity = {"dataset": "toy", "shard": "s.tar", "key": key, "model": "timm", "method": method}
    classes = dict.fromkeys(("label", "prediction", "target", "prediction_after"), 1)
    return (
        numbers
        | identity
        | classes
        | {"fingerprint": fingerprint, "trial": 0, "status": "ok", "improved": True}
        | {"mask": [0.5] * 16, "fractions": [0.5] * 19, "converged": True}
        | columns
    )


def test_mask_groups_have_distinct_titles_including_failed_groups(tmp_path):
    parts = [
        (
            [build_mask_row(k, f, model=model) for k in "ab"],
            make_provenance(f, "f_tc", methods={"f_tc": {"cells": c}}),
        )
        for f, c, model in (("f", 4, "timm"), ("g", 8, "timm"), ("h", 4, "vgg19"))
    ]
    failed = [build_mask_row("a", "i", "f_ntc", status="failed", error="no")]
    base = [build_mask_row("a", "j", "undesirable_base")]
    parts += [
        (failed, make_provenance("i", "f_ntc")),
        (base, make_provenance("j", "undesirable_base")),
    ]
    study = summarize(write_parts(tmp_path, *parts, kind=MASKS))
    assert study.name == "undesirable"
    titles = {row["title"] for row in study.rows}
    assert titles >= {"f_tc, timm, cells=4", "f_tc, timm, cells=8", "f_tc, vgg19"}
    assert len(titles) == 5 and all(title in study.document.to_text() for title in titles)
    assert "0 (+1 rows failed)" in study.document.to_text()
    html = study.build_section(0).html
    assert all(f"<td>{title}<td>" in html for title in titles if "f_ntc" not in title)
    assert "f_tc, timm, cells=8/phi_low" in study.numbers
