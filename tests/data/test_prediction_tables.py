"""A table of predictions gives the same outputs in every usual form, or a message."""

import numpy as np
import pandas as pd
import pytest
from PIL import Image
from scipy.special import softmax

from pipeline.data.unpacked import Images
from pipeline.errors import UsageError
from pipeline.models.prediction_table import PredictionTable
from pipeline.studies.verdict.prediction_import import import_predictions

NAMES = ["ant", "bee", "wasp"]
LABEL_N = np.arange(30) % 3
LOGITS_NK = 2 * np.eye(3)[LABEL_N] + np.random.default_rng(0).normal(size=(30, 3))
P_NK, PREDICTION_N = softmax(LOGITS_NK, 1), LOGITS_NK.argmax(1)
PREDICTED_NAMES = [NAMES[x] for x in PREDICTION_N]
KEYS = [f"{NAMES[label]}/{number:03}" for number, label in enumerate(LABEL_N)]
PATHS = [f"{key}.png" for key in KEYS]


@pytest.fixture(autouse=True)
def images(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for path in PATHS:
        (tmp_path / "val" / path).parent.mkdir(parents=True, exist_ok=True)
        Image.new("L", (4, 4)).save(tmp_path / "val" / path)


def name_columns(pattern, values_NK, names=NAMES):
    return {pattern.format(name): column for name, column in zip(names, values_NK.T, strict=True)}


def load(columns, name="table.csv", *, dataset="val", saving=(), model=(), **settings):
    """Save a table as pandas does, and return its model and the result of its import."""
    frame = pd.DataFrame(columns)
    frame.to_parquet(name) if name.endswith("parquet") else frame.to_csv(name, **dict(saving))
    command = {
        "dataset": {"_target_": f"{Images.__module__}.Images", "name": "val", "path": dataset},
        "model": {"_target_": f"{PredictionTable.__module__}.PredictionTable", "name": name},
    }
    command["model"] |= dict(model)
    result = import_predictions({**command, "out": "run", "label_check": "stop"} | settings)
    return PredictionTable(name=name, matched=result.model["matched"]).load(), result


def look_up(model):
    predictions, logits = zip(*(model.look_up("val", key) for key in KEYS), strict=True)
    return list(predictions), None if logits[0] is None else softmax(np.stack(logits), 1)


SCORES = {
    "prefix": name_columns("prob_{}", P_NK),
    "suffix": name_columns("{} Score", 100 * P_NK),
    "other order": name_columns("p_{}", P_NK[:, ::-1], ["WASP", "Bee", "ant"]),
    "bare": name_columns("{}", P_NK) | {"age": LABEL_N + 30.5, "loss": 1 - P_NK.max(1)},
    "bare logits": name_columns("{}", LOGITS_NK),
    "numbered": name_columns("logit{}", LOGITS_NK, "012") | {"pred": PREDICTION_N},
    "numbers": name_columns("{}", P_NK, "012"),
    "lists": {"probs": P_NK.tolist(), "label": LABEL_N},
    "arrays": {"logits": list(LOGITS_NK)},
    "percent": {f"P({x})": [f"{p:.4%}" for p in P_NK[:, k]] for k, x in enumerate(NAMES)},
    "tensors": {f"{x}_score": [f"tensor({p})" for p in P_NK[:, k]] for k, x in enumerate(NAMES)},
}


@pytest.mark.parametrize("name", ["table.csv", "table.parquet"])
@pytest.mark.parametrize("form", SCORES)
def test_scores_are_read_in_every_usual_form(form, name):
    model, result = load({"path": PATHS} | SCORES[form], name)
    predictions, p_NK = look_up(model)
    assert predictions == PREDICTION_N.tolist() and (result.images, result.warnings) == (None, [])
    assert p_NK == pytest.approx(P_NK, abs=1e-5)
    assert "age" not in model.output_columns


@pytest.mark.parametrize(
    "saving",
    [
        {"sep": ";", "decimal": ",", "encoding": "utf-8-sig", "lineterminator": "\r\n"},
        {"sep": "\t", "encoding": "utf-16", "index": False},
        {"decimal": ",", "float_format": "%.5E"},
    ],
)
def test_a_spreadsheet_changes_no_score(saving):
    model, _ = load({"File Name": PATHS} | SCORES["prefix"], saving=saving)
    assert look_up(model)[1] == pytest.approx(P_NK, abs=1e-5)


@pytest.mark.parametrize(
    "columns",
    [
        {"prediction": PREDICTED_NAMES, "label": [NAMES[x] for x in LABEL_N]},
        {"Predicted Class": [name.upper() for name in PREDICTED_NAMES], "score": P_NK.max(1)},
        {"y_pred": PREDICTION_N.astype(float), "confidence": P_NK.max(1)},
        {"label": PREDICTION_N},
    ],
)
def test_classes_are_read_as_names_or_numbers(columns):
    assert look_up(load({"path": PATHS} | columns)[0]) == (PREDICTION_N.tolist(), None)


@pytest.mark.parametrize(
    "paths",
    [
        [f"/mnt/other/val/{path}" for path in PATHS],
        [f"C:\\data\\val\\{path}".replace("/", "\\") for path in PATHS],
        [path.rpartition("/")[2] for path in PATHS],
        list(range(30)),
    ],
)
def test_images_are_found_by_the_ends_of_their_paths(paths):
    model, _ = load({"image": paths[::-1], "pred": PREDICTION_N[::-1]})
    assert look_up(model)[0] == PREDICTION_N.tolist()


@pytest.mark.parametrize(("column", "scored"), [("p_ant", 0), ("p_bee", 1), ("probability", 1)])
def test_a_single_score_belongs_to_the_class_that_it_names(column, scored):
    kept = LABEL_N < 2
    pd.DataFrame({"path": PATHS, "label": [NAMES[x] for x in LABEL_N]})[kept].to_csv("val/two.csv")
    p_nK = softmax(LOGITS_NK[kept, :2], 1)
    model, _ = load({"path": np.array(PATHS)[kept], column: p_nK[:, scored]}, dataset="val/two.csv")
    logits_nK = np.stack([model.look_up("val", key)[1] for key in np.array(KEYS)[kept]])
    assert softmax(logits_nK, 1) == pytest.approx(p_nK, abs=1e-5)


def test_missing_doubled_and_unmatched_rows_are_counted_and_named(tmp_path):
    rows = list(zip(PATHS, PREDICTED_NAMES, strict=True))
    other = NAMES[PREDICTION_N[3] - 1]
    rows = [(PATHS[1], None), *rows[2:], rows[2], (PATHS[3], other), ("ant/gone.png", "ant")]
    _, result = load(pd.DataFrame(rows, columns=["path", "prediction"]))
    assert {key for _, key in result.images} == {KEYS[2], *KEYS[4:]}
    assert result.warnings == [
        "The figures leave out 2 images without a prediction: ant/000, bee/001.",
        "The figures leave out 1 image with several different rows: ant/003.",
        "The table has 1 row whose name fits no image: ant/gone.png.",
        "The table repeats 1 row, and each image counts once: wasp/002.png.",
    ]
    assert len((tmp_path / "run/predictions/problems.csv").read_text().splitlines()) == 6


def test_a_stated_class_that_contradicts_the_scores_is_reported():
    stated = [NAMES[PREDICTION_N[0] - 1], *PREDICTED_NAMES[1:]]
    columns = {"path": PATHS, "pred": stated} | SCORES["prefix"]
    assert "In 1 row" in load(columns)[1].warnings[0]
    assert look_up(load(columns, model={"prediction": "pred"})[0])[0][0] == NAMES.index(stated[0])


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ({"camera": LABEL_N}, "No column holds predictions"),
        ({"label": LABEL_N}, "equals the labels"),
        ({"pred": (LABEL_N + 1) % 3}, "100% with the classes in another order"),
        ({"pred": ["cat"] * 30}, "has the classes cat, but those of the data are called ant"),
        ({"score": P_NK[:, 0]}, "only the score score, but the data has 3 classes"),
        (SCORES["prefix"] | {"prob_ant": ["#VALUE!", *P_NK[1:, 0]]}, "prob_ant.*#VALUE!"),
        (SCORES["bare logits"] | {"age": LABEL_N + 30.5}, "not all named after classes"),
        ({"path": [f"{x}.jpg" for x in range(100, 130)], "pred": LABEL_N}, "no usable row"),
    ],
)
def test_a_table_that_cannot_be_judged_is_refused_with_its_cause(columns, message):
    with pytest.raises(UsageError, match=message):
        load({"path": PATHS} | columns)


def test_a_column_of_predictions_is_never_the_label():
    columns = {"path": PATHS, "class": PREDICTED_NAMES}
    with pytest.raises(UsageError, match="class would be both the label and the prediction"):
        load(columns, "val/all.csv", dataset="val/all.csv")
    columns["y_true"] = [NAMES[x] for x in LABEL_N]
    model, _ = load(columns, "val/all.csv", dataset="val/all.csv", model={"prediction": "class"})
    assert look_up(model)[0] == PREDICTION_N.tolist()


def test_a_threshold_needs_scores():
    with pytest.raises(UsageError, match="A threshold needs scores"):
        load({"path": PATHS, "pred": PREDICTION_N}, threshold=0.3)
