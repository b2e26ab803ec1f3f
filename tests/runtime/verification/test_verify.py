"""Test that verification finds missing, duplicate, failed, foreign and unreadable rows."""

import json

import pytest
import yaml

from pixel_quorum.core.storage import RunDir, Writer
from pixel_quorum.core.storage.writer import register_writer
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.runtime.verification import RowCheck, verify_run
from tests.support.commands import run_job_inline
from tests.support.files import write_tar
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

REQUESTED_ROWS = [("moxi", "insertion"), ("moxi", "deletion")]


@pytest.fixture
def dataset(tmp_path):
    """Settings of a data set of five samples in two shards."""
    for shard, keys in (("s", "abc"), ("t", "de")):
        write_tar(tmp_path / f"{shard}.tar", {f"{k}.jpg": b"" for k in keys})
    return {
        "_target_": "pixel_quorum.data.shards.Shards",
        "name": "toy",
        "shards": f"{tmp_path}/*.tar",
        "limit": None,
    }


def build_provenance(
    dataset: dict, fingerprint: str = "f", wanted=REQUESTED_ROWS, **overrides
) -> dict:
    return make_provenance(fingerprint, dataset=dataset | overrides) | {
        "wanted": [list(pair) for pair in wanted]
    }


def build_rows(
    fingerprint: str = "f", samples=("sa", "sb", "sc", "td", "te"), **overrides
) -> list[dict]:
    return [
        make_curve_row(key, fingerprint, shard=f"{shard}.tar", objective=objective, **overrides)
        for shard, key in samples
        for _, objective in REQUESTED_ROWS
    ]


def count_problems(check: RowCheck) -> dict[str, int]:
    return {name: tally.count for name, tally in check.get_tallies().items() if tally.count}


def test_complete_run_passes_verification(dataset, tmp_path, capsys):
    run = write_parts(tmp_path / "run", (build_rows(), build_provenance(dataset)))
    check = verify_run(run)
    assert check.expected == 10 and count_problems(check) == {}
    run_job_inline("verify", f"out={run.out}")
    assert "is whole" in capsys.readouterr().out


def test_every_kind_of_problem_is_counted_and_reported(dataset, tmp_path, capsys):
    rows = build_rows(samples=("sa", "sb", "sx", "ub"))
    rows[0] |= {"status": "failed", "error": "no image"}
    run = write_parts(
        tmp_path / "run",
        (rows, build_provenance(dataset)),
        (build_rows(samples=("sb",))[:1], build_provenance(dataset)),
        ([make_curve_row("a", "unheard of")], build_provenance(dataset)),
    )
    run.write(run.path("results", "notes.txt"), b"")
    run.write(run.path("results", "broken.parquet"), b"PAR1")
    run.write(run.path("results", "_.0123"), b"")
    Writer(run, register_writer(run), build_provenance(dataset)).stage([make_curve_row("c", "f")])
    counts = {"missing": 6, "duplicate": 1, "failed": 1, "foreign": 7, "unreadable": 1, "staged": 1}
    assert count_problems(verify_run(run)) == counts
    with pytest.raises(RunError, match="6 missing in results, 1 duplicate in results, 1 failed"):
        run_job_inline("verify", f"out={run.out}")
    output = capsys.readouterr().out
    for line in (
        "results: 10 rows expected",
        "s.tar c moxi deletion",
        "1 row: no image",
        "1 row of unheard of insertion, which no settings request",
        "s.tar: 2 rows of samples that are not in the dataset",
        "u.tar: 2 rows of a shard that is not in the dataset",
        "results/notes.txt is not a result file",
        "broken.parquet is not a readable Parquet file",
    ):
        assert line in output


def test_failed_row_with_a_successful_copy_counts_only_as_a_duplicate(dataset, tmp_path):
    failed_rows = build_rows(samples=("sa",), status="failed", error="why")
    run = write_parts(
        tmp_path / "run",
        (build_rows(), build_provenance(dataset)),
        (failed_rows, build_provenance(dataset)),
    )
    assert count_problems(verify_run(run)) == {"duplicate": 2}


