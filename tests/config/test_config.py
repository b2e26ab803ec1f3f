"""Command lines: what is refused and how it is said, help, what a run directory keeps of them."""

import dataclasses
import json
import re
import shlex
import subprocess
import sys
from unittest.mock import Mock

import pytest
import yaml
from omegaconf import MISSING

import pipeline
from jobs import (
    aggregate,
    answers,
    audit,
    check,
    compact,
    compare,
    decide,
    demo,
    evaluate,
    evidential,
    export,
    fig5,
    figures,
    pack,
    plan,
    prototypes,
    reevaluate,
    repair,
    run,
    select,
    setsum,
    show,
    submit,
    sync,
    undesirable,
    verify,
)
from jobs.__main__ import main as pixel_quorum
from pipeline.api.presets import build_model_component
from pipeline.config import CONF_DIR, Command, composition, help_text, history, record_command
from pipeline.config.command import _exit_with_message
from pipeline.config.error_messages import read_experiment_jobs
from pipeline.config.schema import ClusterConfig
from pipeline.errors import UsageError
from pipeline.run.settings import ClusterSettings
from pipeline.studies import build_work
from tests.support import preset_fingerprints
from tests.support.processes import ROOT

JOBS = [
    m.main
    for m in (
        *(aggregate, answers, check, compact, compare, decide, demo, evaluate, evidential),
        *(export, fig5, figures, pack, plan, prototypes, reevaluate, run, select, setsum, show),
        *(audit, repair, submit, sync, undesirable, verify),
    )
]
EXPERIMENTS = sorted((CONF_DIR / "experiment").glob("*.yaml"))
GIVEN = {"dataset.name": "x", "dataset.shards": "x.tar", "out": "run"}


def settings(*overrides: str, command: Command = evaluate.main) -> dict:
    """Settings of overrides beside those that have to be given."""
    mine = {o.partition("=")[0] for o in overrides}
    rest = [f"{key}={value}" for key, value in GIVEN.items() if key not in mine]
    return command.settings([*rest, *overrides])


@pytest.mark.parametrize(
    ("override", "said"),
    [
        (
            "methods=[moxi]",
            "methods/moxi does not exist. Use one of moxi_backward, moxi_backward_vit, moxi_beam",
        ),
        ("methods=true", "methods/true does not exist"),
        ("methods=[gradcam,1]", "methods/1 does not exist"),
        ("model=resent", "Choose model from clip, dual_encoder"),
        ("cluster=5", "cluster/5 does not exist. Choose cluster from local, ray"),
        ("modle=timm", "modle: There is no such setting. Use one of model"),
        ("players.grd=9", "players.grd: There is no such setting. Use one of grid"),
        ("engine.precison=fp32", "engine.precison: There is no such setting. Use one of precision"),
        ("masking.sigma=3", "masking.sigma: There is no such setting."),
        (
            "methods.moxi_fast.qality.x.y=1",
            "methods.moxi_fast.qality: There is no such setting. Use",
        ),
        ("methods.moxi_both_ends.search.x=1", "methods.moxi_both_ends is not among methods=[moxi_"),
        ("cluster.actors=many", "cluster.actors='many': The value must be a whole number"),
        ("cluster.tries=null", "cluster.tries=null: This setting cannot be null"),
        ("lock.wait_s=soon", "lock.wait_s='soon': The value must be a number"),
        ("+foo=1", "+foo: There is no such setting."),
        ("+engine.foo=1", "+engine.foo: There is no such setting. Use one of"),
        ("+lock.wait=1", "+lock.wait: There is no such setting. Use one of wait_s"),
        ("out=", "out is empty. Give the run directory as out=<directory>"),
        ("model=timm", "model.name is not set: give it as model.name=<value>"),
        ("out=${nowhere}", "nowhere"),
        ("quickstart", "'quickstart': Write settings as key=value"),
        ("experiment=undesirable_demo", "is not for evaluate. Run `pixel-quorum undesirable exp"),
        ("experiment=quikstart", "experiment/quikstart does not exist. Use quickstart"),
        ("plugins=[nowhere]", "plugins: nowhere is not installed"),
    ],
)
def test_bad_requests_are_told_in_one_line(override, said):
    with pytest.raises(UsageError) as caught:
        settings(override)
    assert said in str(caught.value) and "\n" not in str(caught.value)
    assert "undesirable_tables" not in str(caught.value)


def test_a_misspelt_setting_is_told_before_the_one_that_is_missing():
    with pytest.raises(
        UsageError, match=r"dataset\.shardz: There is no such setting. Use one of shards"
    ):
        evaluate.main.settings(
            ["out=x", "dataset=webdataset", "dataset.name=x", "+dataset.shardz=x"]
        )


