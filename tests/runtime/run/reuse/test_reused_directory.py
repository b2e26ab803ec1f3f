"""A command reports only its own model, settings and samples, whatever its directory holds."""

import json
import random
import shutil
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from unittest.mock import MagicMock

import numpy as np
import pyarrow.parquet as pq
import pytest
from PIL import Image

from pixel_quorum.attribution.methods.gradcam import GradCam
from pixel_quorum.audits.findings.rows import EVIDENCE
from pixel_quorum.core.storage import RunDir, Storage, open_rows
from pixel_quorum.core.system.csv_text import parse_csv
from pixel_quorum.curves.rows import CURVES
from pixel_quorum.errors import RunError, UsageError
from pixel_quorum.jobs import aggregate, export, findings, recommend, run
from pixel_quorum.runtime.tracking.metadata import compute_evaluation_id
from pixel_quorum.runtime.tracking.records import RunRecord, write_record
from pixel_quorum.runtime.verification import verify_run
from tests.support.commands import add_test_defaults
from tests.support.files import encode, write_tar

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread")]

CLASSES = ("cat", "dog", "eel")
SIDE = 32
SMALL = (
    "model=test_resnet",
    "model.weights=random",
    f"model.preprocessing={{input_size: [3, {SIDE}, {SIDE}], crop_pct: 1.0}}",
    "tracking=disabled",
    "out=kept",
)
COMPARED_COLUMNS = (
    *("shard", "key", "method", "objective", "model", "fingerprint", "content", "status"),
    *("label", "prediction", "target", "n_players", "order", "value"),
)


@pytest.fixture(autouse=True)
def isolate_run(tmp_path, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)


@dataclass(frozen=True)
class Photo:
    """One image with everything that is known about it."""

    pixels: int
    class_name: str
    split: str = "val"
    box_left: int = 0
    mask_column: int = 16
    box_scale: float = 1

    def encode_image(self) -> bytes:
        noise_HWC = np.random.default_rng(self.pixels).integers(0, 256, (4, 4, 3), np.uint8)
        return encode(Image.fromarray(noise_HWC).resize((SIDE, SIDE)), "PNG")

    def encode_mask(self) -> bytes:
        regions_HW = np.tile(np.arange(SIDE) >= self.mask_column, (SIDE, 1)).astype(np.uint8)
        regions_HW[:8] = 2
        return encode(Image.fromarray(regions_HW), "PNG")

    @property
    def box(self) -> dict[str, int]:
        return {"left": self.box_left, "top": 4, "right": self.box_left + 10, "bottom": 20}


