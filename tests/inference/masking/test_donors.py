"""The masking `donors` on a dataset whose images each have their own grey level."""

import numpy as np
import pytest
from PIL import Image, ImageOps

import pixel_quorum
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.jobs import run as main_job
from pixel_quorum.studies.base import registry
from tests.support.colour_network import SETTINGS

N_IMAGES = 12


def get_level(index):
    return 20 * index + 10


@pytest.fixture
def folder(tmp_path):
    """Image i has the class i % 2, and shows the subject i // 4."""
    for index in range(N_IMAGES):
        path = tmp_path / str(index % 2) / f"s{index // 4}_{index:02}.png"
        path.parent.mkdir(exist_ok=True)
        Image.new("RGB", (32, 32), (get_level(index),) * 3).save(path)
    return tmp_path


def build_work(folder, *overrides):
    arguments = [f"dataset={folder}", *SETTINGS, "masking=donors", "methods=[moxi_insertion]"]
    arguments += ["metrics=[regions]"]
    return registry.build_work("curves", main_job.main.settings([*arguments, *overrides]))


def read_fills(work):
    """Return the mean grey level of each image's fill, by the number of the image."""
    images = {ref.key: work.prepare_image(ref, work.expected_rows, {}) for ref in work.data.index()}
    return {
        int(key[-2:]): round(127.5 * float(image.masking_states[work.masking].fill_CHW.mean() + 1))
        for key, image in images.items()
    }


def test_the_fill_is_the_mean_of_images_with_another_label_and_subject(folder):
    fills = read_fills(build_work(folder, "dataset.identity='^(s\\d)_'"))
    for index in range(N_IMAGES):
        others = [i for i in range(N_IMAGES) if i % 2 != index % 2 and i // 4 != index // 4]
        assert fills[index] == np.mean([get_level(other) for other in others])


def test_donors_depend_on_the_sample_and_the_seed_but_not_on_the_selection(folder):
    whole = build_work(folder, "masking.count=1")
    fills = read_fills(whole)
    assert len(set(fills.values())) > 2
    assert fills != read_fills(build_work(folder, "masking.count=1", "masking.seed=1"))
    part = build_work(folder, "masking.count=1", "dataset.slice=1/3")
    assert read_fills(part).items() < fills.items() and part.fingerprints == whole.fingerprints


def test_a_copy_of_an_image_is_not_its_donor(tmp_path):
    from skimage.data import astronaut, chelsea

    original = Image.fromarray(astronaut())
    original.save(tmp_path / "original.png")
    ImageOps.mirror(original).resize((400, 400)).save(tmp_path / "copy.jpg")
    Image.fromarray(chelsea()).save(tmp_path / "other.png")
    work = build_work(tmp_path)
    n_donors = {ref.key: len(work.masking.choose(work.read_view(ref))) for ref in work.data.index()}
    assert n_donors == {"original": 1, "copy": 1, "other": 2}


def test_moxi_and_smdl_search_under_donors(folder):
    work = build_work(folder, "methods=[moxi_insertion,smdl]")
    registry.build_checks(work).check_settings()
    image = work.prepare_image(next(work.data.index()), work.expected_rows, {})
    (rows,) = Engine(work.model).run(
        [work.compute_rows(image, work.expected_rows, {})], in_flight=1
    )
    assert {(row["status"], row["masking"]) for row in rows} == {("ok", "donors")}
    assert all(sorted(row["order"]) == list(range(16)) for row in rows)


def test_a_dataset_of_one_subject_says_that_it_has_no_donors(folder):
    with pytest.raises(ValueError, match="too few donors"):
        read_fills(build_work(folder, "dataset.identity='^(s)'"))


def test_a_single_image_cannot_be_explained_under_donors(tiny_model):
    with pytest.raises(UsageError, match="other images of a dataset"):
        pixel_quorum.explain(tiny_model, Image.new("RGB", (64, 64)), masking="donors", grid=2)
