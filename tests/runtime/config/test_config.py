"""Command lines: error messages, help, and the record of commands in a run directory."""

import dataclasses
import json
import re
import shlex
import subprocess
import sys

import pytest
import yaml
from omegaconf import MISSING

import pixel_quorum
from pixel_quorum.api.presets import build_model_component
from pixel_quorum.errors import UsageError
from pixel_quorum.jobs import (
    aggregate,
    answers,
    audit,
    check,
    compact,
    compare,
    demo,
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
from pixel_quorum.jobs.__main__ import main as run_program
from pixel_quorum.runtime.config import (
    CONF_DIR,
    Command,
    help_text,
    history,
    record_command,
)
from pixel_quorum.runtime.config.command import _exit_with_message
from pixel_quorum.runtime.config.error_messages import read_experiment_jobs
from pixel_quorum.runtime.config.schema import ClusterConfig
from pixel_quorum.runtime.run.settings import ClusterSettings
from pixel_quorum.studies.base import build_work
from pixel_quorum.studies.base.registry import build_checks
from tests.support import preset_fingerprints
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT

JOBS = [
    m.main
    for m in (
        *(aggregate, answers, check, compact, compare, demo, evidential),
        *(export, fig5, figures, pack, plan, prototypes, reevaluate, run, select, setsum, show),
        *(audit, repair, submit, sync, undesirable, verify),
    )
]
EXPERIMENTS = sorted((CONF_DIR / "experiment").glob("*.yaml"))
REQUIRED = {"dataset.name": "x", "dataset.shards": "x.tar", "out": "run"}


def compose_settings(*overrides: str, command: Command = run.main) -> dict:
    """Compose settings from the overrides, with placeholders for the required settings."""
    overridden_keys = {o.partition("=")[0] for o in overrides}
    rest = [f"{key}={value}" for key, value in REQUIRED.items() if key not in overridden_keys]
    return command.settings([*rest, *overrides])


@pytest.mark.parametrize(
    ("override", "message"),
    [
        (
            "methods=[moxi]",
            "methods/moxi does not exist. Use one of moxi_deletion, moxi_fast, moxi_insertion",
        ),
        ("methods=true", "methods/true does not exist"),
        ("methods=[gradcam,1]", "methods/1 does not exist"),
        ("model=resent", "Choose model from clip, dual_encoder"),
        ("cluster=5", "cluster/5 does not exist. Choose cluster from local, ray"),
        ("submit.schedule=daily", "Only submit=cronjob, for Kubernetes, has a schedule"),
        ("modle=timm", "modle: There is no such setting. Use one of model"),
        ("players.grd=9", "players.grd: There is no such setting. Use one of grid"),
        ("engine.precison=fp32", "engine.precison: There is no such setting. Use one of precision"),
        ("masking.sigma=3", "masking.sigma: There is no such setting."),
        (
            "methods.moxi_fast.qality.x.y=1",
            "methods.moxi_fast.qality: There is no such setting. Use",
        ),
        ("methods.moxi_insertion.search.x=1", "methods.moxi_insertion is not among methods=[moxi_"),
        ("cluster.actors=many", "cluster.actors='many': The value must be a whole number"),
        ("cluster.tries=null", "cluster.tries=null: This setting cannot be null"),
        ("lock.wait_s=soon", "lock.wait_s='soon': The value must be a number"),
        (
            "label_check.x=1",
            "label_check.x: There is no such setting. label_check takes a single value",
        ),
        ("+foo=1", "+foo: There is no such setting."),
        ("+engine.foo=1", "+engine.foo: There is no such setting. Use one of"),
        ("+lock.wait=1", "+lock.wait: There is no such setting. Use one of wait_s"),
        ("out=", "out is empty. Give the run directory as out=<directory>"),
        ("model=timm", "model.name is not set: give it as model.name=<value>"),
        ("out=${nowhere}", "nowhere"),
        ("quickstart", "'quickstart': Write settings as key=value"),
        ("experiment=undesirable_demo", "is not for run. Run `pixel-quorum undesirable exp"),
        ("experiment=quikstart", "experiment/quikstart does not exist. Use quickstart"),
        ("plugins=[nowhere]", "plugins: nowhere is not installed"),
    ],
)
def test_invalid_override_gives_one_line_error(override, message):
    with pytest.raises(UsageError) as caught:
        compose_settings(override)
    assert message in str(caught.value) and "\n" not in str(caught.value)
    assert "undesirable_tables" not in str(caught.value)


@pytest.mark.parametrize(
    ("command", "override", "advice"),
    [
        (run, "subset=wrong", "subset belongs to the commands aggregate and figures."),
        (run, "against=gradcam", "against belongs to the commands aggregate and compare."),
        (run, "grid=3", "Use players.grid. The setting grid belongs to the command aggregate."),
        (run, "cluster=label", "give cluster= to the command aggregate."),
        (audit, "by=confidence", "by belongs to the command aggregate."),
        (aggregate, "masks.folder=masks", "masks belongs to the commands findings, reevaluate and"),
        (aggregate, "sweep=optuna", "sweep belongs to the commands run and undesirable."),
    ],
)
def test_setting_of_another_command_is_refused_with_that_command(command, override, advice):
    with pytest.raises(UsageError) as caught:
        command.main.settings(["out=x", override])
    assert advice in str(caught.value)


def test_aggregate_says_that_it_has_no_workers():
    with pytest.raises(UsageError, match=r"cluster\.actors: This command starts no workers"):
        aggregate.main.settings(["out=x", "cluster.actors=0"])


def test_misspelt_setting_is_reported_before_missing_setting():
    with pytest.raises(
        UsageError, match=r"dataset\.shardz: There is no such setting. Use one of shards"
    ):
        run.main.settings(["out=x", "dataset=webdataset", "dataset.name=x", "+dataset.shardz=x"])


@pytest.mark.parametrize(
    ("overrides", "fragments"),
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
            ["methods=[smdl_eagle]", "methods.smdl_eagle.search.scope=-1"],
            ["methods.smdl_eagle.search.scope=-1: The value must be at least"],
        ),
        (["+methods.foo=1"], ["methods.foo"]),
        (["model.weights=/nowhere.pt"], ["/nowhere.pt", "no such file"]),
    ],
)
def test_invalid_component_is_rejected_before_computing(overrides, fragments):
    small = ("players=patch2", "model=timm", "model.weights=random", "model.name=test_resnet")
    with pytest.raises(UsageError) as caught:  # noqa: PT012
        work = build_work("curves", compose_settings(*small, *overrides))
        build_checks(work).check_settings()
        list(work.data.index())
    assert "\n" not in str(caught.value)
    for fragment in fragments:
        assert fragment in str(caught.value)


