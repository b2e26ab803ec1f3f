"""Objects are located from their class names, or their context is not tested."""

import io
import itertools
import json
import weakref
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from PIL import Image
from timm.data.constants import OPENAI_CLIP_MEAN, OPENAI_CLIP_STD

from pixel_quorum.api import load_findings
from pixel_quorum.audits.findings.locating.detection import drop_enclosed_boxes
from pixel_quorum.audits.findings.locating.phrases import (
    convert_to_phrase,
    find_phrase_problem,
    names_an_object,
)
from pixel_quorum.audits.findings.locating.plan import ObjectSearch
from pixel_quorum.audits.findings.locating.table import save_box_table
from pixel_quorum.audits.findings.networks import image_text
from pixel_quorum.audits.findings.networks.features import (
    get_helper_network,
)
from pixel_quorum.audits.findings.networks.image_text import (
    detect_objects,
    load_network,
    match_texts,
)
from pixel_quorum.audits.findings.options import (
    DEFAULT_DETECTOR,
    DEFAULT_IMAGE_TEXT_MODEL,
    FindingsOptions,
)
from pixel_quorum.core.storage import Storage
from pixel_quorum.core.system.csv_text import parse_csv
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.game import drive_coroutine
from tests.support import pets
from tests.support.commands import STATEMENTS, run_job_inline
from tests.support.hub import skip_without_hub

N_PER_CLASS = 12
SIDE, OBJECT_SIDE = 224, 110
SOURCES = {"cat": "chelsea.png", "motorcycle": "motorcycle_left.png"}
GROUNDS = {"cat": (70, 190, 70), "motorcycle": (150, 150, 150)}


@pytest.fixture(autouse=True)
def own_cache(tmp_path, monkeypatch):
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(tmp_path / "cache"))


@pytest.mark.parametrize(
    ("name", "phrase"),
    [
        ("001.Black_footed_Albatross", "black footed albatross"),
        ("tench, Tinca tinca", "tench"),
        ("GolfBall", "golf ball"),
        ("Möwe", "möwe"),
    ],
)
def test_a_class_name_becomes_its_words(name, phrase):
    assert convert_to_phrase(name) == phrase and names_an_object(phrase)


@pytest.mark.parametrize("name", ["0", "NORMAL", "class_1", "group_a", "n0144", "not_cat"])
def test_a_name_without_an_object_is_rejected_without_a_model(name):
    assert not names_an_object(convert_to_phrase(name))


@pytest.mark.parametrize(
    ("match", "meaningless", "is_accepted"),
    [
        pytest.param(-2, [-3] + [-8] * 7, True, id="one meaningless word fits by chance"),
        pytest.param(-5, [-10] * 8, True, id="a general word"),
        pytest.param(-4, [-7] * 8, False, id="every word fits somewhat"),
        pytest.param(-8, [-14] * 8, False, id="no word fits"),
    ],
)
def test_a_phrase_must_fit_far_better_than_meaningless_words(match, meaningless, is_accepted):
    logits_IT = np.tile([match, *meaningless, *[-12] * 8], (8, 1))
    assert (find_phrase_problem("bird", logits_IT) is None) == is_accepted


def test_enclosed_repeated_and_empty_boxes_are_dropped():
    boxes = np.array([[0, 0, 9, 9], [2, 2, 5, 5], [0, 0, 9, 9], [8, 8, 12, 12], [20, 3, 20, 9]])
    assert drop_enclosed_boxes(boxes).tolist() == [[0, 0, 9, 9], [8, 8, 12, 12]]


def test_a_corrected_table_is_never_overwritten(tmp_path, capsys):
    def save(right: int) -> None:
        objects = {"photos\t=cat/1": {"label": 0, "boxes": [[1, 2, right, 9]]}}
        save_box_table(Storage(str(tmp_path)), {"objects": objects, "mistakes": {}}, ["cat"])

    table = tmp_path / "located_boxes.csv"
    save(7)
    save(8)
    assert table.read_text().splitlines()[1] == "'=cat/1,cat,1,2,8,9"
    table.write_text(table.read_text().replace(",8,", ",30,"))
    save(9)
    assert ",30," in table.read_text() and "dataset.boxes=" in capsys.readouterr().out


