"""A check never takes a correction of the release d8debf47's rows for a change of the model.

That release has written the archive. It has run each of `COMMANDS` with its name as `out`, then
`FINDINGS`, and has promoted each directory under the same name. `accepted` is its promoted check of
`similar.pth` against `audit`. All files of weights but that one are equal. The reports, the tables,
the summaries and the locks were left out.
"""

import json
from pathlib import Path

import pytest

from pixel_quorum.audits.findings.search import steps
from pixel_quorum.audits.repair.retests import open_retests
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import UsageError
from pixel_quorum.reevaluation import report
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.releases import read_row_files, unpack_release_with_old_intervals

pytestmark = pytest.mark.usefixtures("one_thread")
PLUGINS = "plugins=[tests]"
COMMON = ("pets", "model=module", "players.grid=2", PLUGINS)
LOGITS, SOFTMAX = (f"model.name={pets.__name__}.{x}" for x in ("network", "network_with_softmax"))
OWN_SIZE = "model.preprocessing={input_size:[3,32,32],mean:[0.5,0.5,0.5],std:[0.5,0.5,0.5]}"
WEIGHTS, RELEASE_FILE = "model.weights=pets.pth", "model.weights=resnet50-11ad3fa6.pth"
FEW = ("run", *COMMON, "dataset.per_class=2", "dataset.seed=null")
UNCROPPED = (*FEW, WEIGHTS, OWN_SIZE.replace("}", ",crop_pct:1.0}"))
SEARCH = ("concepts=0", "image_text_model=null")
COMMANDS = {
    "gradients": (*UNCROPPED, SOFTMAX, "methods=[saliency,moxi_fast]"),
    "logit_curves": (*UNCROPPED, SOFTMAX, "methods=[moxi_fast]", "metrics.regions.read=logit"),
    "search": (*UNCROPPED, SOFTMAX, "methods=[moxi_fast]"),
    "no_softmax": (*UNCROPPED, LOGITS, "methods=[saliency]"),
    "release_file": (*FEW, LOGITS, RELEASE_FILE, "methods=[saliency]"),
    "crop": ("run", *COMMON, LOGITS, WEIGHTS, OWN_SIZE, "methods=[saliency]"),
    "audit": ("audit", *COMMON, SOFTMAX, WEIGHTS, OWN_SIZE, *(f"findings.{x}" for x in SEARCH)),
}
FINDINGS = ("findings", "out=crop", *SEARCH, PLUGINS)


@pytest.fixture(autouse=True)
def stored_baselines(without_report, monkeypatch):
    monkeypatch.setattr(steps, "build_groups", lambda *_: [])
    monkeypatch.setattr(report, "plot_trend", lambda _: "")
    with unpack_release_with_old_intervals("d8debf47_baselines"):
        yield


def check(baseline, *settings):
    """Return the verdict's quantities."""
    arguments = (f"baseline={baseline}", "out=night", "gallery=0", PLUGINS, *settings)
    assert run_job_inline("reevaluate", *arguments, "strict=false") == 0  # The images are few.
    return json.loads(Path("night/verdict.json").read_text())["quantities"]


def repeat(name, *settings):
    assert run_job_inline(*COMMANDS[name], f"out={name}", *settings) == 0


def promote(name, out, *settings):
    arguments = ("promote=true", f"baseline={name}", f"out={out}", PLUGINS, *settings)
    assert run_job_inline("reevaluate", *arguments) == 0


def assert_nothing_has_changed(quantities):
    means = [quantity["mean"] for quantity in quantities if quantity["mean"] is not None]
    assert means and means == pytest.approx([0] * len(means), abs=1e-4)


def read_crops(run):
    return {metadata["preprocessing"]["crop_pct"] for metadata in run.read_all_metadata()}


