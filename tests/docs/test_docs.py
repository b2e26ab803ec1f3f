"""The manual's code runs, its commands are valid, and its lists of names are complete.

Snippets that use pixel_quorum run in tests/api, and the examples of components run in
test_extending.py. `make docs` checks the links.
"""

import ast
import functools
import importlib
import itertools
import os
import re
import shlex
import tomllib
from importlib.util import find_spec
from pathlib import Path

import pytest
import yaml

from docs import reference
from pixel_quorum.curves.analysis import paper_tables
from pixel_quorum.runtime.config.sweeps import iterate_possible_cells
from pixel_quorum.runtime.run.progress import build_progress_record
from pixel_quorum.runtime.run.rate import RateEstimator
from pixel_quorum.runtime.run.status import Status
from tests.support.commands import run_job_inline
from tests.support.processes import ROOT
from tests.support.synthetic import make_curve_row, make_provenance, write_parts

DOCS = ROOT / "docs"
PAGES = [*sorted(ROOT.glob("*.md")), *sorted(DOCS.rglob("*.md"))]
OPTIONAL_PACKAGES = {"open_clip", "mypkg", "margins"}
"""Packages that a page may import without the project having them."""


def read_code_blocks(page: Path, language: str) -> list[str]:
    """Return the page's code blocks in one language."""
    return re.findall(rf"^```{language}\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)


def build_page_params(pages: list[Path]) -> list:
    return [pytest.param(page, id=page.relative_to(ROOT).as_posix()) for page in pages]


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """A folder with a run in runs/mine."""
    folder = tmp_path_factory.mktemp("documented")
    parts = [
        (
            [
                make_curve_row(key, f"{method}1", method, seed=i, objective=objective, label=i % 2)
                for i, key in enumerate("abcd")
                for objective in ("insertion", "deletion")
            ]
            + [
                make_curve_row(
                    "e", f"{method}1", method, status="failed", error="cut off", order=None
                )
            ],
            make_provenance(f"{method}1", method),
        )
        for method in ("moxi_insertion", "gradcam")
    ]
    write_parts(folder / "runs" / "mine", *parts)
    return folder


def test_documented_queries_return_the_expected_results(project, monkeypatch):
    monkeypatch.chdir(project)
    import duckdb

    assert run_job_inline("aggregate", "out=runs/mine", "gallery=0", "tracking=disabled") == 0
    queries: list = []
    sql = duckdb.sql
    monkeypatch.setattr(duckdb, "sql", lambda text: queries.append(sql(text)) or queries[-1])
    namespace: dict = {}
    for code in read_code_blocks(DOCS / "files.md", "python"):
        exec(code, namespace)
    (failures,) = (query.fetchall() for query in queries)
    rows = duckdb.read_parquet("runs/mine/results/**/*.parquet").df()
    gradcam_rows = rows[(rows.method == "gradcam") & (rows.objective == "deletion")]
    assert len(namespace["scores"]) == len(rows) == 18
    assert namespace["means"].xs("deletion", axis=1, level=1).loc[
        "gradcam"
    ].item() == pytest.approx(gradcam_rows.auc_probability.mean())
    assert failures == [("cut off", 2)]
    assert namespace["made"]["fingerprints"] in (
        {"gradcam": "gradcam1"},
        {"moxi_insertion": "moxi_insertion1"},
    )


@pytest.mark.parametrize(
    "page", build_page_params([page for page in PAGES if read_code_blocks(page, "python")])
)
def test_python_examples_parse_and_their_imports_exist(page):
    for code in read_code_blocks(page, "python"):
        for node in ast.walk(ast.parse(code)):
            if isinstance(node, ast.Import):
                imports = [(name.name, None) for name in node.names]
            elif isinstance(node, ast.ImportFrom):
                imports = [(str(node.module), name.name) for name in node.names]
            else:
                continue
            for module, name in imports:
                if module.partition(".")[0] in OPTIONAL_PACKAGES:
                    continue
                assert find_spec(module), f"{page.name}: {module}"
                imported = importlib.import_module(module)
                assert name is None or hasattr(imported, name) or find_spec(f"{module}.{name}")


def read_commands(page: Path) -> list[list[str]]:
    """Return the words of each command in a page, starting with the job's name.

    `pixel-quorum ray ...` is skipped, because there `pixel-quorum` names the container image.
    """
    text = page.read_text().replace("\\\n", " ")
    commands = []
    for line in re.findall(r"pixel-quorum (?!ray)(?=\w)([^\n`]*)", text):
        lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        words = []
        for word in lexer:
            if set(word) <= set("();<>|&"):
                break  # A shell operator ends the command.
            words.append(os.path.expandvars(word))
        commands.append(words)
    return commands


def compose_settings(command: list[str]) -> dict:
    """Return the settings of a command, in which `...` stands for the choice of a data set."""
    job, *arguments = command
    main = importlib.import_module(f"pixel_quorum.jobs.{job}").main
    arguments = [re.sub(r"interval\(([^,]+),.*", r"\1", word) for word in arguments]
    is_abbreviated = "..." in arguments
    arguments = [word for word in arguments if word not in ("...", "--help")]
    if is_abbreviated and "dataset" in vars(main.schema)["__dataclass_fields__"]:
        arguments = [
            *arguments,
            *(["dataset=demo"] if "dataset" not in " ".join(arguments) else []),
        ]
    cell = next(iterate_possible_cells(main.parse(arguments, here=False)))
    if cell.error:
        raise cell.error
    return dict(cell.settings)


@functools.cache
def validate_command(command: tuple[str, ...]) -> None:
    """Raise UsageError for a command that cannot work."""
    job, *arguments = command
    if job == "submit" and "--" in arguments:
        separator = arguments.index("--")
        main = importlib.import_module("pixel_quorum.jobs.submit").main
        main.settings(main.translate(arguments[:separator]))
        launchers = ("--", "python", "-m", "pixel-quorum", "pixel_quorum")
        inner = list(itertools.dropwhile(lambda word: word in launchers, arguments[separator:]))
        validate_command(tuple(inner))
    elif arguments:
        compose_settings(list(command))
    else:  # The text only mentions the job's name.
        importlib.import_module(f"pixel_quorum.jobs.{job}")


@pytest.mark.thorough
@pytest.mark.parametrize("page", build_page_params([page for page in PAGES if read_commands(page)]))
def test_documented_commands_are_valid(page, monkeypatch, tmp_path):
    monkeypatch.setenv("SLURM_ARRAY_TASK_ID", "0")
    own_file = tmp_path / "mine.py"
    own_file.write_text(read_code_blocks(ROOT / "docs/own-method.md", "python")[0])
    for command in read_commands(page):
        if "mypkg" not in " ".join(command):  # This stands for the reader's own package.
            validate_command(tuple(word.replace("mine.py:", f"{own_file}:") for word in command))


def test_documented_experiment_files_are_valid(tmp_path):
    """Blocks of YAML without a class are experiments."""
    (tmp_path / "experiment").mkdir()
    command = importlib.import_module("pixel_quorum.jobs.run").main
    experiments = [
        block
        for page in PAGES
        for block in read_code_blocks(page, "yaml")
        if "_target_" not in block
    ]
    assert len(experiments) >= 2
    for i, text in enumerate(experiments):
        (tmp_path / "experiment" / f"mine{i}.yaml").write_text(text)
        arguments = [f"hydra.searchpath=[file://{tmp_path}]", f"experiment=mine{i}"]
        settings = command.settings([*arguments, *([] if "/dataset" in text else ["dataset=demo"])])
        if settings["table"]:
            paper_tables.check_table(settings["table"], ["saliency"])
            paper_tables.check_published(settings["published"])


def test_documented_make_targets_exist():
    targets = re.findall(r"^(\w+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    for page in PAGES:
        for code in read_code_blocks(page, "sh"):
            assert set(re.findall(r"^make (\w+)", code, re.MULTILINE)) <= set(targets), page.name


def test_the_reference_lists_every_job():
    text = (reference.PAGES / "jobs.md").read_text()
    for path in (ROOT / "jobs").glob("[!_]*.py"):
        assert f"\n## {path.stem}\n" in text, path.stem


def test_the_reference_explains_every_progress_key():
    text = (DOCS / "files.md").read_text().partition("## Progress")[2]
    for key in [
        *build_progress_record(Status(images=1), RateEstimator(), "running"),
        "cells",
        "seconds",
    ]:
        assert f"`{key}`" in text, key


def test_the_citation_file_has_authors_and_the_licence():
    cited = yaml.safe_load((ROOT / "CITATION.cff").read_text())
    assert cited["cff-version"] == "1.2.0" and cited["authors"]
    assert cited["license"] in (ROOT / "pyproject.toml").read_text()


def test_the_changelog_and_the_citation_have_the_version_of_the_package():
    version = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
    headings = re.findall(r"^## (\d.*)", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert headings[0] == version == yaml.safe_load((ROOT / "CITATION.cff").read_text())["version"]