def test_braces_that_the_shell_expanded_are_noticed():
    shards = [f"dataset.shards=x-{i}.tar" for i in range(3)]
    with pytest.raises(UsageError, match=r"as x-0.tar and as x-1.tar\. .* quote them: 'dataset"):
        run.main.settings(["dataset.name=x", *shards])


def test_timm_kwargs_and_preprocessing_accept_new_keys():
    settings = compose_settings(
        "+model.kwargs.num_classes=200", "+model.preprocessing.crop_pct=1.0"
    )
    assert settings["model"]["kwargs"] == {"num_classes": 200}
    assert settings["model"]["preprocessing"] == {"crop_pct": 1.0}
    assert settings["lock"] == {"wait_s": 600.0} and settings["plugins"] == []


@pytest.mark.sampled(every=4)
@pytest.mark.thorough
@pytest.mark.parametrize("path", EXPERIMENTS, ids=lambda p: p.stem)
def test_experiments_compose_for_the_jobs_that_they_name(path):
    commands = {command.name: command for command in JOBS}
    assert read_experiment_jobs(path)
    settings = [
        commands[name].settings([f"experiment={path.stem}"]) for name in read_experiment_jobs(path)
    ]
    expected = json.loads(preset_fingerprints.FINGERPRINTS_PATH.read_text())[
        f"experiment/{path.stem}"
    ]
    assert preset_fingerprints.fingerprint_experiment(settings[0]) == expected


