"""What documentation says is so: code runs, commands compose and names are complete.

Snippets that use pixel_quorum run in test_api.py and test_shapiq.py, examples of components in
test_extending.py. `make docs` checks the links.
"""

import ast
import functools
import importlib
import json
import os
import re
import shlex
import sys
from importlib.util import find_spec
from pathlib import Path

import matplotlib
import numpy as np
import pytest
import yaml

from jobs.submit import _get_first_cell_overrides
from pipeline.data import build_dataset
from pipeline.evaluation.analysis import paper_tables
from pipeline.run.progress import build_progress_record
from pipeline.run.rate import RateEstimator
from pipeline.run.status import Status
from tests.support.processes import ROOT
from tests.support.synthetic import curve, made, seal

DOCS = ROOT / "docs"
PAGES = [*sorted(ROOT.glob("*.md")), *sorted(DOCS.rglob("*.md"))]
WRITTEN = [page for page in PAGES if not page.relative_to(ROOT).as_posix().startswith("docs/ref")]
"""By hand; the reference is generated."""
OPTIONAL = {"open_clip", "mypkg"}
"""Packages that a page may import without the project having them."""
DIARY = re.compile(
    r"\btried\b|\bdraws? [A-Z]\b|\b20\d\d-\d\d-\d\d\b"
    r"|\b(?:January|February|March|April|May|June|July|August|September|October|November|December)"
    r" (?:\d+, )?20\d\d\b"
)
"""Pages tell what holds now; when and how it was found is git's to know."""