class Collection:
    """Photos that are stored in class folders, beside a list, or in tars. Edit, then `write`."""

    def __init__(self, form: str):
        self.form = form
        self.photos = {f"p{n}": Photo(n, CLASSES[n % 2], ("val", "test")[n // 3]) for n in range(5)}
        self.model_classes = ["ant", "eel", "dog", "cat"]
        self._files: dict[str, bytes] = {}
        self.write()

    @property
    def overrides(self) -> tuple[str, ...]:
        source = "dataset.shards" if self.form == "tars" else "dataset.path"
        kind = () if self.form == "tars" else ("dataset=images",)
        return (*kind, f"{source}=data", "dataset.name=pets")

    def write(self) -> None:
        """Bring the files up to date, and leave unchanged files alone."""
        files = {"names.txt": "\n".join(self.model_classes).encode()}
        lines = []
        tars: dict[str, dict[str, bytes]] = {}
        for name, photo in sorted(self.photos.items()):
            key = f"{photo.split}/{photo.class_name}/{name}" if self.form == "folders" else name
            files[f"masks/{key}.png"] = photo.encode_mask()
            record: dict = {"split": photo.split, "class_name": photo.class_name}
            if self.form == "tars":
                members = tars.setdefault(f"data/{int(name[1:]) % 3}.tar", {})
                members[f"{key}.png"] = photo.encode_image()
                record["boxes"] = [[side * photo.box_scale for side in photo.box.values()]]
                members[f"{key}.json"] = json.dumps(record).encode()
            else:
                files[f"data/{key}.png"] = photo.encode_image()
                lines.append(json.dumps(record | photo.box | {"file_name": f"{key}.png"}))
        if self.form == "list":
            files["data/metadata.jsonl"] = "\n".join(lines).encode()
        if self.form == "tars":
            files["data/classnames.txt"] = "\n".join(CLASSES).encode()
        files |= {path: write_tar(Path("next.tar"), tar).read_bytes() for path, tar in tars.items()}
        for path in self._files.keys() - files.keys():
            Path(path).unlink()
        for path, content in files.items():
            if self._files.get(path) != content:
                Path(path).parent.mkdir(parents=True, exist_ok=True)
                Path(path).write_bytes(content)
        self._files = files

    def change(self, name: str, **changes) -> None:
        self.photos[name] = replace(self.photos[name], **changes)
        self.write()

    def edit_at_random(self, rng: random.Random) -> str:
        """Add, remove, replace, move or annotate a photo, or reorder the model's class names."""
        edit = rng.choice(["add", "remove", "replace", "move", "split", "box", "mask", "names"])
        name = rng.choice(sorted(self.photos.keys() - {"p0"}) or ["p0"])
        if edit == "add":  # The name may be that of a photo which was removed earlier.
            self.photos[f"p{rng.randrange(1, 8)}"] = Photo(rng.randrange(999), rng.choice(CLASSES))
        elif edit == "remove" and name != "p0":
            del self.photos[name]
        elif edit == "replace":
            self.change(name, pixels=rng.randrange(999))
        elif edit == "move":
            self.change(name, class_name=rng.choice(CLASSES))
        elif edit == "split" and name != "p0":
            self.change(name, split="val" if self.photos[name].split == "test" else "test")
        elif edit == "box":
            self.change("p0", box_left=rng.randrange(1, 20))
        elif edit == "mask":
            self.change("p0", mask_column=rng.randrange(4, 28))
        elif edit == "names":
            rng.shuffle(self.model_classes)
        self.write()
        return f"{edit} {name}"


@cache
def compose(command, *overrides: str) -> str:
    return json.dumps(command.main.settings(add_test_defaults(command.main, overrides)))


def run_job(command, *overrides: str, **changes):
    """Run a command in this process, with some top-level settings replaced."""
    return command.main.job(json.loads(compose(command, *overrides)) | changes)


def compute(data: Collection, *overrides: str, command=run, **changes) -> None:
    if command is run:
        changes.setdefault("report", False)
    defaults = {"model.kwargs.num_classes": 4, "players.grid": 2, "methods": "[saliency,random_0]"}
    defaults["dataset.split"] = "val+test"
    overridden_keys = [word.partition("=")[0] for word in overrides]
    if "players" in overridden_keys:
        overridden_keys.append("players.grid")
    words = [f"{name}={value}" for name, value in defaults.items() if name not in overridden_keys]
    labels = ["dataset.label=json.class_name"] if data.form == "tars" else []
    run_job(command, *data.overrides, *SMALL, *labels, *words, *overrides, **changes)


def read_rows(out: str, rows: str = "last") -> list[dict]:
    table = open_rows(out, CURVES, rows).read(list(COMPARED_COLUMNS))
    return table.sort_by([(name, "ascending") for name in COMPARED_COLUMNS[:6]]).to_pylist()


def read_summary(out: str) -> list[dict]:
    table = pq.read_table(f"{out}/summary.parquet").drop_columns(["seconds"])
    return json.loads(json.dumps(table.to_pylist()), parse_constant=str)


def read_answer(capsys) -> str:
    """Return the table that `run` has printed since the last call."""
    paragraphs = capsys.readouterr().out.partition("\nreport: ")[0].split("\n\n")
    return next((x for x in paragraphs if x.startswith("method")), "no table").partition("\nMeans")[
        0
    ]


EVERY_BOX = ("metrics=[energy]", "metrics.energy.classes=all")
"""Otherwise a misclassified image has no value, so a change of its box would not show."""
CHOICES = {
    "model": [(), ("model.kwargs.num_classes=5",), ("model.label=renamed",)],
    "players": [
        (),
        ("players.grid=3",),
        ("players=label_maps", "players.member=null", "players.folder=masks"),
    ],
    "split": [(), ("dataset.split=val",)],
    "target": [(), ("target=label",)],
    "names": [(), ("dataset.class_names=names.txt",)],
    "metric": [(), EVERY_BOX],
}


@pytest.mark.slow
@pytest.mark.parametrize(("form", "seed"), [("folders", 0), ("list", 1), ("tars", 2)])
def test_reused_directory_gives_same_results_as_new_directory(form, seed, capsys):
    """Every prefix of a random history is checked by its rows, and the whole by its report."""
    rng = random.Random(seed)
    data = Collection(form)
    choices = CHOICES | ({"metric": [()]} if form == "folders" else {})  # Folders have no boxes.
    chosen = {name: rng.choice(values) for name, values in choices.items()}
    history: list[str] = []
    for step in range(10):
        history += [data.edit_at_random(rng) for _ in range(rng.randrange(4))]
        if rng.random() < 0.6:
            name = rng.choice(list(choices))
            chosen[name] = rng.choice(choices[name])
        words = [word for words in chosen.values() for word in words]
        history.append(" ".join(words))
        answers = []
        for out in ("kept", f"new{step}"):
            compute(data, *words, "max_failed=1", report=step == 9, out=out)
            answers.append(read_answer(capsys))
        expected_rows = read_rows(f"new{step}", "all")
        assert any(row["status"] == "ok" for row in expected_rows), history
        assert read_rows("kept") == expected_rows, history
        assert answers[0] == answers[1], history
    for kept, new in zip(read_summary("kept"), read_summary("new9"), strict=True):
        assert kept == pytest.approx(new, abs=1e-6), history  # Sums depend on the order of files.
    assert RunDir("kept", CURVES).read(["key"]).num_rows > len(expected_rows)


@pytest.mark.parametrize(
    ("form", "overrides", "change"),
    [
        ("list", list(EVERY_BOX), {"box_left": 18}),
        ("tars", list(EVERY_BOX), {"box_left": 18}),
        ("list", list(CHOICES["players"][2]), {"mask_column": 5}),
    ],
)
def test_changed_annotation_recomputes_only_its_image(form, overrides, change, capsys):
    data = Collection(form)
    compute(data, *overrides)
    before = read_rows("kept")
    data.change("p1", **change)
    compute(data)  # Other settings see the change first, and must not hide it.
    capsys.readouterr()
    compute(data, *overrides)
    assert "\n1 image in" in capsys.readouterr().out
    pairs = list(zip(before, read_rows("kept"), strict=True))
    assert {old["key"] for old, new in pairs if old["value"] != new["value"]} == {"p1"}


def test_released_rows_are_computed_again_only_if_they_misread_their_boxes(monkeypatch, capsys):
    data = Collection("tars")
    data.change("p1", box_scale=1 / SIDE, box_left=20)
    with monkeypatch.context() as release:  # It read all boxes as pixels, and did not record them.
        for module in (
            "studies.base.work.corrections",
            "data.annotations.frames",
        ):  # The importer first.
            release.setattr(f"pixel_quorum.{module}.are_fractions", lambda numbers: False)
        release.setattr(
            "pixel_quorum.studies.base.work.base.add_inputs", lambda sample, inputs: sample
        )
        compute(data, "metrics=[energy]", "max_failed=1")
    before = read_rows("kept")
    shutil.rmtree("kept/scope")
    Path("kept/finished.json").unlink(missing_ok=True)
    capsys.readouterr()
    compute(data, "metrics=[energy]", "max_failed=1")
    assert "\n1 image in" in capsys.readouterr().out
    compute(data, "metrics=[energy]", "max_failed=1", out="new")
    values = [[row["value"] for row in rows] for rows in (before, *map(read_rows, ("kept", "new")))]
    assert values[0] != values[1] == values[2]


def test_a_corrected_annotation_file_changes_the_answer():
    data = Collection("tars")
    means = []
    for right in (8, 32):
        rows = "".join(f"{name}.png,0,0,{right},32\n" for name in data.photos)
        Path("boxes.csv").write_text(f"path,x1,y1,x2,y2\n{rows}")
        compute(data, "metrics=[energy]", "dataset.boxes=boxes.csv")
        means.append(np.mean([row["value"] for row in read_rows("kept", "all")]))
    assert means[0] < 0.5 and means[1] == pytest.approx(1)


def test_rows_of_removed_images_fail_a_verification_only_until_the_next_run():
    data = Collection("tars")
    compute(data)
    del data.photos["p2"]  # It is the only photo of its tar.
    del data.photos["p3"]
    data.write()
    for state in ("unreachable", "stale"):
        check = verify_run(RunDir("kept", CURVES))
        counts = {name: tally.count for name, tally in check.get_tallies().items() if tally.count}
        assert counts == {state: 8}
        compute(data)


def test_rows_artifact_excludes_files_of_other_commands(monkeypatch):
    data = Collection("list")
    compute(data, "model.kwargs.num_classes=5")
    earlier = set(RunDir("kept", CURVES).list_parts())
    tracker = MagicMock(run_id="tracked")
    monkeypatch.setattr(
        "pixel_quorum.runtime.tracking.evaluation_run.open_tracker", lambda *_: tracker
    )
    monkeypatch.setattr(
        "pixel_quorum.runtime.tracking.evaluation_run.check_tracker_available", lambda _: None
    )
    settings = run.main.settings([*data.overrides, *SMALL])
    compute(data, tracking=settings["tracking"] | {"mode": "offline"})
    new_parts = set(RunDir("kept", CURVES).list_parts()) - earlier
    assert new_parts and set(tracker.log_artifact.call_args.args[2]) == {
        f"results/{n}" for n in new_parts
    }


@pytest.mark.parametrize("form", ["folders", "tars"])
def test_class_names_that_are_given_later_renumber_the_labels(form):
    data = Collection(form)
    compute(data, "target=label")
    assert {row["target"] for row in read_rows("kept", "all")} == {0, 1}
    compute(data, "target=label", "dataset.class_names=names.txt")
    assert {row["target"] for row in read_rows("kept", "all")} == {3, 2}


@pytest.mark.slow
def test_older_rows_stay_and_are_aggregated_on_request(capsys):
    data = Collection("tars")
    compute(data, "model.label=first")
    del data.photos["p2"]  # It is the only photo of its tar.
    del data.photos["p3"]
    data.change("p1", pixels=77)
    compute(data, "model.label=second", "model.kwargs.num_classes=5")
    kept = Storage("kept")
    kept.write(kept.path("tables", "old.txt"), b"")
    Path("kept/tables/mine.csv").touch()
    for name in ("old.csv", "old.md", "old.tex"):
        kept.write(kept.path("tables", name), b"")

    def count_images(*overrides: str) -> dict[str, int]:
        run_job(aggregate, "out=kept", "tracking=disabled", "gallery=0", "resamples=9", *overrides)
        return {row["model"]: row["n"] for row in read_summary("kept")}

    assert count_images() == {"first": 2, "second": 3}
    assert "12 rows of results/ are left out" in capsys.readouterr().out
    assert count_images("rows=all") == {"first": 5, "second": 3}
    assert count_images("rows=last") == {"second": 3}
    assert "model.label=first" not in Path("kept/report/index.html").read_text()
    assert Path("kept/tables/mine.csv").exists() and not Path("kept/tables/old.csv").exists()

    data.photos["p2"] = Photo(2, "cat")
    data.write()
    compute(data, "model.label=first")
    assert count_images() == {"first": 4, "second": 3}


def test_the_tracker_gets_only_the_last_command(monkeypatch):
    data = Collection("list")
    tracker = MagicMock()
    open_tracker = MagicMock(return_value=tracker)
    monkeypatch.setattr("pixel_quorum.runtime.tracking.summaries.open_tracker", open_tracker)
    for label, n_classes in (("first", 4), ("second", 5)):
        words = [f"model.label={label}", f"model.kwargs.num_classes={n_classes}"]
        compute(data, *words)
        settings = open_rows("kept", CURVES, "last").scope.entries[0].provenance["config"]
        record = RunRecord(id=label, base=compute_evaluation_id(settings), mode="offline")
        write_record(Storage("kept"), record)
    Path("kept/drift.csv").touch()
    run_job(aggregate, "out=kept", "rows=last", "gallery=0", "resamples=9", "tracking=offline")
    *_, config = open_tracker.call_args.args
    assert (config["model"]["label"], config["evaluation_runs"]) == ("second", ["second"])
    assert {row["model"] for row in tracker.log_study.call_args.args[0].rows} == {"second"}
    files = tracker.log_artifact.call_args.args[2]
    assert "summary.csv" in files and "drift.csv" not in files


def test_copied_dataset_is_not_recomputed(capsys):
    data = Collection("list")
    compute(data, "metrics=[energy]")
    shutil.move("data", "original")
    shutil.copytree("original", "data", copy_function=shutil.copyfile)
    capsys.readouterr()
    compute(data, "metrics=[energy]")
    printed = capsys.readouterr().out
    assert "nothing to compute" in printed and "changed" not in printed


def test_the_rows_of_findings_do_not_change_the_answer(capsys):
    data = Collection("folders")
    words = ["target=label", "methods=[moxi_fast]", "model.label='=1+1'"]
    compute(data, *words, report=True)
    first = read_answer(capsys), read_summary("kept"), read_rows("kept")
    run_job(findings, "out=kept")
    assert capsys.readouterr().out.count("Dataset pets:") == 1
    assert RunDir("kept", EVIDENCE).list_parts()
    capsys.readouterr()
    compute(data, *words, report=True)
    assert (read_answer(capsys), read_summary("kept"), read_rows("kept")) == first
    summary = Path("kept/summary.csv").read_text()
    assert "'=1+1" in summary and parse_csv(summary)[0]["model"] == "=1+1"

    data.change("p1", pixels=77)
    compute(data, *words)
    run_job(aggregate, "out=kept", "tracking=disabled", "gallery=0", "resamples=9")
    assert "changed between `pixel-quorum run` and" in capsys.readouterr().out


def test_findings_use_the_model_of_the_last_command():
    data = Collection("folders")
    compute(data, "methods=[moxi_fast]", "model.label=first")
    second = ["model.label=second", "model.kwargs.num_classes=5"]
    compute(data, "methods=[saliency]", *second)
    with pytest.raises(UsageError, match="set it to one of saliency"):
        run_job(findings, "out=kept", "method=moxi_fast")
    run_job(findings, "out=kept")
    assert set(RunDir("kept", EVIDENCE).read(["model"])["model"].to_pylist()) == {"second"}


def test_export_deletes_maps_of_removed_images():
    data = Collection("list")
    for _ in range(2):
        compute(data, "methods=[saliency]")
        run_job(export, "out=kept")
        exported = sorted(path.stem for path in Path("kept/maps").rglob("*.npy"))
        indexed = sorted(pq.read_table("kept/maps/heat_npy/index")["key"].to_pylist())
        assert exported == indexed == sorted(data.photos)
        data.photos.popitem()
        data.write()


def break_gradcam(monkeypatch, *, in_dry_run: bool) -> None:
    original = GradCam.explain

    def explain(self, game):
        if in_dry_run or not game.view.blank:
            raise ValueError("The method is broken.")
        return original(self, game)

    monkeypatch.setattr(GradCam, "explain", explain)


def test_report_covers_working_methods_when_one_fails(monkeypatch, capsys):
    break_gradcam(monkeypatch, in_dry_run=False)
    with pytest.raises(RunError, match="The method is broken"):
        compute(Collection("list"), "methods=[moxi_fast,gradcam]", report=True)
    assert "\nMoXI (fast)  0." in read_answer(capsys)
    counts = {row["method"]: (row["n"], row["failed"]) for row in read_summary("kept")}
    assert counts == {"moxi_fast": (5, 0), "gradcam": (0, 5)}


def test_broken_gradcam_is_skipped_unless_explicitly_requested(monkeypatch, caplog):
    break_gradcam(monkeypatch, in_dry_run=True)
    data = Collection("list")
    compute(data, "methods=[gradcam,random_0]", report=True)
    assert "gradcam is left out" in caplog.text
    assert {row["method"] for row in read_summary("kept")} == {"random_0"}
    monkeypatch.setattr(
        "pixel_quorum.runtime.config.history.CURRENT_COMMAND", ["run", "methods=[gradcam]"]
    )
    with pytest.raises(UsageError, match="The method is broken"):
        compute(data, "methods=[gradcam,random_0]", report=True)


@pytest.mark.slow
def test_a_recommendation_covers_current_images_and_working_methods(monkeypatch, capsys):
    data = Collection("list")
    methods = "methods=[moxi_fast,gradcam,random_0]"
    break_gradcam(monkeypatch, in_dry_run=False)
    for out in ("kept", "kept", "new"):
        with pytest.raises(RunError, match="The method is broken"):
            compute(data, methods, command=recommend, out=out)
        assert "left out: gradcam" in capsys.readouterr().out
        data.photos.pop("p4", None)
        data.write()
    kept, new = (
        [
            {column: cell for column, cell in row.items() if "device" not in column}
            for row in parse_csv(Path(out, "recommendation.csv").read_text())
        ]
        for out in ("kept", "new")
    )
    assert kept == new and len(kept) == 2
