"""A file whose store reports no version never counts as unchanged."""

import fsspec
import numpy as np
import pyarrow.parquet as pq
import pytest
import torch

from pixel_quorum.core.system.command_caches import clear_command_caches
from pixel_quorum.core.system.file_stamps import get_file_stamp, is_lasting
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline
from tests.support.files import encode, write_tar
from tests.support.releases import read_row_files


def test_a_stamp_without_a_version_holds_for_one_command():
    versioned, plain = {"size": 3, "ETag": "a"}, {"size": 3, "created": 1.5}
    stamps = get_file_stamp(versioned), get_file_stamp(plain)
    assert get_file_stamp(plain) == stamps[1]
    clear_command_caches()
    assert get_file_stamp(versioned) == stamps[0] and get_file_stamp(plain) != stamps[1]
    assert list(map(is_lasting, stamps)) == [True, False]


@pytest.mark.parametrize("name", ["0.tar", "0.bmp"])
def test_an_image_of_the_same_size_replaces_its_rows(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    torch.save(pets.network().state_dict(), "pets.pth")
    folder = f"memory://{tmp_path.name}"

    def run_on(animal):
        content = encode(pets.draw_pet(animal, np.random.default_rng(0))[0], "BMP")
        if name.endswith(".tar"):
            content = write_tar(tmp_path / name, {"0.bmp": content}).read_bytes()
        fsspec.filesystem("memory").pipe(f"{folder}/{name}", content)
        data = (
            [f"{folder}/{name}"]
            if name.endswith(".tar")
            else ["dataset=images", f"dataset.path={folder}"]
        )
        settings = (
            *pets.SETTINGS,
            *STATEMENTS,
            "model.weights=pets.pth",
            "methods=[random_0]",
            "report=false",
        )
        assert run_job_inline("run", *data, *settings, "out=run") == 0
        return pq.read_table("run/results")["prediction"].to_pylist()

    assert run_on("cat") == [0, 0]
    files = read_row_files("run")
    assert run_on("cat") == [0, 0] and read_row_files("run") == files
    assert run_on("dog") == [1, 1]
