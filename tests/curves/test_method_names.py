"""Every method has a name that a reader can tell from all others, in every output."""

import csv
import io
from pathlib import Path

import pytest
import yaml

from benchmarks.attribution.presets import SEARCH_PRESETS
from pixel_quorum.analysis.report.method_styles import STYLES_FILE_STEM, MethodStyles
from pixel_quorum.analysis.report.paper_names import PAPER_NAMES
from pixel_quorum.analysis.statistics.summary_files import replace_table
from pixel_quorum.core.storage import Storage
from pixel_quorum.runtime.config.yaml_files import CONF_DIR
from tests.support.commands import run_job_inline
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

METHODS = "pixel_quorum.attribution.methods"
SALIENCIES = {
    "saliency": {"_target_": f"{METHODS}.saliency.Saliency"},
    "Saliency": {"_target_": f"{METHODS}.captum.Captum", "name": "Saliency"},
    "SALIENCY": {"_target_": "mypkg.Saliency"},
}
SALIENCY_NAMES = ["Saliency (built-in)", "Saliency (Captum)", "SALIENCY (custom)"]


def name_methods(out, methods, **display_names) -> list[str]:
    styles = MethodStyles.load(Storage(str(out)), methods, display_names)
    replace_table(Storage(str(out)), STYLES_FILE_STEM, styles.to_table())
    return list(map(styles.format_title, methods))


def write_run(out, methods=SALIENCIES):
    parts = [
        (
            [make_curve_row(key, f"f{number}", name, seed=number) for key in "abc"],
            make_provenance(f"f{number}", name, methods={name: node}),
        )
        for number, (name, node) in enumerate(methods.items())
    ]
    return write_parts(out, *parts)


def test_every_preset_has_a_paper_name_of_its_own(tmp_path):
    files = (CONF_DIR / "methods").glob("*.yaml")
    presets = sorted({x for file in files for x in yaml.safe_load(file.read_text())} - {"defaults"})
    presets += SEARCH_PRESETS
    assert set(PAPER_NAMES) - {"random"} == set(presets)
    assert name_methods(tmp_path, presets) == [PAPER_NAMES[preset] for preset in presets]


@pytest.mark.parametrize(
    ("methods", "expected"),
    [
        (["random", "random_0"], ["Random (random)", "Random (random_0)"]),
        (["Ours", "ours"], ["Ours (1)", "ours (2)"]),
        (["my cam", "my_cam"], ["my cam (1)", "my_cam (2)"]),
        (["a--b", "a\N{EN DASH}b"], ["a--b (1)", "a\N{EN DASH}b (2)"]),
        (["X", "\N{GREEK CAPITAL LETTER CHI}"], ["X (1)", "\N{GREEK CAPITAL LETTER CHI} (2)"]),
        (["x", "x\N{ZERO WIDTH SPACE}"], ["x (1)", "x\N{ZERO WIDTH SPACE} (2)"]),
        (["X", "x", "x (1)"], ["X (2)", "x (3)", "x (1)"]),
        (["Ours (2 seeds)", "ours (2 seeds)"], ["Ours (2 seeds) (1)", "ours (2 seeds) (2)"]),
    ],
)
def test_names_that_read_alike_are_told_apart(tmp_path, methods, expected):
    assert name_methods(tmp_path, methods) == expected


def test_names_that_differ_visibly_are_kept(tmp_path):
    methods = ["v1_0", "v10", "v1.0", "ours", "ours-", "ours+", "ours++"]
    assert name_methods(tmp_path, methods) == methods


def test_a_pool_of_seeds_has_the_names_of_its_methods(tmp_path):
    pools = ["random (2 seeds)", "hsic_grid (3 seeds)", "lime and mine (2 seeds)"]
    assert name_methods(tmp_path, [*pools, "random_1", "hsic_grid8"], mine="Ours")[:3] == [
        *("Random (2 seeds)", "HSIC (8 x 8) (3 seeds)", "LIME and Ours (2 seeds)"),
    ]


def test_a_chosen_name_is_kept_unless_it_was_chosen_twice(tmp_path, caplog):
    caplog.set_level("INFO", "pixel_quorum")
    assert name_methods(tmp_path, ["a", "smdl_lima"], a="LiMA") == ["LiMA", "LiMA (smdl_lima)"]
    assert 'shown as "LiMA (smdl_lima)" and "LiMA"' in caplog.text
    assert name_methods(tmp_path, ["a", "b"], a="Ours", b="Ours") == ["Ours (a)", "Ours (b)"]
    assert name_methods(tmp_path, ["a", "b", "smdl_lima"], a=None) == ["a", "Ours", "LiMA"]


def test_a_later_method_is_told_from_those_that_it_does_not_show(tmp_path):
    assert name_methods(tmp_path, ["ours"]) == ["ours"]
    assert name_methods(tmp_path, ["Ours"]) == ["Ours (2)"]
    assert name_methods(tmp_path, ["OURS", "Ours", "ours"]) == ["OURS (3)", "Ours (2)", "ours (1)"]


def test_outputs_for_people_name_the_origins_and_files_keep_the_settings(tmp_path):
    out = write_run(tmp_path).out
    assert run_job_inline("compare", f"out={out}", f"against={out}", "gallery=0") == 0
    assert run_job_inline("aggregate", f"out={out}", "gallery=0", "tracking=disabled") == 0
    files = ["tables/results.tex", "tables/results.md", "report/index.html", "report/drift.html"]
    for text in (Path(out, name).read_text() for name in files):
        assert all(name in text.replace("\\", "") for name in SALIENCY_NAMES), text
    later = MethodStyles.load(Storage(out), ())  # As `figures` loads them.
    assert list(map(later.format_title, SALIENCIES)) == SALIENCY_NAMES
    for name in ("tables/results.csv", "drift.csv"):
        records = csv.DictReader(io.StringIO(Path(out, name).read_text("utf-8-sig")))
        assert {record["method"] for record in records} == set(SALIENCIES)
    records = csv.DictReader(io.StringIO(Path(out, "tables/results.csv").read_text("utf-8-sig")))
    shown_names = {record["method"]: record["shown_name"] for record in records}
    assert [shown_names[name] for name in SALIENCIES] == SALIENCY_NAMES