def blocks(page: Path, language: str) -> list[str]:
    """Code blocks of a page."""
    return re.findall(rf"^```{language}\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE)


def named(pages: list[Path]) -> list:
    return [pytest.param(page, id=page.relative_to(ROOT).as_posix()) for page in pages]


@pytest.fixture(scope="module")
def place(tmp_path_factory):
    """A folder with a run in runs/mine and runs/digits."""
    folder = tmp_path_factory.mktemp("documented")
    for name in ("mine", "digits"):
        parts = [
            (
                [
                    curve(key, f"{method}1", method, seed=i, objective=objective, label=i % 2)
                    for i, key in enumerate("abcd")
                    for objective in ("insertion", "deletion")
                ]
                + [curve("e", f"{method}1", method, status="failed", error="cut off", order=None)],
                made(f"{method}1", method),
            )
            for method in ("moxi_insertion", "gradcam")
        ]
        seal(folder / "runs" / name, *parts)
    return folder


def test_queries_run_as_they_are_written(place, monkeypatch):
    monkeypatch.chdir(place)
    import duckdb

    asked: list = []
    sql = duckdb.sql
    monkeypatch.setattr(duckdb, "sql", lambda text: asked.append(sql(text)) or asked[-1])
    there: dict = {}
    for code in blocks(DOCS / "results.md", "python"):
        exec(code, there)
    means, disagreements, failures = (one.fetchall() for one in asked)
    good = there["good"]
    assert len(good) == 16 and len(there["rows"]) == 18
    mine = good[(good.method == "gradcam") & (good.objective == "deletion")]
    assert {m: v for m, o, v in means if o == "deletion"}["gradcam"] == pytest.approx(
        mine.auc_probability.mean()
    )
    assert len(disagreements) == 4 and abs(disagreements[0][1]) >= abs(disagreements[-1][1])
    assert failures == [("cut off", 2)]
    assert there["made"]["fingerprints"] in (
        {"gradcam": "gradcam1"},
        {"moxi_insertion": "moxi_insertion1"},
    )


def test_the_notebook_draws_the_rows(place, monkeypatch):
    monkeypatch.chdir(place)
    matplotlib.use("agg")
    there: dict = {}
    notebook = json.loads((DOCS / "fig3.ipynb").read_text())
    for cell in notebook["cells"]:
        if cell["cell_type"] == "code":
            exec("".join(cell["source"]), there)
    lines = {line.get_label(): line for line in there["panels"][0].get_lines()}
    assert set(lines) == {"moxi_insertion", "gradcam"}
    accuracy = lines["gradcam"].get_ydata()
    assert accuracy[0] == 0 and accuracy[-1] == 1  # top1 of every synthetic row: 0 0 1 1 1
    assert np.interp(0.5, there["grid"], accuracy) == 1
    assert there["bands"]["deletion", "gradcam"][1] == pytest.approx(accuracy)


@pytest.mark.thorough
def test_the_tutorial_makes_images_and_a_checkpoint(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    there: dict = {}
    for code in blocks(DOCS / "tutorial.md", "python"):
        exec(code.replace("range(200)", "range(2)"), there)
    (evaluate, *_) = commands(DOCS / "tutorial.md")
    digits = build_dataset(settings(evaluate))
    assert [digits.read(ref).label for ref in digits.index()] == [0, 1]
    assert (tmp_path / "data" / "digits.safetensors").exists()


@pytest.mark.parametrize("page", named([page for page in PAGES if blocks(page, "python")]))
def test_python_compiles_and_what_it_imports_is_there(page):
    for code in blocks(page, "python"):
        for node in ast.walk(ast.parse(code)):
            if isinstance(node, ast.Import):
                wanted = [(name.name, None) for name in node.names]
            elif isinstance(node, ast.ImportFrom):
                wanted = [(str(node.module), name.name) for name in node.names]
            else:
                continue
            for module, name in wanted:
                if module.partition(".")[0] in OPTIONAL:
                    continue
                assert find_spec(module), f"{page.name}: {module}"
                found = importlib.import_module(module)
                assert name is None or hasattr(found, name) or find_spec(f"{module}.{name}")


def commands(page: Path) -> list[list[str]]:
    """Commands of our jobs in a page, in blocks and in running text, as words: the job first.

    `pixel-quorum ray ...` is the container's, which runs other commands as they are.
    """
    text = page.read_text().replace("\\\n", " ")
    found = []
    for line in re.findall(
        r"(?:python -m jobs\.|pixel-quorum (?:jobs\.)?(?!ray))(?=\w)([^\n`]*)", text
    ):
        lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        words = []
        for word in lexer:
            if set(word) <= set("();<>|&"):
                break  # the shell's, and what follows
            words.append(os.path.expandvars(word))
        found.append(words)
    return found


def settings(command: list[str]) -> dict:
    """What a job is given for a command; `...` stands for the choice of a data set."""
    job, *given = command
    main = importlib.import_module(f"jobs.{job}").main
    given = [re.sub(r"interval\(([^,]+),.*", r"\1", word) for word in given]
    if "-m" in given:
        given = _get_first_cell_overrides(given)
    left_out = "..." in given
    given = [word for word in given if word not in ("...", "--help")]
    if left_out and "dataset" in vars(main.schema)["__dataclass_fields__"]:
        given = [*given, *(["dataset=demo"] if "dataset" not in " ".join(given) else [])]
    return main.settings(given, here=False)


@functools.cache
def composed(command: tuple[str, ...]) -> None:
    """Raise UsageError for a command that cannot work."""
    job, *given = command
    if job == "submit" and "--" in given:
        at = given.index("--")
        main = importlib.import_module("jobs.submit").main
        main.settings(main.translate(given[:at]))
        inner = [word for word in given[at + 1 :] if word not in ("python", "-m", "pixel-quorum")]
        composed((inner[0].removeprefix("jobs."), *inner[1:]))
    elif given:
        settings(list(command))
    else:  # in running text, the name of a job
        importlib.import_module(f"jobs.{job}")


@pytest.fixture
def saved_modules(page, tmp_path, monkeypatch):
    """Make the modules importable that a page tells its reader to save."""
    pattern = r"Save the following as `(\w+)\.py`.*?^```python\n(.*?)^```"
    modules = dict(re.findall(pattern, page.read_text(), re.DOTALL | re.MULTILINE))
    for name, code in modules.items():
        (tmp_path / f"{name}.py").write_text(code)
    monkeypatch.syspath_prepend(tmp_path)
    yield
    for name in modules:
        sys.modules.pop(name, None)


@pytest.mark.thorough
@pytest.mark.usefixtures("saved_modules")
@pytest.mark.parametrize("page", named([page for page in PAGES if commands(page)]))
def test_commands_compose(page, monkeypatch):
    monkeypatch.setenv("SLURM_ARRAY_TASK_ID", "0")
    for command in commands(page):
        if "mypkg" not in " ".join(command):  # a package of the reader's own
            composed(tuple(command))


def test_settings_files_compose(tmp_path):
    """Blocks of YAML without a class are experiments."""
    (tmp_path / "experiment").mkdir()
    evaluate = importlib.import_module("jobs.evaluate").main
    found = [b for page in PAGES for b in blocks(page, "yaml") if "_target_" not in b]
    assert len(found) >= 2
    for i, text in enumerate(found):
        (tmp_path / "experiment" / f"mine{i}.yaml").write_text(text)
        given = [f"hydra.searchpath=[file://{tmp_path}]", f"experiment=mine{i}"]
        made = evaluate.settings([*given, *([] if "/dataset" in text else ["dataset=demo"])])
        if made["table"]:
            paper_tables.check_table(made["table"], ["saliency"])
            paper_tables.check_published(made["published"])


def test_make_knows_its_targets():
    known = re.findall(r"^(\w+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    for page in PAGES:
        for code in blocks(page, "sh"):
            assert set(re.findall(r"^make (\w+)", code, re.MULTILINE)) <= set(known), page.name


@pytest.mark.parametrize(
    ("group", "name"),
    [
        ("methods", "methods"),
        ("players", "methods"),
        ("masking", "methods"),
        ("judge", "judges"),
        ("dataset", "datasets"),
        ("source", "datasets"),
        ("model", "models"),
        ("submit", "clusters"),
        ("tracking", "tracking"),
    ],
)
def test_pages_name_every_choice(group, name):
    """Searches are named without the score that they are combined with; those that moxi_fast
    chooses from, beside what they lose."""
    text = (DOCS / f"{name}.md").read_text() + (DOCS / "benchmarks.md").read_text()
    words = set(re.findall(r"\w+", text))
    experiments = {"composite", "digits", "setsum", "patch2", "demo", "efficientnet_lite0"}
    experiments |= {"webdataset"}
    for path in (ROOT / "conf" / group).glob("*.yaml"):
        known = path.stem in words or path.stem.partition("_")[2] in words
        undesirable = path.stem in (DOCS / "undesirable.md").read_text()
        assert known or undesirable or path.stem in experiments, f"{name}.md: {path.stem}"


def test_running_names_every_job_and_every_key_of_progress():
    text = (DOCS / "running.md").read_text()
    for path in (ROOT / "jobs").glob("[!_]*.py"):
        assert f"`{path.stem}`" in text, path.stem
    for key in [
        *build_progress_record(Status(images=1), RateEstimator(), "running"),
        "cells",
        "seconds",
    ]:
        assert f"`{key}`" in text, key


def test_the_first_screen_shows_what_it_is_and_how_to_begin():
    readme = (ROOT / "README.md").read_text()
    first = "\n".join(readme.splitlines()[:30])
    assert all(word in first for word in ("![", "make quickstart", "make test", "```python"))
    for page in DOCS.glob("*.md"):
        assert f"docs/{page.name}" in readme, f"README does not link {page.name}"


def test_papers_are_cited():
    readme = (ROOT / "README.md").read_text()
    cited = yaml.safe_load((ROOT / "CITATION.cff").read_text())
    assert cited["cff-version"] == "1.2.0" and cited["authors"]
    assert cited["license"] in (ROOT / "pyproject.toml").read_text()
    for reference in cited["references"]:
        assert reference["url"] in readme and reference["title"] in readme


@pytest.mark.parametrize("page", named(WRITTEN))
def test_pages_are_no_diary(page):
    found = DIARY.findall(page.read_text())
    assert not found, found
