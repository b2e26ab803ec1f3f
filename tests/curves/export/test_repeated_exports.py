"""After any changes of a run, and after a kill, a repeated export equals a first export."""

import os
import random
import shutil
from pathlib import Path
from tempfile import mkdtemp

import numpy as np
import pyarrow.parquet as pq
import pytest
import zarr

from pixel_quorum.core.storage import Storage
from pixel_quorum.curves.export import export, journal
from pixel_quorum.curves.export.index import MapIndex
from pixel_quorum.curves.export.writing import MapWriter
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.run.reuse.lock import Lock
from tests.support import pets
from tests.support.commands import run_job_inline
from tests.support.files import encode, write_tar

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("one_thread", "without_report")]
FORMATS = {
    "heat-npy": {"what": "heat", "format": "npy"},
    "heat-zarr": {"what": "heat", "format": "zarr"},
    "mask-png": {"what": "mask", "format": "png", "top": 2},
    "mask-tar": {"what": "mask", "format": "tar", "top": 2},
    "steps-parquet": {"what": "steps", "format": "parquet"},
}
METHOD = """
def ours(model, images, targets):
    with open("channel.txt") as file:
        return {sign} * images[:, int(file.read())]
"""


class Project:
    """Two tars and a function, which change at random."""

    def __init__(self, seed):
        self.random, self.rng = random.Random(seed), np.random.default_rng(seed)
        self.images = {shard: dict.fromkeys("bdf", b"") for shard in "st"}
        self.sign, self.grid = 1, 2
        for shard, images in self.images.items():
            for key in images:
                self.put_image(shard, key)
        self.edit_function()
        self.edit_data_file()

    def put_image(self, shard=None, key=None):
        """Replace or add an image."""
        shard, key = shard or self.random.choice("st"), key or self.random.choice("abcd")
        self.images[shard][key] = encode(pets.draw_pet("cat", self.rng)[0], "PNG")
        self.write_shard(shard)

    def remove_image(self):
        shard = max(self.images, key=lambda name: len(self.images[name]))
        del self.images[shard][self.random.choice(sorted(self.images[shard]))]
        self.write_shard(shard)

    def write_shard(self, shard):
        members = {f"{key}.png": content for key, content in self.images[shard].items()}
        write_tar(Path(f"tars/{shard}.tar"), members)

    def edit_function(self):
        self.sign *= -1
        Path("mine.py").write_text(METHOD.format(sign=self.sign))

    def edit_data_file(self):
        """Change the function's results, but neither their fingerprint nor their images."""
        file = Path("channel.txt")
        file.write_text("2" if file.exists() and file.read_text() == "0" else "0")

    def switch_grid(self):
        self.grid = 6 - self.grid

    CHANGES = (put_image, remove_image, edit_function, edit_data_file, switch_grid)

    def run(self):
        settings = (f"players.grid={self.grid}", "methods=[mine.py:ours,random_0]", "report=false")
        model = (*pets.SETTINGS[:-1], "plugins=[tests]", "model.output=softmax")
        assert run_job_inline("run", "tars/*.tar", *model, *settings, "out=run") == 0


@pytest.fixture(autouse=True)
def small_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("tars").mkdir()
    monkeypatch.setattr("pixel_quorum.curves.export.tars.SAMPLES_PER_TAR", 2)
    monkeypatch.setattr("pixel_quorum.curves.export.zarr_groups.CHUNK_BYTES", 1)


def read_export(folder):
    """Return the content of every file, apart from the lock, the record and the receipts."""
    contents = {}
    for parent, subfolders, names in Path(folder).walk():
        subfolders[:] = sorted(set(subfolders) - {".export", ".pixel-quorum"})
        contents[str(parent.relative_to(folder))] = None
        if parent.suffix == ".zarr":
            subfolders.clear()
            arrays = zarr.open_group(parent, mode="r").arrays()
            contents[parent.name] = {name: repr(array[:].tolist()) for name, array in arrays}
            continue
        for path in map(parent.joinpath, names):
            is_table = path.suffix == ".parquet"
            content = pq.read_table(path).to_pylist() if is_table else path.read_bytes()
            contents[str(path.relative_to(folder))] = content
    return contents