def test_plan_and_run_compose_same_experiment_settings():
    overrides = ["experiment=moxi_fig4", "engine.precision=bf16"]
    settings = run.main.settings(overrides)
    assert settings["target"] == "label"
    assert plan.main.settings(overrides) == settings | {"timed_images": None, "difference": None}


@pytest.mark.parametrize("command", JOBS, ids=lambda c: c.name)
def test_help_lists_every_setting_and_matching_experiments(command):
    output = help_text.format_help(command.name, "What it does.", [])
    assert (
        output.startswith("What it does.") and "hydra:" not in output and "_target_" not in output
    )
    for field in dataclasses.fields(command.schema):
        assert field.name in output
    offered = output.split("Change settings")[0].partition("  experiment  ")[2]
    for path in EXPERIMENTS:
        assert (path.stem in offered) == (command.name in read_experiment_jobs(path))


def test_help_shows_comments_of_chosen_presets():
    output = help_text.format_help("run", "", ["model=timm"], ["regions"])
    for words in (
        "# The class to explain: prediction | label | a class index or name",
        "# Where the label is stored: cls, or json.<field>.",
        "# An image is given up after it has crashed this many workers.",
        "# model=timm\n# Any timm model",
        "# methods=[moxi_robust,moxi_fast,gradcam,random_0]",
        "metrics                average_drop",
        "# metrics=regions\n",
    ):
        assert words in output


def test_a_run_directory_keeps_settings_and_commands(tmp_path, monkeypatch):
    overrides = ["dataset.name=x", "dataset.shards=a b.tar", f"out={tmp_path}", "players=patch7"]
    settings = run.main.settings(overrides)
    monkeypatch.setattr(history, "CURRENT_COMMAND", ["pixel-quorum", "run", *overrides])
    record_command([settings])
    record_command([settings])
    record_command([settings], is_repeat=True)
    assert yaml.safe_load((tmp_path / "config.yaml").read_text()) == settings
    lines = (tmp_path / "command.txt").read_text().splitlines()
    assert [shlex.split(line)[1:] for line in lines] == 2 * [["pixel-quorum", "run", *overrides]]


@pytest.mark.parametrize(
    ("name", "choice", "expected_name"),
    [
        ("resnet50", "timm.TimmModel", "resnet50"),
        ("timm/resnet18.a1_in1k", "timm.TimmModel", "resnet18.a1_in1k"),
        ("hf-hub:someone/net", "timm.TimmModel", "hf-hub:someone/net"),
        ("alexnet", "torchvision.TorchvisionModel", "alexnet"),
        ("google/vit-base-patch16-224", "transformers.TransformersModel", None),
        ("/weights/resnet50-0676ba61.pth", "timm.TimmModel", "resnet50"),
    ],
)
def test_model_shorthand_selects_loader_and_name(name, choice, expected_name):
    settings = compose_settings(f"model={name}")["model"]
    assert settings["_target_"] == f"pixel_quorum.models.{choice}" and settings["name"] == (
        expected_name or name
    )
    assert type(build_model_component(name)).__name__ == choice.partition(".")[2]
    assert compose_settings(f"model={name}", "model.name=other")["model"]["name"] == "other"


def test_checkpoint_of_unknown_architecture_asks_for_model_name():
    with pytest.raises(UsageError, match=r"as in model=resnet50 model.weights=mine.pth\. For a"):
        compose_settings("model=mine.pth")


