"""The metrics of a command share their files, so that each heatmap is stored once."""

import json
import shutil
from contextlib import suppress
from pathlib import Path

import duckdb
import numpy as np
import pyarrow.parquet as pq
import pytest

from pixel_quorum.core.storage import METADATA_KEY, RunDir, Writer, rewrite
from pixel_quorum.core.storage.compaction import PartSizeLimit, compact_parts
from pixel_quorum.core.storage.extracts import copy_rows
from pixel_quorum.core.storage.footers import build_footer, split_footer
from pixel_quorum.core.storage.versions import RowVersion, VersionRecord
from pixel_quorum.core.storage.writer import recover_staging, register_writer
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from tests.core.storage.test_rewrite import Killed, kill_at  # noqa: F401
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

METRICS = ("a", "b", "c")
METHODS = {"moxi": "pixel_quorum.attribution.methods.fast.Fast", "mine": "my_package.Mine"}
HEATMAP_BYTES = 6400


def describe_metric(metric: str, methods=tuple(METHODS)) -> dict:
    """Return a metric's provenance. The fingerprints are `<method>-<metric>`."""
    settings = {name: {"_target_": METHODS[name]} for name in methods}
    fingerprints = {name: f"{name}-{metric}" for name in methods}
    provenance = make_provenance("", methods=settings, metrics={metric: {}})
    return json.loads(json.dumps(provenance | {"fingerprints": fingerprints}))


def make_rows(keys, metrics=METRICS, methods=tuple(METHODS)) -> list[dict]:
    """Return rows with heatmaps that cannot be compressed."""
    return [
        make_curve_row(key, f"{method}-{metric}", method, objective=objective)
        | {"heat": np.random.default_rng(list((key + method).encode())).bytes(HEATMAP_BYTES)}
        | {"order_fingerprint": method}
        for key in keys
        for metric in metrics
        for method in methods
        for objective in ("insertion", "deletion")
    ]


def write_run(out, *row_lists) -> RunDir:
    command = {"parts": [describe_metric(metric) for metric in METRICS]}
    return write_parts(out, *((rows, command) for rows in row_lists))


def list_stored(run: RunDir) -> list[tuple]:
    """List the rows as a program sees them that knows only Parquet, with any duplicates."""
    query = "select key, fingerprint, objective, heat from read_parquet(?) order by all"
    return duckdb.execute(query, [f"{run.out}/results/**/*.parquet"]).fetchall()


def list_expected(rows: list[dict]) -> list[tuple]:
    return sorted((x["key"], x["fingerprint"], x["objective"], x["heat"]) for x in rows)


def count_bytes(run: RunDir) -> int:
    return sum(file.stat().st_size for file in Path(run.out, "results").iterdir())


def make_version(fingerprint: str) -> RowVersion:
    code = {"mine": "1"}
    return RowVersion(fingerprint=fingerprint, lineage=fingerprint, order_code=code, metric_code={})


def test_a_footer_gives_back_each_provenance():
    first = {"config": {"seed": 1, "same": 0, "model": "x" * 999}, "n_classes": 1, "only": None}
    second = {"config": {"seed": True, "model": "x" * 999, "new": 2}, "n_classes": 1.0}
    provenances = [first, second, first | {"only": 1}, {"n_classes": 1}]
    footer = json.dumps(build_footer(provenances))
    assert footer.count("x" * 999) == 1
    restored = split_footer(json.loads(footer))
    assert json.dumps(restored, sort_keys=True) == json.dumps(provenances, sort_keys=True)


def test_every_row_has_its_heatmap_which_takes_space_only_once(tmp_path):
    rows = make_rows([f"{number:03}" for number in range(150)])
    run = write_run(tmp_path, rows)
    assert list_stored(run) == list_expected(rows)
    assert list_expected(pq.read_table(tmp_path / "results").to_pylist()) == list_expected(rows)
    assert len(run.list_parts()) == len(METHODS)
    assert count_bytes(run) < 1.1 * 150 * len(METHODS) * HEATMAP_BYTES
    for file in map(pq.ParquetFile, (tmp_path / "results").iterdir()):
        groups = [file.read_row_group(x, ["key"])["key"] for x in range(file.num_row_groups)]
        assert len(groups) > 1 and sum(len(keys.unique()) for keys in groups) == 150
        footer = json.loads(file.schema_arrow.metadata[METADATA_KEY])
        assert footer["config"]["metrics"] == {"a": {}} and footer["weights_hash"]
    for metric in METRICS:
        assert run.read_provenance(f"mine-{metric}") == describe_metric(metric, ["mine"])