def test_rows_of_every_evaluation_are_expected(dataset, tmp_path):
    """The second evaluation requests one more row for each of the images a and b."""
    run = write_parts(
        tmp_path / "run",
        (build_rows(), build_provenance(dataset)),
        (
            [make_curve_row("a", "g")],
            build_provenance(dataset, "g", wanted=REQUESTED_ROWS[:1], limit=2, seed=None),
        ),
    )
    check = verify_run(run)
    assert check.expected == 12
    assert check.missing.examples == ["s.tar b moxi insertion g"]


def test_old_files_expect_the_objectives_that_they_contain(dataset, tmp_path):
    part = (build_rows(samples=("sa",)), make_provenance("f", dataset=dataset))
    check = verify_run(write_parts(tmp_path / "run", part))
    assert (check.expected, check.missing.count) == (10, 8)


def test_rows_of_the_latest_config_are_expected(dataset, tmp_path):
    first = build_provenance(dataset, limit=2, seed=None)
    run = write_parts(tmp_path / "run", (build_rows(samples=("sa", "sb")), first))
    assert count_problems(verify_run(run)) == {}

    def write_config(**changed):
        settings = {**first["config"], "dataset": dataset, "out": run.out, **changed}
        run.write(run.path("config.yaml"), yaml.safe_dump(settings).encode())

    write_config(added_since=1)  # This extends the stored evaluation to more images.
    assert (verify_run(run).expected, count_problems(verify_run(run))) == (10, {"missing": 6})
    write_config(target="label")  # This evaluation has no rows yet.
    assert (verify_run(run).expected, count_problems(verify_run(run))) == (4 + 10, {"missing": 10})
    run.write(run.path("config.yaml"), b"[1, 2")
    with pytest.raises(UsageError, match=r"config.yaml does not contain the settings of a run"):
        verify_run(run)


def test_reused_orders_are_identified_by_fingerprint_and_not_by_location(dataset, tmp_path):
    def build_with_orders(run: str, order: str) -> dict:
        return build_provenance(dataset) | {
            "config": build_provenance(dataset)["config"]
            | {"orders": {"run": run, "fingerprints": {"moxi": order}}}
        }

    run = write_parts(tmp_path / "run", (build_rows(), build_with_orders("here", "o")))
    for config, missing in (
        (build_with_orders("there", "o")["config"], 0),
        (build_with_orders("here", "another")["config"], 10),
        (build_provenance(dataset)["config"], 10),
    ):
        run.write(run.path("config.yaml"), yaml.safe_dump({**config, "out": run.out}).encode())
        assert count_problems(verify_run(run)).get("missing", 0) == missing


def test_flipped_bits_make_a_file_unreadable(dataset, tmp_path):
    run = write_parts(tmp_path / "run", (build_rows(), build_provenance(dataset)))
    (name,) = run.list_parts()
    content = bytearray(run.fs.cat_file(run.path("results", name)))
    content[120:140] = bytes(byte ^ 1 for byte in content[120:140])
    run.write(run.path("results", name), bytes(content))
    assert count_problems(verify_run(run))["unreadable"] == 1


def test_rows_without_valid_provenance_are_foreign(tmp_path):
    for metadata in ({}, {"config": 1}, {"config": {"dataset": {}}, "fingerprints": [1]}):
        run = write_parts(
            tmp_path / json.dumps(metadata)[:12], ([make_curve_row("a", "f")], metadata)
        )
        assert count_problems(verify_run(run)) == {"foreign": 1}


def test_job_rejects_an_empty_run_directory(tmp_path):
    assert count_problems(verify_run(RunDir(str(tmp_path), CURVES))) == {}
    with pytest.raises(UsageError, match="has no rows"):
        run_job_inline("verify", f"out={tmp_path}")