def test_user_preset_takes_precedence_over_architecture_name(tmp_path):
    (tmp_path / "model").mkdir()
    preset = "_target_: pixel_quorum.models.timm.TimmModel\nname: mine"
    (tmp_path / "model" / "resnet50.yaml").write_text(preset)
    settings = compose_settings(f"hydra.searchpath=[file://{tmp_path}]", "model=resnet50")
    assert settings["model"]["name"] == "mine"


@pytest.mark.thorough
def test_positional_paths_select_the_dataset(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "pets").mkdir()
    (tmp_path / "packed").mkdir()
    (tmp_path / "packed" / "cars-000000.tar").write_bytes(b"")

    def compose_dataset(*words: str) -> dict:
        return run.main.settings(words)["dataset"]

    assert (
        compose_dataset("pets", "model=resnet50")["path"] == "./pets"
        and compose_dataset("pets")["name"] == "pets"
    )
    assert compose_dataset("model=resnet50", "p/*.jpg", "dataset.name=x")["path"] == "p/*.jpg"
    assert compose_dataset("a b/1.jpg", "a b/2,3.jpg")["path"] == ["a b/1.jpg", "a b/2,3.jpg"]
    assert (
        compose_dataset("packed/")["shards"] == "packed/"
        and compose_dataset("packed/")["name"] == "packed"
    )
    assert compose_dataset("packed/cars-000000.tar")["name"] == "cars"
    assert compose_dataset("pets", "hydra/job_logging=none")["path"] == "./pets"
    assert run.main.settings(["dataset=pets/"])["dataset"]["path"] == "pets/"
    with pytest.raises(
        UsageError, match="'resnet50': Write settings as key=value, such as model=resnet50"
    ):
        compose_dataset("pets", "resnet50")
    with pytest.raises(UsageError, match="No file or directory has this name"):
        compose_dataset("misspelt.csv")


def test_the_console_script_lists_jobs_and_refuses_others(monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["pixel-quorum"])
    run_program()
    listed = capsys.readouterr().out
    assert {"run", "audit", "check", "export"} <= set(re.findall(r"\w+", listed))
    monkeypatch.setattr(sys, "argv", ["pixel-quorum", "--help-all"])
    run_program()
    listed = capsys.readouterr().out
    assert all(re.search(rf"^{command.name} ", listed, re.M) for command in JOBS)
    monkeypatch.setattr(sys, "argv", ["pixel-quorum", "--version"])
    run_program()
    assert capsys.readouterr().out == f"pixel-quorum {pixel_quorum.__version__}\n"
    monkeypatch.setattr(sys, "argv", ["pixel-quorum", "evalute"])
    with pytest.raises(SystemExit, match="2"):
        run_program()
    assert capsys.readouterr().err == (
        "error: 'evalute' is not a job. Did you mean reevaluate or audit?\n"
    )


@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("pixel-quorum ev", {"evidential", "run"}),
        ("pixel-quorum run photos/ players=patch7 players.", {"players.grid="}),
        ("pixel-quorum run dataset=demo masking=", {"masking=zero", "masking=blur"}),
        ("pixel-quorum evalute ", set()),
    ],
)
def test_tab_completion_offers_jobs_and_settings(typed, offered, monkeypatch, capsys):
    monkeypatch.setattr(sys, "argv", ["pixel-quorum", "-sc", "query=bash"])
    monkeypatch.setenv("COMP_LINE", typed)
    run_program()
    completions = set(capsys.readouterr().out.split())
    assert offered <= completions and bool(offered) == bool(completions)


