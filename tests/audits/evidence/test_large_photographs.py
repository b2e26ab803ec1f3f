import numpy as np
import pytest
from PIL import JpegImagePlugin

from pixel_quorum.audits.findings.manifest import read_manifest
from pixel_quorum.core.storage import Storage
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline

SIZE = (1200, 900)


@pytest.mark.slow
def test_a_whole_audit_decodes_each_large_photograph_in_full_once(tmp_path, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))
    rng, names = np.random.default_rng(0), ["cat", "dog"] * 14
    for number, name in enumerate(names):
        (tmp_path / "pets" / name).mkdir(parents=True, exist_ok=True)
        pets.draw_pet(name, rng)[0].resize(SIZE).save(tmp_path / "pets" / name / f"{number}.jpg")
    decoded_sizes = []
    monkeypatch.setattr(
        JpegImagePlugin.JpegImageFile, "load_end", lambda image: decoded_sizes.append(image.size)
    )
    settings = [f"out={tmp_path}/run", "findings.image_text_model=null", "plugins=[tests]"]
    run_job_inline("audit", str(tmp_path / "pets"), *pets.SETTINGS, *STATEMENTS, *settings)
    assert {"concepts", "trials"} <= read_manifest(Storage(f"{tmp_path}/run")).keys()
    assert decoded_sizes.count(SIZE) == len(names)