@pytest.mark.parametrize(
    ("overrides", "said"),
    [
        (["model.name=resnet81"], ["resnet81", "Similar names: resnet18"]),
        (["players.grid=999"], ["players.grid=999", "too small"]),
        (["+players.gird=9"], ["players.gird", "Use one of grid"]),
        (["players.grid=many"], ["players.grid='many': The value must be a whole number"]),
        (["target=label2"], ["target='label2'", "'prediction' or 'label'"]),
        (["dataset.shards=/nowhere/x.tar"], ["/nowhere/x.tar does not exist"]),
        (["dataset.limit=abc"], ["dataset.limit='abc': The value must be a whole number"]),
        (
            ["methods=[moxi_insertion]", "methods.moxi_insertion.stop=in"],
            ["methods.moxi_insertion.stop='in': The value must be one of full"],
        ),
        (
            ["methods=[moxi_insertion]", "methods.moxi_insertion.score.read=in"],
            ["methods.moxi_insertion.score.read='in': The value must be"],
        ),
        (
            ["methods=[moxi_both_ends]", "methods.moxi_both_ends.search.again.risk=-1"],
            ["methods.moxi_both_ends.search.again.risk=-1: The value must be at least 0"],
        ),
        (["+methods.foo=1"], ["methods.foo"]),
        (["model.weights=/nowhere.pt"], ["/nowhere.pt", "no such file"]),
    ],
)
def test_bad_components_are_told_before_anything_is_computed(overrides, said):
    small = ("players=patch2", "model=timm", "model.weights=random", "model.name=test_resnet")
    with pytest.raises(UsageError) as caught:  # noqa: PT012
        work = build_work("curves", settings(*small, *overrides))
        work.check_settings()
        list(work.data.index())
    assert "\n" not in str(caught.value)
    for words in said:
        assert words in str(caught.value)


def test_braces_that_the_shell_expanded_are_noticed():
    shards = [f"dataset.shards=x-{i}.tar" for i in range(3)]
    with pytest.raises(UsageError, match=r"as x-0.tar and as x-1.tar\. .* quote them: 'dataset"):
        evaluate.main.settings(["dataset.name=x", *shards])


def test_what_timm_takes_can_be_added():
    found = settings("+model.kwargs.num_classes=200", "+model.preprocessing.crop_pct=1.0")
    assert found["model"]["kwargs"] == {"num_classes": 200}
    assert found["model"]["preprocessing"] == {"crop_pct": 1.0}
    assert found["lock"] == {"wait_s": 600.0} and found["plugins"] == []


@pytest.mark.thorough
@pytest.mark.parametrize("path", EXPERIMENTS, ids=lambda p: p.stem)
def test_experiments_compose_for_the_jobs_that_they_name(path):
    commands = {command.name: command for command in JOBS}
    assert read_experiment_jobs(path)
    found = [
        commands[name].settings([f"experiment={path.stem}"]) for name in read_experiment_jobs(path)
    ]
    kept = json.loads(preset_fingerprints.KEPT.read_text())[f"experiment/{path.stem}"]
    assert preset_fingerprints.experiment(found[0]) == kept


def test_a_plan_is_of_what_an_experiment_evaluates():
    given = ["experiment=moxi_fig4", "engine.precision=bf16"]
    asked = evaluate.main.settings(given)
    assert asked["target"] == "label"
    assert plan.main.settings(given) == asked | {"timed_images": 4}


@pytest.mark.parametrize("command", JOBS, ids=lambda c: c.name)
def test_help_says_what_every_setting_means(command):
    said = help_text.format_help(command.name, "What it does.", [])
    assert said.startswith("What it does.") and "hydra:" not in said and "_target_" not in said
    for field in dataclasses.fields(command.schema):
        assert field.name in said
    offered = said.split("Change settings")[0].partition("  experiment  ")[2]
    for path in EXPERIMENTS:
        assert (path.stem in offered) == (command.name in read_experiment_jobs(path))


def test_help_holds_the_comments_and_follows_the_choices():
    said = help_text.format_help("evaluate", "", ["model=timm"])
    for words in (
        "# The class to explain: prediction | label | a class index or name",
        "# Where the label is stored: cls, or json.<field>.",
        "# An image is given up after it has crashed this many workers.",
        "# model=timm\n# Any timm model",
        "# methods=[moxi_fast,gradcam,random_0]",
        "masking@curve_masking  black",
    ):
        assert words in said


def test_a_run_directory_keeps_settings_and_commands(tmp_path, monkeypatch):
    overrides = ["dataset.name=x", "dataset.shards=a b.tar", f"out={tmp_path}", "players=patch7"]
    found = evaluate.main.settings(overrides)
    monkeypatch.setattr(history, "CURRENT_COMMAND", ["pixel-quorum", "evaluate", *overrides])
    record_command([found])
    record_command([found])
    record_command([found], is_repeat=True)
    assert yaml.safe_load((tmp_path / "config.yaml").read_text()) == found
    lines = (tmp_path / "command.txt").read_text().splitlines()
    assert [shlex.split(line)[1:] for line in lines] == 2 * [
        ["pixel-quorum", "evaluate", *overrides]
    ]