@pytest.mark.thorough
def test_the_wheel_holds_all_settings_and_templates(tmp_path):
    packages = ("pipeline", "jobs", "conf")
    for name in (*packages, "pyproject.toml", "README.md", "LICENSE"):
        (tmp_path / name).symlink_to(ROOT / name)
    code = "import setuptools; setuptools.setup()"
    subprocess.run([sys.executable, "-c", code, "-q", "build", "-b", "b"], cwd=tmp_path, check=True)
    expected_files = [*(ROOT / "conf").rglob("*.yaml"), *(ROOT / "pipeline").rglob("*.html")]
    expected_files += ROOT.glob("jobs/**/*.py")
    expected_files += (ROOT / "pipeline").rglob("*.j2")
    expected_files += [
        *ROOT.glob("pipeline/analysis/report/app/*"),
        *ROOT.glob("pipeline/analysis/report/assets/*"),
    ]
    assert len(expected_files) > 60
    (package,) = (tmp_path / "b" / "lib").iterdir()
    assert package.name == "pixel_quorum"
    for path in expected_files:
        assert (package / path.relative_to(ROOT).as_posix().removeprefix("pipeline/")).exists()


def test_help_merges_preset_with_its_base():
    output = help_text.format_help("run", "", ["cluster=ray", "methods=[smdl_lima]"])
    assert "\n# cluster=ray\n" in output and "address: auto\n" in output
    assert output.count("  tries: 3") == 1 and "Start an embedded Ray" not in output
    assert "methods.smdl_lima.score:\n  terms:" in output


@pytest.mark.parametrize("command", JOBS, ids=lambda c: c.name)
def test_schema_and_yaml_defaults_agree(command):
    """Commands use the YAML default, but a program may instantiate the schema directly."""
    yaml_defaults = yaml.safe_load((CONF_DIR / f"{command.name}.yaml").read_text())
    for field in dataclasses.fields(command.schema):
        value = yaml_defaults.get(field.name)
        if field.name not in command.schema.__annotations__:
            continue  # An inherited field may have a different default in this job.
        if field.default not in (dataclasses.MISSING, MISSING, None) and value:
            assert field.default == value, field.name


def test_cluster_settings_types_match_schema():
    checked = {field.name: field.type for field in dataclasses.fields(ClusterConfig)}
    assert ClusterSettings.__annotations__ == checked


def test_exit_prints_no_triton_leak_report():
    """Triton reports uncollected objects at exit, so this needs a separate process."""
    pytest.importorskip("triton._C.libtriton")
    command = [
        sys.executable,
        "-c",
        "import triton, pixel_quorum.jobs.sync; pixel_quorum.jobs.sync.main()",
        "--help",
    ]
    process = subprocess.run(command, capture_output=True, text=True, cwd=ROOT)
    assert (process.returncode, process.stderr) == (0, "")


def test_store_error_exits_with_one_line_message(capsys):
    from botocore.exceptions import NoCredentialsError

    with pytest.raises(SystemExit) as caught:
        _exit_with_message(NoCredentialsError())
    assert caught.value.code == 1
    assert capsys.readouterr().err.startswith("error: Unable to locate credentials. Fix this")
    with pytest.raises(ZeroDivisionError):
        _exit_with_message(ZeroDivisionError())


@pytest.mark.parametrize(
    ("arguments", "shown"),
    [
        (["--info"], "Installed Hydra Plugins"),
        (["--info", "defaults", "masking=blur", "model=resnet50"], "masking/blur"),
        (["--info", "masking=blur", "max_failed=0.5"], "max_failed: 0.5"),
        (["--hydra-help"], "--config-dir"),
        (["--version"], "Hydra 1.3"),
        (["-sc", "install=bash"], "complete -o nospace"),
    ],
)
def test_hydra_answers_its_own_flags(arguments, shown):
    command = [sys.executable, "-m", "pixel_quorum", "run", *arguments]
    assert shown in subprocess.check_output(command, text=True)


@pytest.mark.parametrize(
    "arguments", [["--experimental-rerun", "a.pickle"], ["--info", "nothing"], ["-sc", "install=x"]]
)
def test_a_flag_that_cannot_work_is_refused(arguments):
    with pytest.raises(UsageError, match=r"^--"):
        run_job_inline("run", *arguments)
