"""The commands of a report give its numbers again, and its protocol says what methods used."""

import html
import re
import shlex
import shutil
from dataclasses import asdict
from functools import partial
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from pixel_quorum.analysis.report.provenance import list_commands
from pixel_quorum.api import compare_methods
from pixel_quorum.jobs import aggregate
from pixel_quorum.runtime.config.job_schemas import AggregateConfig
from pixel_quorum.runtime.report_choice import format_arguments
from tests.support import paper
from tests.support.commands import run_job_inline

QUIET = "tracking=disabled"


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    paper.create_project(4)


def read_numbers(out: str) -> list:
    """Return the tables of a directory, and its summary without the measured times."""
    summary = pq.read_table(f"{out}/summary.parquet").select(["n", "value", "value_low"])
    tables = sorted(Path(out, "tables").glob("[rd]*.tex"))
    assert tables
    return [repr(summary.to_pylist()), *(path.read_text() for path in tables)]


def assert_reproduced(out: str, *others: str) -> None:
    """Delete the run directories, and compare the results of the report's commands.

    Only the files are kept that the report asks for.
    """
    numbers, page = read_numbers(out), Path(out, "report/index.html").read_text()
    match = re.search(r'aria-label="commands">(.*?)</pre>', page, re.DOTALL)
    assert match
    for folder in (out, *others):
        shutil.move(folder, f"{folder}-of-the-author")
    if f"<code>{out}/code</code>" in page:
        arguments = (f"out={out}-of-the-author", "what=code", f"to={out}/code")
        assert run_job_inline("export", *arguments) == 0
    for command in html.unescape(match[1]).splitlines():
        assert run_job_inline(*shlex.split(command)[1:], *[QUIET] * (QUIET not in command)) == 0
    assert read_numbers(out) == numbers


def test_every_setting_of_aggregate_survives_its_command_line():
    changed = {
        **{"subset": "site:St. Mary's, ward (2)", "label_check": "skip", "quantity": "auc_top1"},
        **{"against": "gradcam, grid4", "margin": 1e-05, "cluster": "key:_", "by": "null"},
        **{"grid": 11, "resamples": 7, "confidence": 0.9, "seed": 3, "gallery": 0, "rows": "all"},
        "plugins": ["tests", "torch"],
    }
    defaults = asdict(AggregateConfig())
    change_no_number = {"out", "shards", "tracking", "display_names", "join", "lock", "table"}
    assert defaults.keys() - changed.keys() == change_no_number
    names = {"moxi": 'Ours, "${best}" (2)'}
    arguments = format_arguments(AggregateConfig(**changed), names)
    (command,) = list_commands("", "run", arguments, is_last_only=False)
    settings = aggregate.main.settings(shlex.split(command)[2:])
    assert {name: settings[name] for name in changed} == changed
    assert settings["display_names"] == names


def test_commands_keep_their_order_and_follow_a_moved_directory():
    log = ["run a=1 out=old", "run a=2 out=old", "run a=1 out=old", "run a=1 out=new"]
    text = "".join(f"today pixel-quorum {line}\n" for line in log)
    assert list_commands(text, "new", [], is_last_only=False) == [
        *(f"pixel-quorum run a={number} out=new" for number in (1, 2, 1)),
        "pixel-quorum aggregate out=new",
    ]


@pytest.mark.slow
def test_a_sweep_from_a_folder_of_presets_is_reproduced_with_its_statistics(project):
    Path("conf/experiment").mkdir(parents=True)
    Path("conf/experiment/mine.yaml").write_text("# @package _global_\ntarget: 1\n")
    methods = "methods=[saliency,gradcam]"
    paper.run("-m", "--config-dir=conf", "experiment=mine", "players.grid=2,3", methods)
    report = partial(run_job_inline, "aggregate", "out=run", "plugins=[tests,torch]", QUIET)
    report("confidence=0.8", "seed=4", "resamples=30", "against=gradcam", "gallery=0")
    report("display_names.saliency=Our method")
    assert_reproduced("run")


@pytest.mark.slow
def test_the_last_rows_of_a_join_are_reproduced_from_its_sources(project):
    for number, method in enumerate(("saliency", "gradcam")):
        arguments = (*paper.SETTINGS, "model.weights=first.pth", f"methods=[{method}]")
        run_job_inline("run", *arguments, f"out=part{number}", "report=false")
    join = ("join=[part0,part1]", "plugins=[tests,torch]", "rows=last", "confidence=0.8")
    run_job_inline("aggregate", "out=all", *join, "gallery=0", QUIET)
    assert_reproduced("all", "part0", "part1")


@pytest.mark.slow
def test_a_call_from_python_is_reproduced_and_its_protocol_names_the_arguments(project):
    def ours(model, images, targets, alpha=1.0, beta=2, folder="private"):
        return images.std(1) ** alpha + beta

    settings = [x for x in paper.SETTINGS[1:] if not x.startswith("model=")]
    settings += ["model.weights=first.pth", "methods.ours.beta=3", QUIET]
    methods = {"ours": partial(ours, alpha=0.25), "moxi_robust": "moxi_robust"}
    result = compare_methods(
        "module",
        "photos",
        methods=methods,
        metrics="regions",
        out="run",
        workers=0,
        settings=settings,
    )
    paragraph = result.protocol.partition("\n")[0]
    assert "We ran ours, with alpha set to 0.25 and beta set to 3." in paragraph
    fills = "set to 0 after the normalisation, and in other passes replaced with blur (sigma 20"
    assert f"For MoXI (robust), the hidden parts were {fills}" in paragraph
    facts = {fact["fact"]: fact["value"] for fact in result.facts.to_pylist()}
    assert facts["method_maskings"] == '{"moxi_robust": ["blur(sigma=20, kernel=81)"]}'
    assert_reproduced("run")