@pytest.mark.parametrize("is_sealed", [True, False])
def test_a_file_describes_only_the_metrics_whose_rows_it_has(tmp_path, is_sealed):
    run = RunDir(str(tmp_path), CURVES)
    writer = Writer(run, register_writer(run), {"parts": list(map(describe_metric, METRICS))})
    groups = [make_rows("x", "b"), make_rows("y", "ab", ["moxi"]) + make_rows("y", "c", ["mine"])]
    for rows in groups:
        writer.stage(rows)
    if is_sealed:
        writer.close()
    recover_staging(run)
    assert list_stored(run) == list_expected(groups[0] + groups[1])
    rewrite.discard_rows(run, lambda rows: np.asarray(rows["fingerprint"]) == "moxi-a")
    for path in map(run.get_part_path, run.list_parts()):
        listed = [
            x for own in run.read_part_provenances(path) for x in own["fingerprints"].values()
        ]
        assert sorted(listed) == sorted(set(pq.read_table(path)["fingerprint"].to_pylist()))


def test_superseding_one_metric_keeps_the_others(tmp_path):
    run = write_run(tmp_path, make_rows("xy"))
    assert rewrite.supersede_fingerprints(run, {"moxi-a": "new"}) == 4
    assert list_stored(run) == [x for x in list_expected(make_rows("xy")) if x[1] != "moxi-a"]
    assert run.read_provenance("moxi-c") == describe_metric("c", ["moxi"])


@pytest.mark.parametrize(
    "edited", [["mine-a", "mine-b", "mine-c"], ["mine-a", "moxi-a"]], ids=["method", "metric"]
)
@pytest.mark.parametrize("after", [False, True])
def test_shelving_loses_and_repeats_no_row_whenever_it_dies(tmp_path, kill_at, edited, after):  # noqa: F811
    rows, versions = make_rows("x"), list(map(make_version, edited))
    write_run(tmp_path / "original", rows)
    for number in range(100):
        run = RunDir(str(shutil.copytree(tmp_path / "original", tmp_path / str(number))), CURVES)
        patch, is_finished = kill_at(number, after), False
        with suppress(Killed):
            VersionRecord(run).shelve(*versions)
            is_finished = True
        patch.undo()
        record = VersionRecord(run)
        record.shelve(*versions)
        assert list_stored(run) == [x for x in list_expected(rows) if x[1] not in edited]
        assert run.index_stored_settings().keys() == {x["fingerprint"] for x in rows} - set(edited)
        for version in versions:
            record.restore(version)
        assert list_stored(run) == list_expected(rows)
        assert run.read_provenance("mine-a") == describe_metric("a", ["mine"])
        if is_finished:
            break
    assert is_finished and number > len(edited)


def test_an_edited_method_leaves_the_files_of_other_methods_alone(tmp_path):
    run = write_run(tmp_path, make_rows("xy"))
    shared, _ = sorted(run.list_parts(), key=len)
    VersionRecord(run).shelve(*(make_version(f"mine-{metric}") for metric in METRICS))
    assert run.list_parts() == [shared]


def test_a_copy_of_some_results_shares_their_heatmaps_too(tmp_path):
    run, copy = write_run(tmp_path / "run", make_rows("xy")), RunDir(str(tmp_path / "copy"), CURVES)
    copy_rows(run, ["moxi-b", "moxi-c"], copy)
    assert list_stored(copy) == list_expected(make_rows("xy", "bc", ["moxi"]))
    assert len(copy.list_parts()) == 1
    assert copy.read_all_metadata() == [describe_metric(x, ["moxi"]) for x in "bc"]


def test_compaction_unites_the_files_that_separate_commands_wrote_for_each_metric(tmp_path):
    keys = [f"{number:02}" for number in range(40)]
    cuts = {"a": 10, "b": 10, "c": 25}
    run = write_parts(
        tmp_path,
        *(
            (make_rows(own_keys, metric), describe_metric(metric))
            for metric, cut in cuts.items()
            for own_keys in (keys[:cut], keys[cut:])
        ),
    )
    provenances = run.index_stored_settings()
    list(compact_parts(run, PartSizeLimit(10_000)))
    assert list_stored(run) == list_expected(make_rows(keys))
    assert run.index_stored_settings() == provenances
    assert len(run.list_parts()) == len(METHODS)
    assert count_bytes(run) < 1.2 * len(keys) * len(METHODS) * HEATMAP_BYTES


def test_a_damaged_list_of_provenances_names_its_file(tmp_path):
    run = write_run(tmp_path, make_rows("x", methods=["moxi"]))
    (file,) = (tmp_path / "results").iterdir()
    footer = {METADATA_KEY: json.dumps({"other_provenances": [{"same": ["absent"]}]})}
    pq.write_table(pq.read_table(file).replace_schema_metadata(footer), file)
    with pytest.raises(UsageError, match=file.name):
        run.read_all_metadata()
