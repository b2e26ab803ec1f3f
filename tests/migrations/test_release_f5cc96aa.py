"""What the release f5cc96aa has stored opens whole, gives the same means and is not recomputed.

The archive holds the inputs of d8debf47's archive, and the results of the commands in `write_runs`.
"""

import pytest

from tests.migrations.test_release_448260c6 import (
    AUDIT,
    NETWORK,
    REEVALUATE,
)
from tests.support.commands import DEFAULT_METRICS, run_job_inline
from tests.support.releases import (
    assert_audit_is_repeated_unchanged,
    assert_check_is_repeated_unchanged,
    assert_opens_with_stored_numbers,
    read_row_files,
    unpack_release_with_old_intervals,
)

pytestmark = pytest.mark.usefixtures("one_thread")
COMMANDS = {
    "default": (
        *(*NETWORK, DEFAULT_METRICS, "dataset.limit=9"),
        "methods=[moxi_robust,moxi_fast,gradcam,mine.py:ours,random_0]",
    ),
    "sweep": ("-m", *NETWORK, "methods=[saliency]", "masking=zero,blur", "curve_points=3"),
}
CHECK = (*REEVALUATE, "baseline=default", "out=checks", "model.weights=pets.pth")


def write_runs():
    for command in (
        *(("run", *COMMANDS[out], f"out={out}") for out in COMMANDS),
        ("reevaluate", "promote=true", "baseline=default", "out=default"),
        CHECK,
        AUDIT,
    ):
        assert run_job_inline(*command) == 0


@pytest.fixture(autouse=True)
def stored_runs(without_report):
    with unpack_release_with_old_intervals("f5cc96aa"):
        yield


@pytest.mark.parametrize("out", COMMANDS)
def test_the_rows_give_the_stored_numbers_without_a_change_to_any_file(out):
    assert_opens_with_stored_numbers(out)


@pytest.mark.parametrize("out", COMMANDS)
def test_the_same_command_computes_nothing(out):
    files = read_row_files(out)
    assert files
    assert run_job_inline("run", *COMMANDS[out], f"out={out}") == 0
    assert read_row_files(out) == files


def test_the_stored_regression_check_keeps_its_rows_and_its_quantities():
    assert_check_is_repeated_unchanged(CHECK, "checks")


def test_the_same_audit_keeps_its_rows_and_its_verdict():
    assert_audit_is_repeated_unchanged(AUDIT)
