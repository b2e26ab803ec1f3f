"""Outside `core/compat`, the main job knows no earlier release.

A contract of import-linter says which modules may call the translations of `core/compat`.
"""

import re

import pytest

from tests.support.processes import ROOT

NOT_THE_MAIN_JOB = (
    *("pipeline/core/compat/", "pipeline/audits/", "pipeline/studies/undesirable/"),
    *("pipeline/runtime/submission/", "jobs/findings.py"),
)
MENTION = re.compile(
    r"\b(earlier|older|old|early|previous|first|later|different|all|of)\s+(#\s+)?releases\b"
    r"|\b(earlier|older|previous|first|later)\s+(#\s+)?release\b|\bversion 0\.\d",
    re.IGNORECASE,
)
EDGES = {
    # Old files and old settings come in here.
    "core/__init__.py",
    "core/storage/committed.py",
    "core/storage/directory.py",
    "core/storage/parts.py",
    "core/storage/provenance.py",
    "core/storage/selections.py",
    "core/storage/writer.py",
    "runtime/config/composition.py",
    "runtime/config/yaml_files.py",
    # A reader or a component marks its corrected results, because only it can recognise them.
    "attribution/methods/captum.py",
    "attribution/methods/function.py",
    "attribution/methods/heatmap_files.py",
    "attribution/methods/heatmaps.py",
    "data/content.py",
    "data/decoding/images.py",
    "data/mask_files.py",
    "data/mask_values.py",
    "inference/game/outputs.py",
    "models/merged_layers.py",
    "models/model.py",
    # These mean the releases of other libraries.
    "models/transformers_utils.py",
    "runtime/config/hydra_versions.py",
}


def find_files(pattern: re.Pattern[str]) -> set[str]:
    files = (file for folder in ("pipeline", "jobs") for file in (ROOT / folder).rglob("*.py"))
    paths = (x.relative_to(ROOT).as_posix() for x in files if pattern.search(x.read_text("utf8")))
    return {x.removeprefix("pipeline/") for x in paths if not x.startswith(NOT_THE_MAIN_JOB)}


def test_only_the_edges_mention_a_release():
    """Put a new special case into core/compat, and take a file that has lost one off the list."""
    assert find_files(MENTION) == EDGES


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [
        (r"released_map|[\"'](released|revised)[\"'] *(if|else)|[=!]= \"(released|revised)\"", []),
        (r"[\"']player_maps?[\"']", ["core/storage/extracts.py"]),
        (r"\bUNNAMED\b", []),
    ],
)
def test_no_module_reads_the_marks_of_old_heatmaps_or_of_a_nameless_metric(pattern, expected):
    assert sorted(find_files(re.compile(pattern))) == expected
