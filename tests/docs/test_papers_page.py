"""The page on the papers follows its own rule, and its commands for CUB and CelebA work."""

import json
import re
from collections import Counter
from importlib import import_module
from pathlib import Path

import pytest

from benchmarks.reproduction.definitions import claim_direction
from benchmarks.reproduction.summary import Interval, decide_verdict
from pixel_quorum.core.storage import RunDir
from pixel_quorum.curves.rows import CURVES
from tests.docs.test_docs import DOCS, compose_settings, read_commands
from tests.support import layouts
from tests.support.commands import WITHOUT_RAY
from tests.support.wandb_files import read_wandb_run

TINY_MODEL = ("model.name=test_resnet", "model.weights=random")
SMALL_SETTINGS = {
    "pack": ("images=raw",),
    "prototypes": TINY_MODEL,
    "run": (*TINY_MODEL, "players.grid=2"),
    "aggregate": ("gallery=0", "grid=5"),
}
"""The settings that are added to each documented command, in the order of the commands."""


def read_experiment_commands(name: str) -> list[list[str]]:
    markers = {f"dataset={name}", f"experiment={name}", f"out=runs/{name}"}
    commands = [words for words in read_commands(DOCS / "papers.md") if markers & set(words)]
    assert [words[0] for words in commands] == list(SMALL_SETTINGS)
    return commands


def write_partial_celeba(root: Path) -> None:
    """Write eight of nine listed faces. As in CelebA, no person is in two splits."""
    names = list(enumerate(f"{number:06}.jpg" for number in range(1, 10)))
    signs = "".join(f"{name} {(-1) ** i:2}\r\n" for i, name in names)
    lists = {
        "identity_CelebA.txt": "".join(f"{name} {i // 2 + 1}\n" for i, name in names),
        "list_attr_celeba.txt": f"9\r\nSmiling \r\n{signs}",
        "list_eval_partition.txt": "".join(f"{name} {0 if i < 4 else 2}\n" for i, name in names),
    }
    images = {f"img_align_celeba/{name}": layouts.make_jpeg(i) for i, name in names[:-1]}
    layouts.write_files(root, {**lists, **images})


@pytest.mark.parametrize("name", ["cub", "celeba"])
@pytest.mark.thorough
def test_the_head_is_trained_for_the_evaluated_model_on_other_images(name):
    _, training, evaluation, _ = map(compose_settings, read_experiment_commands(name))
    assert training["model"] == evaluation["model"]
    assert (training["dataset"]["split"], evaluation["dataset"]["split"]) == ("train", "test")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "write_layout", "labels"),
    [("cub", layouts.write_cub, [0, 1, 2]), ("celeba", write_partial_celeba, [0, 0, 1, 1])],
)
def test_the_commands_log_the_curves_to_wandb(name, write_layout, labels, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_layout(tmp_path / "raw")
    for job, *arguments in read_experiment_commands(name):
        main = import_module(f"pixel_quorum.jobs.{job}").main
        in_process = WITHOUT_RAY if job == "run" else ()
        assert main.run([*arguments, *SMALL_SETTINGS[job], *in_process]) == 0
    rows = RunDir(f"runs/{name}", CURVES).read().to_pylist()
    assert {row["status"] for row in rows} == {"ok"}
    assert sorted({row["key"]: row["target"] for row in rows}.values()) == labels
    runs = map(read_wandb_run, tmp_path.glob(f"runs/{name}/wandb/offline-run-*"))
    history = json.dumps([run.get("history") for run in runs])
    for objective in ("insertion", "deletion"):
        for method in (f"moxi_{objective}", "smdl", "gradcam", "random_0"):
            assert f"curve/{objective}/{method}/probability" in history


@pytest.mark.parametrize(
    ("claim", "table_follows", "position"),
    [
        ("It improves each baseline's insertion AUC.", "**Table 1**", 0),
        ("It improves their deletion AUC.", "**Table 1**", 1),
        ("It improves the insertion AUC on faces.", "### Face identities", 0),
        ("It improves the deletion AUC on faces.", "### Face identities", 1),
        ("It improves the insertion AUC on faces, with 98 groups.", "**Nearer to the paper", 0),
        ("It improves the deletion AUC on faces, with 98 groups.", "**Nearer to the paper", 1),
    ],
)
def test_the_summary_counts_the_verdicts_of_the_tables(claim, table_follows, position):
    page = (DOCS / "papers.md").read_text()
    table = re.search(r"(?:^\|.*\n)+", page.partition(table_follows)[2], re.MULTILINE)[0]
    verdicts = Counter()
    for line in table.splitlines()[2:]:
        if ", ours" not in line:
            changes = re.findall(r"(\S+) \[(\S+), (\S+)\] \| (\S+)", line)
            *interval, published = map(float, changes[position])
            verdicts[decide_verdict(Interval(*interval, n=30), claim_direction(published))] += 1
    names = ("reproduced", "inconclusive", "not found")
    counts = ", ".join(f"{verdicts[name]} {name}" for name in names if verdicts[name])
    assert f"| {claim} | {counts} |" in page