@pytest.mark.thorough
def test_a_run_goes_on_with_the_defaults_with_which_it_was_begun(tmp_path, monkeypatch):
    def asked(command: Command, *more: str) -> tuple[int, list[str]]:
        found = settings(f"out={tmp_path}", *more, command=command)
        return found["players"]["grid"], list(found["methods"])

    now = 7, ["moxi_fast", "gradcam", "random_0"]
    then = 14, ["moxi_insertion", "moxi_deletion", "moxi_minus", "gradcam", "random_0"]
    assert asked(evaluate.main) == now
    told = tmp_path / "command.txt"
    lines = ["2026-01-01T00:00:00+00:00 jobs.evaluate a=b", "2026-01-02 pixel-quorum evaluate a=b"]
    told.write_text("\n".join(lines))
    assert asked(evaluate.main) == asked(plan.main) == then
    assert asked(evaluate.main, "players=patch7") == (7, then[1])
    assert asked(evaluate.main, "experiment=two_phase_demo") == (4, ["moxi_screened"])
    for command in (evaluate.main, undesirable.main):
        given = ["dataset=demo", f"out={tmp_path}"]
        assert command.settings(given)["model"]["name"] == "tf_efficientnet_lite0"
        assert command.settings([*given, "model=resnet18"])["model"]["name"].startswith("resnet18")
    told.write_text("\n".join(reversed(lines)))
    assert asked(evaluate.main) == now
    monkeypatch.setattr(
        composition, "read_command_history", Mock(side_effect=PermissionError("no credentials"))
    )
    assert settings("out=s3://bucket/run")["players"]["grid"] == 7  # which a run tells itself


@pytest.mark.parametrize(
    ("name", "choice", "known"),
    [
        ("resnet50", "timm.TimmModel", "resnet50"),
        ("timm/resnet18.a1_in1k", "timm.TimmModel", "resnet18.a1_in1k"),
        ("hf-hub:someone/net", "timm.TimmModel", "hf-hub:someone/net"),
        ("alexnet", "torchvision.TorchvisionModel", "alexnet"),
        ("google/vit-base-patch16-224", "transformers.TransformersModel", None),
        ("/weights/resnet50-0676ba61.pth", "timm.TimmModel", "resnet50"),
    ],
)
def test_a_model_is_called_as_people_call_it(name, choice, known):
    found = settings(f"model={name}")["model"]
    assert found["_target_"] == f"pipeline.models.{choice}" and found["name"] == (known or name)
    assert type(build_model_component(name)).__name__ == choice.partition(".")[2]
    assert settings(f"model={name}", "model.name=other")["model"]["name"] == "other"


def test_weights_that_do_not_tell_their_network_are_asked_for_it():
    with pytest.raises(UsageError, match=r"as in model=resnet50 model.weights=mine.pth\. For a"):
        settings("model=mine.pth")


def test_a_file_of_ones_own_is_chosen_before_a_network_of_its_name(tmp_path):
    (tmp_path / "model").mkdir()
    own = "_target_: pipeline.models.timm.TimmModel\nname: mine"
    (tmp_path / "model" / "resnet50.yaml").write_text(own)
    found = settings(f"hydra.searchpath=[file://{tmp_path}]", "model=resnet50")
    assert found["model"]["name"] == "mine"


@pytest.mark.thorough
def test_photographs_may_stand_alone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "pets").mkdir()
    (tmp_path / "packed").mkdir()
    (tmp_path / "packed" / "cars-000000.tar").write_bytes(b"")

    def data(*words: str) -> dict:
        return run.main.settings(words)["dataset"]

    assert data("pets", "model=resnet50")["path"] == "./pets" and data("pets")["name"] == "pets"
    assert data("model=resnet50", "p/*.jpg", "dataset.name=x")["path"] == "p/*.jpg"
    assert data("a b/1.jpg", "a b/2,3.jpg")["path"] == ["a b/1.jpg", "a b/2,3.jpg"]
    assert data("packed/")["shards"] == "packed/" and data("packed/")["name"] == "packed"
    assert data("packed/cars-000000.tar")["name"] == "cars"
    assert data("pets", "hydra/job_logging=none")["path"] == "./pets"
    assert evaluate.main.settings(["dataset=pets/"])["dataset"]["path"] == "pets/"
    with pytest.raises(
        UsageError, match="'resnet50': Write settings as key=value, such as model=resnet50"
    ):
        data("pets", "resnet50")