def export_afresh(name, **choice):
    return read_export(export("run", **FORMATS[name], to=mkdtemp(dir="."), **choice).to)


def select_method(contents, method):
    return {path: content for path, content in contents.items() if method in path}


@pytest.mark.sampled(every=4)
@pytest.mark.parametrize("seed", range(4))
def test_a_repeated_export_equals_a_first_export_after_every_change(seed):
    project = Project(seed)
    changes = project.random.choices(Project.CHANGES, k=1 + 2 * seed)
    for change in [Project.put_image, Project.edit_data_file, *changes]:
        change(project)
        project.run()
        for name, options in FORMATS.items():
            expected, before = export_afresh(name), read_export(name)
            first, second = project.random.sample(["ours", "random_0"], 2)
            export("run", **options, to=name, only=[first])
            assert select_method(read_export(name), first) == select_method(expected, first)
            assert select_method(read_export(name), second) == select_method(before, second)
            export("run", **options, to=name, only=project.random.choice([[], [second]]))
            assert read_export(name) == expected, (change.__name__, name)


@pytest.mark.slow
def test_the_last_commands_export_keeps_current_results_and_drops_edited_ones():
    project = Project(0)
    project.run()
    first = {name: read_export(export("run", **FORMATS[name], to=name).to) for name in FORMATS}
    project.switch_grid()
    project.run()
    project.switch_grid()
    project.edit_function()
    project.run()
    for name, options in FORMATS.items():
        export("run", **options, to=name, rows="last")
        assert select_method(read_export(name), "ours") == select_method(
            export_afresh(name, rows="last"), "ours"
        )
    project.switch_grid()
    project.run()
    for name, options in FORMATS.items():
        export("run", **options, to=name, rows="last")
        assert read_export(name) == export_afresh(name)
        kept = select_method(first[name], "random_0")
        assert kept.items() <= read_export(name).items(), "No name depends on the other results."


@pytest.mark.sampled(every=3)
@pytest.mark.parametrize("name", ["heat-zarr", "mask-png", "mask-tar"])
def test_a_killed_export_is_resumed_and_leaves_nothing_behind(name, monkeypatch):
    project, write_maps = Project(0), MapWriter._write_maps
    project.run()

    def write_and_copy(self, images, *arguments):
        """Copy the destination as a kill would leave it, with files that the journal lacks."""
        first, *others = images
        write_maps(self, [first], *arguments)
        monkeypatch.setattr(journal, "SAVE_INTERVAL_S", np.inf)
        write_maps(self, others, *arguments)
        shutil.copytree(name, "killed", ignore=shutil.ignore_patterns("lock"))
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(journal, "SAVE_INTERVAL_S", 0)
        patch.setattr("pixel_quorum.curves.export.tars.SAMPLES_PER_TAR", 1)
        patch.setattr(MapWriter, "_write_maps", write_and_copy)
        with pytest.raises(KeyboardInterrupt):
            export("run", **FORMATS[name], to=name)
    monkeypatch.setattr("pixel_quorum.curves.export.tars.SAMPLES_PER_TAR", 1)
    if name != "heat-zarr":
        *_, file = sorted(Path("killed").rglob(f"*.{FORMATS[name]['format']}"))
        file.rename(file.with_name(f".{file.name}.{'0' * 32}"))
    shutil.copytree("killed", "edited")

    resumed = export("run", **FORMATS[name], to="killed")
    assert 0 < resumed.written < resumed.maps and read_export("killed") == export_afresh(name)
    project.edit_function()
    project.run()
    export("run", **FORMATS[name], to="edited")
    assert read_export("edited") == export_afresh(name)


def test_an_index_is_written_once_and_only_under_the_lock(monkeypatch):
    project, written, write = Project(0), [], MapIndex.write
    for _ in range(2):
        project.switch_grid()
        project.run()
    monkeypatch.setattr(MapIndex, "write", lambda *call: written.append(call[1]) or write(*call))
    with Lock(Storage("maps/.export"), wait_s=0), pytest.raises(UsageError, match="to=maps is in"):
        export("run", to="maps", wait_s=0)
    assert len(os.listdir("run/results")) > 1
    for _ in range(2):
        export("run", to="maps")
    assert written == ["s.tar", "t.tar"]
