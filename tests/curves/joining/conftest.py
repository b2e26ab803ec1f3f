from pathlib import Path

import pytest

from tests.curves.joining.runs import METHOD, N_IMAGES, save_image


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch, without_report):
    """Work in a folder with some images, and with a method that reads a file."""
    monkeypatch.chdir(tmp_path)
    Path("photos").mkdir()
    for number in range(N_IMAGES):
        save_image(f"photos/{number}.png", number)
    Path("mine.py").write_text(METHOD)
    Path("channel.txt").write_text("0")