def test_the_console_script_lists_jobs_and_refuses_others(monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["pixel-quorum"])
    pixel_quorum()
    listed = capsys.readouterr().out
    assert len(listed.splitlines()) <= 20
    assert all(command.name in re.findall(r"\w+", listed) for command in JOBS)
    monkeypatch.setattr(sys, "argv", ["pixel-quorum", "--help-all"])
    pixel_quorum()
    listed = capsys.readouterr().out
    assert all(re.search(rf"^{command.name} ", listed, re.M) for command in JOBS)
    monkeypatch.setattr(sys, "argv", ["pixel-quorum", "--version"])
    pixel_quorum()
    assert capsys.readouterr().out == f"pixel-quorum {pipeline.__version__}\n"
    monkeypatch.setattr(sys, "argv", ["pixel-quorum", "evalute"])
    with pytest.raises(SystemExit, match="2"):
        pixel_quorum()
    assert (
        capsys.readouterr().err
        == "error: 'evalute' is not a job. Use one of evaluate, reevaluate, audit.\n"
    )


@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("pixel-quorum ev", {"evaluate", "run"}),
        ("pixel-quorum run photos/ players=patch7 players.", {"players.grid="}),
        ("pixel-quorum evaluate dataset=demo masking=", {"masking=zero", "masking=blur"}),
        ("pixel-quorum evalute ", set()),
    ],
)
def test_the_tabulator_completes_jobs_and_settings(typed, offered, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["pixel-quorum", "-sc", "query=bash"])
    monkeypatch.setenv("COMP_LINE", typed)
    pixel_quorum()
    said = set(capsys.readouterr().out.split())
    assert offered <= said and bool(offered) == bool(said)


@pytest.mark.thorough
def test_the_wheel_holds_all_settings_and_templates(tmp_path):
    packages = ("pixel_quorum", "pipeline", "jobs", "conf")
    for name in (*packages, "pyproject.toml", "README.md", "LICENSE"):
        (tmp_path / name).symlink_to(ROOT / name)
    code = "import setuptools; setuptools.setup()"
    subprocess.run([sys.executable, "-c", code, "-q", "build", "-b", "b"], cwd=tmp_path, check=True)
    wanted = [*(ROOT / "conf").rglob("*.yaml"), *(ROOT / "pipeline").rglob("*.html")]
    wanted += ROOT.glob("pixel_quorum/*.py")
    wanted += (ROOT / "pipeline").rglob("*.j2")
    wanted += [*ROOT.glob("pipeline/report/app/*"), *ROOT.glob("pipeline/report/assets/*")]
    assert len(wanted) > 60
    for path in wanted:
        assert (tmp_path / "b" / "lib" / path.relative_to(ROOT)).exists()


def test_help_shows_a_choice_that_changes_another_as_one():
    said = help_text.format_help("evaluate", "", ["cluster=ray", "methods=[smdl_lima]"])
    assert "\n# cluster=ray\n" in said and "address: auto\n" in said
    assert said.count("  tries: 3") == 1 and "Start an embedded Ray" not in said
    assert "methods.smdl_lima.score:\n  terms:" in said


@pytest.mark.parametrize("command", JOBS, ids=lambda c: c.name)
def test_a_default_is_the_same_in_the_schema_and_in_the_file(command):
    """The file's counts; a program may make the schema's class."""
    own = yaml.safe_load((CONF_DIR / f"{command.name}.yaml").read_text())
    for field in dataclasses.fields(command.schema):
        value = own.get(field.name)
        if field.name not in vars(command.schema)["__annotations__"]:
            continue  # another job's, which may have another default here
        if field.default not in (dataclasses.MISSING, MISSING, None) and value:
            assert field.default == value, field.name


def test_settings_of_the_cluster_are_typed_as_they_are_checked():
    checked = {field.name: field.type for field in dataclasses.fields(ClusterConfig)}
    assert ClusterSettings.__annotations__ == checked


def test_triton_ends_without_a_list_of_its_leaks():
    """Found out in a process of its own: Triton prints it where nothing was collected."""
    pytest.importorskip("triton._C.libtriton")
    command = [sys.executable, "-c", "import triton, jobs.sync; jobs.sync.main()", "--help"]
    ended = subprocess.run(command, capture_output=True, text=True, cwd=ROOT)
    assert (ended.returncode, ended.stderr) == (0, "")


def test_what_a_store_refuses_is_one_line(capsys):
    from botocore.exceptions import NoCredentialsError

    with pytest.raises(SystemExit) as ended:
        _exit_with_message(NoCredentialsError())
    assert ended.value.code == 1
    assert capsys.readouterr().err.startswith("error: Unable to locate credentials. Fix this")
    with pytest.raises(ZeroDivisionError):
        _exit_with_message(ZeroDivisionError())
