"""Test which differences between two stored results are named, and who may read raw metadata."""

import ast
from pathlib import Path

import pytest

from pixel_quorum.core.storage.provenance import StoredSettings
from pixel_quorum.curves.analysis.questions import add_question_labels
from pixel_quorum.curves.analysis.row_settings import read_row_settings
from pixel_quorum.curves.comparison.matching import match_rows
from pixel_quorum.studies.base.description import Describer
from pixel_quorum.studies.base.differences import compute_identity, find_differences
from tests.support.synthetic import PREPROCESSING, make_curve_row, make_provenance, write_parts

ROOT = Path(__file__).parents[3]
DATASET = {"_target_": "pixel_quorum.data.shards.Shards", "name": "toy", "shards": "x"}
MODEL = {"_target_": "pixel_quorum.models.timm.TimmModel", "name": "resnet18"}
RANDOM = {"_target_": "pixel_quorum.attribution.methods.random.Random"}
REGIONS = {"_target_": "pixel_quorum.attribution.metrics.regions.Regions"}
DEFAULTS = {"methods": {"moxi": RANDOM}, "metrics": {"regions": REGIONS}}
CHANGES = [
    ({"target": "label"}, ("target", "prediction", "label")),
    ({"methods": {"moxi": RANDOM | {"seed": 4}}}, ("methods.moxi.seed", 0, 4)),
    ({"metrics": {"regions": REGIONS | {"end": 0.5}}}, ("metrics.regions.end", None, 0.5)),
    ({"curve_points": 8}, ("curve_points", None, 8)),
    (
        {"masking": {"_target_": "pixel_quorum.inference.masking.blur.Blur"}},
        ("masking", "Zero", "Blur"),
    ),
    ({"model": MODEL | {"output": "sigmoid"}}, ("model.output", "softmax", "sigmoid")),
    ({"dataset": DATASET | {"exif": True}}, ("dataset.exif", False, True)),
    ({"dataset": DATASET | {"window": [0, 9]}}, ("dataset.window", None, [0, 9])),
    ({"dataset": DATASET | {"label": "smiling"}}, ("dataset.label", None, "smiling")),
    (
        {"preprocessing": PREPROCESSING | {"crop_mode": "border"}},
        ("model.preprocessing.crop_mode",),
    ),
]


def build_provenance(fingerprint="f", preprocessing=PREPROCESSING, **config):
    return make_provenance(fingerprint, **DEFAULTS | config) | {"preprocessing": preprocessing}


def describe(**config):
    return Describer().describe(StoredSettings.parse(build_provenance(**config)), "moxi")


@pytest.mark.parametrize(("change", "expected"), CHANGES)
def test_one_changed_setting_is_the_only_difference_unless_it_may_differ(change, expected):
    first, second = describe(), describe(**change)
    (difference,) = find_differences(first, second)
    assert difference[1 : 1 + len(expected)] == expected
    assert compute_identity(first) != compute_identity(second)
    may_differ = [difference.field]
    assert not find_differences(first, second, may_differ)
    assert compute_identity(first, may_differ) == compute_identity(second, may_differ)


@pytest.mark.parametrize(
    "change",
    [
        {"methods": {"moxi": RANDOM | {"seed": 0}}},
        {"methods": {"moxi": {"_target_": "pixel_quorum.attribution.methods.random.Random"}}},
        {"metrics": {"regions": REGIONS | {"end": 1.0, "curves": "both"}}},
        {"dataset": DATASET | {"exif": False, "window": None}},
        {"model": MODEL | {"output": "softmax", "label": "mine", "kwargs": {}}},
        {"engine": {"precision": "fp32", "ranking": None, "tokens_per_batch": 9}},
        {"out": "elsewhere", "display_names": {"moxi": "Ours"}},
    ],
)
def test_a_spelling_or_a_default_is_no_difference(change):
    assert not find_differences(describe(), describe(**change))
    assert compute_identity(describe()) == compute_identity(describe(**change))


def test_a_plugin_that_cannot_be_imported_is_compared_by_its_settings():
    first, second = (describe(methods={"moxi": {"_target_": "gone.Mine", "k": k}}) for k in (1, 2))
    assert [x[1:] for x in find_differences(first, second)] == [("methods.moxi.k", 1, 2)]


def test_unknown_weights_differ_from_no_weights():
    unknown = StoredSettings.parse(build_provenance() | {"weights_hash": None})
    assert not find_differences(describe(), Describer().describe(unknown, "moxi"))


@pytest.mark.parametrize(("change", "expected"), CHANGES)
def test_compare_pairs_the_rows_and_warns_of_the_setting(tmp_path, change, expected):
    runs = [
        write_parts(tmp_path / name, ([make_curve_row("a", name)], build_provenance(name, **own)))
        for name, own in (("one", {}), ("two", change))
    ]
    pairs = match_rows(*runs)
    (note,) = pairs.format_notes(("one", "two"))
    assert len(pairs.indices_P) == 1
    assert note.startswith(f"warning: The compared rows measure different things: {expected[0]} is")


def test_methods_that_have_read_the_outputs_differently_get_separate_tables():
    sigmoid = {"model": MODEL | {"output": "sigmoid"}, "methods": {"other": RANDOM}}
    provenances = [build_provenance("f"), build_provenance("g", method="other", **sigmoid)]
    keys = [make_curve_row("a", "f"), make_curve_row("a", "g", method="other")]
    settings = read_row_settings(list(map(StoredSettings.parse, provenances)), dict.fromkeys("fg"))
    labels = [key["question"] for key in add_question_labels(keys, settings)]
    assert labels == ["model.output=softmax", "model.output=sigmoid"]


RAW_MEMBERS = {
    *("read_all_metadata", "read_part_provenances", "read_provenance", "read_settings"),
    *("list_settings", "provenance", "get_provenances", "split_footer", "METADATA_KEY"),
}
RAW_READERS = (
    *("pipeline/core/storage/", "pipeline/migrations/"),
    *("pipeline/audits/", "jobs/findings.py"),
    "pipeline/runtime/run/reuse/locked_directory.py",  # It writes the provenance of a request.
)
COMMAND_READERS = (
    *RAW_READERS,
    "pipeline/studies/base/description.py",
    # These repeat a stored command, or look for the rows or the files that it would need.
    "pipeline/curves/export/code.py",
    *("pipeline/reevaluation/baseline_settings.py", "pipeline/reevaluation/locations.py"),
    *("pipeline/reevaluation/comparison.py", "pipeline/runtime/run/reuse/inspection.py"),
    "pipeline/runtime/verification/expectations.py",
    # These show it.
    *("pipeline/analysis/report/provenance.py", "pipeline/runtime/tracking/"),
    "pipeline/curves/analysis/setting_values.py",
)


def test_only_the_storage_and_the_audit_read_raw_metadata():
    violations = []
    for path in (*ROOT.glob("pipeline/**/*.py"), *ROOT.glob("jobs/**/*.py")):
        name, text = path.relative_to(ROOT).as_posix(), path.read_text()
        forbidden = set() if name.startswith(RAW_READERS) else set(RAW_MEMBERS)
        forbidden |= set() if name.startswith(COMMAND_READERS) else {"command_settings"}
        if any(member in text for member in forbidden):
            nodes = list(ast.walk(ast.parse(text)))
            used = {node.attr for node in nodes if isinstance(node, ast.Attribute)}
            used |= {node.name for node in nodes if isinstance(node, ast.alias)}
            violations += [f"{name}: {member}" for member in used & forbidden]
    assert not violations, "Add a field to StoredSettings, and read that instead."