@pytest.mark.parametrize(
    ("baseline", "method", "settings"),
    [
        ("gradients", "saliency", [WEIGHTS]),
        ("gradients", "saliency", ["model.weights=similar.pth"]),
        ("gradients", "saliency", [WEIGHTS, LOGITS]),
        ("logit_curves", "moxi_fast", [WEIGHTS]),
    ],
)
def test_rows_that_were_read_behind_a_softmax_are_refused_at_once(baseline, method, settings):
    message = f"softmax.* rows of {method} from .*promote=true baseline={baseline} out="
    with pytest.raises(UsageError, match=message):
        check(baseline, *settings)
    assert not read_row_files("night")


def test_the_checkpoint_shows_the_softmax_if_the_baselines_file_is_gone():
    Path("pets.pth").unlink()
    with pytest.raises(UsageError, match="ends in a softmax"):
        check("gradients", "model.weights=similar.pth")


def test_the_advice_renews_a_baseline_behind_a_softmax():
    repeat("gradients")
    promote("gradients", "gradients")
    assert_nothing_has_changed(check("gradients", WEIGHTS))


@pytest.mark.parametrize(
    ("baseline", "settings"), [("search", []), ("no_softmax", []), ("no_softmax", [SOFTMAX])]
)
def test_rows_that_no_softmax_has_changed_are_compared(baseline, settings):
    assert_nothing_has_changed(check(baseline, WEIGHTS, *settings))


@pytest.mark.sampled(every=3)
@pytest.mark.thorough
@pytest.mark.parametrize(
    ("baseline", "weights"), [("release_file", RELEASE_FILE), ("crop", WEIGHTS), ("audit", WEIGHTS)]
)
def test_a_checkpoint_gets_the_uncorrected_input_of_its_baseline(baseline, weights):
    quantities = check(baseline, weights)
    assert_nothing_has_changed(quantities)
    assert any(x["kind"] == "shortcut" for x in quantities) == (baseline != "release_file")
    notes = json.loads(Path("night/verdict.json").read_text())["notes"]
    assert "crop_pct=0.875 instead of" in notes[0]
    check(baseline, "model.weights=similar.pth")
    assert read_crops(RunDir("night", CURVES)) | read_crops(open_retests("night")) == {0.875}


@pytest.mark.slow
def test_findings_and_rows_must_be_renewed_together():
    repeat("crop")
    promote("renewed", "crop")
    with pytest.raises(UsageError, match=r"crop_pct is 0\.875 for the findings, but 1\.0 for the"):
        check("renewed", WEIGHTS)
    assert not read_row_files("night")
    assert_nothing_has_changed(check("renewed", WEIGHTS, "tolerance.shortcuts=null"))

    assert run_job_inline(*FINDINGS) == 0
    with pytest.raises(UsageError, match=r"crop_pct is 1\.0 for the findings.*baseline=crop out="):
        check("crop", WEIGHTS)
    assert_nothing_has_changed(check("renewed", WEIGHTS))
    assert read_crops(open_retests("night")) == {1.0}


@pytest.mark.slow
def test_an_accepted_checkpoint_is_refused_once_its_inherited_findings_are_renewed():
    assert_nothing_has_changed(check("accepted", "model.weights=similar.pth"))
    repeat("audit")
    with pytest.raises(UsageError, match=r"crop_pct is 1\.0 for the findings, but 0\.875 for the"):
        check("accepted", WEIGHTS)
    promote("accepted", "audit")
    assert_nothing_has_changed(check("accepted", WEIGHTS))


@pytest.mark.thorough
def test_a_preprocessing_that_the_user_has_changed_is_not_refused():
    repeat("crop", "+model.preprocessing={crop_pct:0.9,interpolation:bilinear}")
    metadata = RunDir("crop", CURVES).read_all_metadata()
    (chosen,) = {x["fingerprints"]["saliency"] for x in metadata if "model_facts" in x}
    promote("chosen", "crop", f"+where.fingerprint='{chosen}'")
    check("chosen", WEIGHTS)
    assert read_crops(open_retests("night")) == {0.9}