@pytest.fixture
def scenes(tmp_path, monkeypatch, photographs) -> dict[str, list[int]]:
    """Paste a photograph of each class onto its own kind of ground, and return the true boxes."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(ObjectSearch, "locate_foregrounds", lambda *_: None)  # See its own tests.
    rng = np.random.default_rng(0)
    boxes = {}
    for name, source in SOURCES.items():
        Path("scenes", name).mkdir(parents=True)
        photo = Image.open(io.BytesIO(photographs[source])).convert("RGB")
        if name == "motorcycle":  # The network takes anything red for a cat, so it is made blue.
            photo = Image.merge("RGB", photo.split()[::-1])
        for number in range(N_PER_CLASS):
            noise = rng.normal(GROUNDS[name], 8, (6, 6, 3)).astype(np.uint8)
            scene = Image.fromarray(noise).resize((SIDE, SIDE), Image.Resampling.BICUBIC)
            left, top = 10 + 8 * number, int(rng.integers(10, 100))
            scene.paste(photo.resize((OBJECT_SIDE, OBJECT_SIDE)), (left, top))
            scene.save(f"scenes/{name}/{number}.v1.png")
            boxes[f"{name}/{number}_v1"] = [left, top, left + OBJECT_SIDE, top + OBJECT_SIDE]
    return boxes


@pytest.fixture(scope="module")
def released_networks() -> None:
    with skip_without_hub():
        load_network("detector", DEFAULT_DETECTOR)
        load_network("image_text_model", DEFAULT_IMAGE_TEXT_MODEL)


@pytest.mark.slow
def test_detections_equal_those_of_the_library(photographs, released_networks, linear):
    image = Image.open(io.BytesIO(photographs["chelsea.png"])).convert("RGB").resize((384, 384))
    (found_N5,) = Engine(linear).run([detect_objects(DEFAULT_DETECTOR, image, "cat")], in_flight=1)
    module, tokenizer = load_network("detector", DEFAULT_DETECTOR)
    pixels_HWC = (np.array(image) / 255 - OPENAI_CLIP_MEAN) / OPENAI_CLIP_STD
    expected = module(
        pixel_values=torch.from_numpy(pixels_HWC).float().permute(2, 0, 1)[None],
        interpolate_pos_encoding=True,
        **tokenizer(["a photo of a cat"], padding="max_length", return_tensors="pt"),
    )
    sizes_N2 = found_N5[:, 3:] - found_N5[:, 1:3]
    actual_N5 = np.hstack([found_N5[:, :1], found_N5[:, 1:3] + sizes_N2 / 2, sizes_N2])
    expected_N5 = torch.cat([expected.logits.sigmoid(), expected.pred_boxes], 2)[0]
    np.testing.assert_allclose(actual_N5, expected_N5.numpy(), atol=1e-5)


@pytest.mark.parametrize(
    "ask", [detect_objects, lambda name, image, text: match_texts(name, [image], [text])]
)
def test_results_are_cached_by_image_text_and_weights(ask, tmp_path, monkeypatch):
    weights = tmp_path / "model.safetensors"
    weights.write_text("first")
    numbers = itertools.count()

    def compute(colour="red", text="cat"):
        coroutine = ask(str(tmp_path), Image.new("RGB", (8, 8), colour), text)
        return drive_coroutine(coroutine, lambda _: ([np.array([next(numbers)])],)).item()

    assert [compute(), compute("blue"), compute(text="dog"), compute()] == [0, 1, 2, 0]
    weights.write_text("retrained")
    assert [compute(), compute()] == [3, 3]
    for file in tmp_path.glob("cache/*/*"):
        file.write_bytes(file.read_bytes()[:-1])
    assert [compute(), compute()] == [4, 4]
    monkeypatch.setenv("PIXEL_QUORUM_CACHE", str(weights))  # Nothing can be written below a file.
    assert [compute(), compute()] == [5, 6]


@pytest.mark.parametrize(("n_classes", "n_searched", "n_located"), [(2, 32, 0), (3, 112, 96)])
def test_a_class_whose_object_is_never_found_is_given_up_early(
    n_classes, n_searched, n_located, monkeypatch
):
    searched = set()

    def detect(step, images, phrases):
        assert len(phrases) == n_classes  # Other phrases would change the fingerprint of the rows.
        searched.update(image.key for image in images)
        return {image.key: {"label": image.label} for image in images if image.label != 0}

    search = ObjectSearch(None, FindingsOptions())
    monkeypatch.setattr(search, "_detect", detect)
    monkeypatch.setattr(search, "_prepare_networks", lambda: None)
    monkeypatch.setattr(search, "_check_phrases", lambda _: None)
    images = [SimpleNamespace(key=key, label=key % n_classes) for key in range(300)]
    search.locate_sample(images, ["cat", "dog", "bird"], SIDE)
    assert (len(searched), len(search.located["objects"])) == (n_searched, n_located)
    assert "0 of 16 images" in search.located["classes"]["0"]["problem"]


def audit(*settings: str, out: str = "run") -> dict:
    model = (
        *pets.SETTINGS,
        *STATEMENTS,
        "model.kwargs.grass=20",
        "findings.concepts=0",
        "findings.groups=1",
    )
    settings += (f"out={out}", "evidence.enabled=false")
    assert run_job_inline("audit", "scenes", *model, *settings) == 0
    return json.loads(Path(out, "report/verdict.json").read_text())


@pytest.mark.slow
def test_a_phrase_locates_the_objects_and_their_table_can_be_passed_back(scenes, released_networks):
    Path("scenes/motorcycle").rename("scenes/quorble")
    untested = audit()["contexts_not_tested"]
    assert "another class" in untested[0]["reason"] and "“quorble”" in untested[1]["reason"]

    verdict = audit("findings.phrases.quorble=motorcycle")
    assert verdict["contexts_not_tested"] == []
    # Each of the two grounds alone gives its class.
    assert {finding["id"] for finding in verdict["findings"]} == {"context-0", "context-1"}
    assert "The objects that were located" in Path("run/report/index.html").read_text()
    records = parse_csv(Path("run/located_boxes.csv").read_text())
    for key, (left, top, right, bottom) in scenes.items():
        covered_HW = np.zeros((SIDE, SIDE), bool)
        for box in records:
            if box["path"] == key.replace("motorcycle", "quorble"):
                rows = slice(int(box["top"]), int(box["bottom"]))
                covered_HW[rows, int(box["left"]) : int(box["right"])] = True
        assert covered_HW[top:bottom, left:right].mean() > 0.6 > covered_HW.mean(), key

    audit("dataset.boxes=run/located_boxes.csv", out="again")
    located, given = (load_findings(out).find("context-0").effects for out in ("run", "again"))
    assert given["alone"].rate == located["alone"].rate


@pytest.mark.slow
def test_a_network_that_cannot_be_loaded_leaves_the_rest_of_the_verdict(scenes):
    Path("empty").mkdir()
    verdict = audit("findings.image_text_model=empty")
    assert verdict["accuracy_n"] == 2 * N_PER_CLASS
    reasons = {entry["reason"] for entry in verdict["contexts_not_tested"]}
    assert len(reasons) == 1 and "image_text_model=empty cannot be loaded" in reasons.pop()


@pytest.mark.slow
def test_no_image_is_searched_twice_by_the_two_rounds_or_a_repeated_command(scenes, monkeypatch):
    searched = []

    def find_whole_image(name, image, phrase):
        yield from ()
        searched.append(image.tobytes())
        return np.array([[1.0, 0, 0, 1, 1]])

    monkeypatch.setattr(
        "pixel_quorum.audits.findings.locating.detection.detect_objects", find_whole_image
    )
    monkeypatch.setattr("pixel_quorum.audits.findings.locating.plan.N_PILOT_IMAGES", 4)
    monkeypatch.setattr(ObjectSearch, "_prepare_networks", lambda _: None)
    monkeypatch.setattr(ObjectSearch, "_check_phrases", lambda *_: None)
    for _ in range(2):
        audit()
        boxes = parse_csv(Path("run/located_boxes.csv").read_text())
        assert len(searched) == len(set(searched)) == len(boxes) == len(scenes)


@pytest.mark.slow
def test_a_phrase_that_the_detector_would_cut_is_rejected(released_networks, caplog):
    search = ObjectSearch(None, FindingsOptions())
    for label, n_adjectives in enumerate((9, 10)):
        phrase = "small " * n_adjectives + "cat"
        search.located["classes"][str(label)] = {"phrase": phrase, "problem": None}
    assert search._prepare_networks() is None
    assert list(search._phrases) == [0] and "Remove 1 of its words" in caplog.text


@pytest.mark.slow
def test_a_worker_that_cannot_load_the_detector_leaves_the_rest_of_the_verdict(scenes, monkeypatch):
    def refuse(name, image, phrase):
        raise UsageError("The hub does not answer.")

    monkeypatch.setattr("pixel_quorum.audits.findings.locating.detection.detect_objects", refuse)
    monkeypatch.setattr(ObjectSearch, "_prepare_networks", lambda _: None)
    monkeypatch.setattr(ObjectSearch, "_check_phrases", lambda *_: None)
    monkeypatch.setattr(ObjectSearch, "locate_foregrounds", lambda *_: None)
    verdict = audit()
    assert verdict["accuracy_n"] == 2 * N_PER_CLASS
    assert "A worker has failed: The hub does not" in verdict["contexts_not_tested"][0]["reason"]


def test_the_detector_is_budgeted_by_its_own_input_and_can_be_released():
    tiny, large = (
        SimpleNamespace(input_hw=(side, side), device=torch.device("cuda")) for side in (32, 512)
    )
    program = image_text._DetectionProgram("any")
    assert program.lengths(tiny, None) == program.lengths(large, None) > 576
    network = weakref.ref(get_helper_network(torch.nn.Identity))
    assert network() is not None
    get_helper_network.cache_clear()
    assert network() is None
