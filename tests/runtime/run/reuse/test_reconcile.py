"""`reconcile` decides from plain values alone, so these tests need no file and no model."""

import copy
from dataclasses import replace

import pytest

from pixel_quorum.core.components.user_code.versions import CodeVersion
from pixel_quorum.core.storage.provenance import StoredSettings
from pixel_quorum.core.storage.versions import RowVersion
from pixel_quorum.runtime.run.request import CodeTrial, RunRequest
from pixel_quorum.runtime.run.reuse import steps
from pixel_quorum.runtime.run.reuse.reconcile import reconcile
from pixel_quorum.runtime.run.reuse.steps import Evidence
from pixel_quorum.runtime.run.reuse.stored_state import RowGroup, StoredState
from pixel_quorum.studies.base.result import Result

RESULT = Result(
    key="ours",
    method="ours",
    fingerprint="f",
    order_fingerprint="o",
    variants=("x",),
    reading_stamp="r",
)
OWN = RowGroup("f", "s", "o", "toy")
OTHER_METRIC = RowGroup("g", "s", "o", "toy")
UNRELATED = RowGroup("h", "s", "p", "toy")
VERSION = RowVersion(fingerprint="f", lineage="l", order_code={"ours": "2"}, metric_code={})


def make_request(result=RESULT, **changes):
    return RunRequest(results=(result,), dataset="toy", **changes)


def make_state(*groups, **changes):
    """Return a directory with two rows in each group, of which the request's own are verified."""
    state = StoredState(
        groups=dict.fromkeys(groups, 2), shards={"s": False}, verified={("f", "s"): "r"}
    )
    return replace(state, **changes)


def decide(request, state, moment="before_run", **answers):
    """Return the steps without their messages."""
    decision = reconcile(request, state, Evidence(**answers), moment)
    return [replace(step, message="") for step in decision.steps]


def test_current_rows_and_those_of_other_settings_are_kept():
    state = make_state(OWN, OTHER_METRIC, UNRELATED)
    assert reconcile(make_request(), state, Evidence(), "before_run") == ([], [])


def test_a_result_that_lacks_rows_is_computed():
    state = make_state(OWN, missing={"f"})
    assert reconcile(make_request(), state, Evidence(), "before_run") == ([], [RESULT])


def test_a_decision_changes_none_of_its_inputs():
    inputs = (
        make_request(retries_failed=True),
        make_state(OWN._replace(status="failed")),
        Evidence(),
    )
    before = copy.deepcopy(inputs)
    assert reconcile(*inputs, "before_run") == reconcile(*inputs, "before_run") != ([], [])
    assert inputs == before


def test_failed_rows_are_dropped_only_for_a_retry_and_only_once():
    state = make_state(OWN._replace(status="failed"), UNRELATED._replace(status="failed"))
    assert decide(make_request(), state) == []
    request = make_request(retries_failed=True)
    (step,) = reconcile(request, state, Evidence(), "before_run").steps
    assert (step.fingerprints, step.rows) == ({"f"}, "failed") and "2 failed rows" in step.message
    assert decide(request, state, done=[step]) == []


@pytest.mark.parametrize(
    ("changes", "compared"),
    [
        ({"shards": {"s": True}}, "fgh"),
        ({"verified": {("f", "s"): "another reading"}}, "fg"),
        ({"missing": {"f"}}, "g"),
        ({"missing": {"f"}, "verified": {("f", "s"): "r", ("g", "s"): "r"}}, ""),
    ],
)
def test_rows_are_compared_with_their_samples_where_stamps_prove_nothing(changes, compared):
    asked = decide(make_request(), make_state(OWN, OTHER_METRIC, UNRELATED, **changes))
    expected = [steps.AskSamples({(fingerprint, "s") for fingerprint in compared})]
    assert asked == (expected if compared else [])


def test_patched_rows_are_dropped_once_the_patch_is_gone():
    request = make_request(replace(RESULT, uses_gradients=True))
    state = make_state(OWN, OTHER_METRIC, UNRELATED, patched_orders=frozenset("op"))
    assert decide(request, state) == [steps.AskPatches()]
    (refusal,) = decide(request, state, patches=["ReLU"])
    assert isinstance(refusal, steps.Refuse) and "A patch of ReLU" in refusal.reason
    dropped = [steps.DropOrders(frozenset("o")), steps.RecordPatched(frozenset("p"))]
    assert decide(request, state, patches=[]) == dropped


def test_an_edit_shelves_the_old_rows_before_a_known_version_is_restored():
    old = replace(VERSION, fingerprint="g", order_code={"ours": "1"})
    request = make_request(replace(RESULT, version=VERSION), code={"ours": CodeVersion("2", {})})
    state = make_state(OTHER_METRIC, versions={"g": old}, restorable={"f": VERSION})
    assert decide(request, state) == [steps.Shelve(old)]
    assert decide(request, replace(state, groups={}, versions={})) == [steps.Restore(VERSION)]


def test_rows_without_a_trial_are_kept_only_if_the_code_reproduces_them():
    tried = replace(VERSION, order_results={"key": "revision"})
    request = make_request(
        replace(RESULT, version=tried),
        code={"ours": CodeVersion("2", {})},
        trials={"key": CodeTrial("revision", "methods.ours", is_network=False)},
    )
    state = make_state(OWN, versions={"f": VERSION})
    assert decide(request, state) == [steps.AskTrials("ours", "ours", "f", True)]
    assert decide(request, state, is_reproduced={"f": True}) == [steps.RecordVersion(tried)]
    assert decide(request, state, is_reproduced={"f": False}) == [steps.Shelve(VERSION, False)]


def test_rows_of_an_earlier_release_are_superseded_only_after_a_finished_run():
    source = StoredSettings(dataset={"name": "toy"}, fingerprints={"ours": "g"})
    state = make_state(OWN, OTHER_METRIC, sources=[source])
    assert decide(make_request(), state, "after_run") == [steps.AskFingerprints(source, True)]
    for moment, today, expected in [
        ("after_run", "f", [steps.Supersede({"g": "f"})]),
        ("after_run", "g", []),
        ("after_stop", "f", []),
    ]:
        assert (
            decide(make_request(), state, moment, fingerprints={source.key: {"ours": today}})
            == expected
        )


@pytest.mark.parametrize("is_covered", [False, True])
def test_estimates_are_dropped_only_if_every_image_has_its_whole_curve(is_covered):
    state = make_state(OWN, OTHER_METRIC, sources=[StoredSettings(whole_fingerprints={"g": "f"})])
    assert decide(make_request(), state, "after_command") == [steps.AskCoverage("g", "f")]
    dropped = decide(make_request(), state, "after_command", is_covered={"g": is_covered})
    assert dropped == [steps.Drop({"g"})] * is_covered
