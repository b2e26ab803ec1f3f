"""A table of predictions gives the same outputs in every usual form, or a message."""

from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from PIL import Image
from scipy.special import softmax

from pixel_quorum.audits.predictions.table_model import PredictionTable
from pixel_quorum.audits.verdict.prediction_import import import_predictions
from pixel_quorum.data.unpacked import Images
from pixel_quorum.errors import UsageError

NAMES = ["ant", "bee", "wasp"]
LABEL_N = np.arange(30) % 3
LOGITS_NK = 2 * np.eye(3)[LABEL_N] + np.random.default_rng(0).normal(size=(30, 3))
P_NK, PREDICTION_N = softmax(LOGITS_NK, 1), LOGITS_NK.argmax(1)
PREDICTED_NAMES = [NAMES[x] for x in PREDICTION_N]
RANK_NK, SORTED_NK = np.argsort(-P_NK), -np.sort(-P_NK)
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


def load(columns, name="table.csv", *, dataset="val", saving=(), model=(), data=(), **settings):
    """Save a table as pandas does, and return its model and the result of its import."""
    frame = pd.DataFrame(columns)
    frame.to_parquet(name) if name.endswith("parquet") else frame.to_csv(name, **dict(saving))
    command = {
        "dataset": {"_target_": f"{Images.__module__}.Images", "name": "val", "path": dataset},
        "model": {"_target_": f"{PredictionTable.__module__}.PredictionTable", "name": name},
    }
    command["dataset"] |= dict(data)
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
    "class prefix": name_columns("prob_class_{}", P_NK, "012"),
    "confidences": name_columns("conf_{}", P_NK) | {"output": PATHS},
    "one-hot labels": name_columns("class_{}", np.eye(3, dtype=int)[LABEL_N])
    | name_columns("prob_{}", P_NK),
    "highest": name_columns("logit_{}", LOGITS_NK) | {"logit_max": LOGITS_NK.max(1)},
    "stray": name_columns("{}_score", P_NK) | {"quality_score": LABEL_N / 3 + 0.3},
    "lists": {"probs": P_NK.tolist(), "label": LABEL_N},
    "indices of the columns": name_columns("p_{}", P_NK[:, ::-1], NAMES[::-1])
    | {"pred": 2 - PREDICTION_N},
    "older labels": {"probs": P_NK.tolist(), "label": [1, *LABEL_N[1:]]},
    "predicted labels": {"probs": P_NK.tolist(), "label": PREDICTED_NAMES},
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
        {"index": PREDICTION_N, "logit": LOGITS_NK.max(1), "label": LABEL_N},
        {"index": range(30), "label": PREDICTED_NAMES, "prob": P_NK.max(1)},
        {"index": 2 - PREDICTION_N, "label": PREDICTED_NAMES, "prob": P_NK.max(1)},
        {"index": list(RANK_NK), "prob": list(SORTED_NK)},
        {"label": list(np.array(NAMES)[RANK_NK[:, :2]]), "prob": list(SORTED_NK[:, :2])},
        {"label": PREDICTED_NAMES, "scores": SORTED_NK.tolist()},
        name_columns("index_{}", RANK_NK, "012") | name_columns("prob_{}", SORTED_NK, "012"),
        {"label": PREDICTED_NAMES, "score": P_NK.max(1)},
        {"label": np.roll(LABEL_N, 1), "Predicted_Species": PREDICTED_NAMES},
        {"pred": [f"LABEL_{x}" for x in PREDICTION_N], "pred_name": PREDICTED_NAMES},
        {"pred": PREDICTION_N} | name_columns("class_{}", np.eye(3, dtype=int)[LABEL_N]),
        {"pred": PREDICTION_N, "max_prob": P_NK.max(1), "true_prob": P_NK[range(30), LABEL_N]},
        {"pred": PREDICTION_N, "probs": (-np.sort(-P_NK)).tolist()},
        name_columns("pred_{}", np.argsort(-P_NK), "123")
        | name_columns("prob_{}", -np.sort(-P_NK), "123"),
    ],
)
@pytest.mark.parametrize("name", ["table.csv", "table.parquet"])
def test_classes_are_read_as_names_or_numbers(columns, name):
    assert look_up(load({"path": PATHS} | columns, name)[0]) == (PREDICTION_N.tolist(), None)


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


@pytest.mark.parametrize("name", ["table.csv", "table.parquet"])
def test_the_paths_may_be_the_index_of_a_data_frame(name):
    model, _ = load(pd.DataFrame(P_NK, index=PATHS, columns=NAMES), name)
    assert look_up(model)[1] == pytest.approx(P_NK, abs=1e-5)


def test_row_numbers_are_not_taken_for_images():
    model, _ = load({"id": range(30), "img_file": PATHS[::-1], "pred": PREDICTION_N[::-1]})
    assert look_up(model)[0] == PREDICTION_N.tolist()
    with pytest.raises(UsageError, match="a header with the column path"):
        load({"pred": PREDICTION_N})


IS_BINARY_N = LABEL_N < 2
P_nK = softmax(LOGITS_NK[IS_BINARY_N, :2], 1)


def look_up_two_classes(columns):
    """Return the predictions and the logits that a table gives for the ants and the bees."""
    frame = pd.DataFrame({"path": PATHS, "label": [NAMES[x] for x in LABEL_N]})[IS_BINARY_N]
    frame.to_csv("val/two.csv")
    model, _ = load({"path": frame["path"]} | columns, dataset="val/two.csv")
    return zip(*(model.look_up("val", key) for key in np.array(KEYS)[IS_BINARY_N]), strict=True)


@pytest.mark.parametrize(
    "columns",
    [
        {"p_ant": P_nK[:, 0]},
        {"p_bee": P_nK[:, 1]},
        {"probability": P_nK[:, 1], "label": LABEL_N[IS_BINARY_N]},
        {"prob_ant": 100 * P_nK[:, 0]},
        {"log_prob": np.log(P_nK[:, 1])},
        {"target": P_nK[:, 1]},
    ],
)
def test_a_single_score_belongs_to_the_class_that_it_names(columns):
    _, logits = look_up_two_classes(columns)
    assert softmax(np.stack(logits), 1) == pytest.approx(P_nK, abs=1e-5)


@pytest.mark.parametrize(
    "columns",
    [
        {"label": P_nK.argmax(1), "score": P_nK.max(1)},
        {"pred": 2 * P_nK.argmax(1) - 1},
        {"index": P_nK.argmax(1), "prob": P_nK.max(1)},
        {"index": P_nK.argmax(1), "logit": LOGITS_NK[IS_BINARY_N, :2].max(1)},
        {"label": P_nK.argmax(1), "score": [0.48, *P_nK.max(1)[1:]]},
        {"pred": P_nK.argmax(1), "prob": 0.9},
        {"pred": list(np.argsort(-P_nK)), "prob": list(-np.sort(-P_nK))},
    ],
)
def test_two_classes_are_read_beside_a_confidence_or_as_signs(columns):
    predictions, logits = look_up_two_classes(columns)
    assert list(predictions) == P_nK.argmax(1).tolist() and logits[0] is None


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ({"score": 7 * P_nK[:, 1]}, "their threshold is unknown"),
        ({"prob": P_nK.max(1)}, r"confidence in each row's own class.*model.scores=\[prob\]"),
        ({"prob": P_nK[:, 1], "pred": P_nK[:, 1] > 0.9}, "model.prediction=pred.*threshold="),
        ({"score": P_nK.max(1) / 3, "label": np.arange(20) // 10}, "agrees neither"),
    ],
)
def test_a_single_score_with_two_readings_is_refused(columns, message):
    with pytest.raises(UsageError, match=message):
        look_up_two_classes(columns)


@pytest.mark.parametrize("footer", [["Total", *P_NK.sum(0)], [None, "a", "b", "c"]])
def test_a_row_without_an_image_changes_no_score(footer):
    frame = pd.DataFrame({"path": PATHS} | SCORES["prefix"])
    frame = pd.concat([frame, pd.DataFrame([footer], columns=frame.columns)], ignore_index=True)
    model, result = load(frame)
    assert look_up(model)[1] == pytest.approx(P_NK, abs=1e-5)
    assert result.reading == (
        "The table is read with prob_ant, prob_bee, prob_wasp as the probabilities of the classes. "
        "Its classes are 0 = ant, 1 = bee, 2 = wasp."
    )


def rename_folders(names):
    """Give the classes other names, and return the new keys of the images."""
    for old, new in zip(NAMES, names, strict=True):
        Path("val", old).rename(Path("val", new))
    return [f"{names[label]}/{number:03}" for number, label in enumerate(LABEL_N)]


@pytest.mark.parametrize("names", [["ant", "bee", "Wasp"], ["grade1", "grade2", "grade10"]])
def test_the_order_of_another_trainer_is_asked_for_and_never_chosen(names):
    keys = rename_folders(names)
    columns = {"path": keys, "prob": P_NK.tolist()}
    with pytest.raises(UsageError, match=r"different orders.*dataset.class_names"):
        load(columns)
    assert load(columns | {"prob": P_NK[:, np.argsort(names)].tolist()})[1].warnings == []
    Path("names.txt").write_text("\n".join(names))
    _, result = load(columns, data={"class_names": "names.txt"})
    assert result.warnings == [] and f"2 = {names[2]}" in result.reading


def test_the_descriptions_of_imagenet_match_its_ids():
    keys = rename_folders(["n01440764", "n02102040", "n02979186"])
    texts = ["tench, Tinca tinca", "English springer", "cassette player: electronic equipment"]
    model, result = load({"path": keys, "label": np.array(texts)[PREDICTION_N], "prob": 0.9})
    assert [model.look_up("val", key)[0] for key in keys] == PREDICTION_N.tolist()
    assert result.warnings == []


@pytest.mark.parametrize("total", [1, 100])
@pytest.mark.parametrize("placeholder", [0, -1])
def test_the_row_of_a_failed_image_changes_no_other_row(placeholder, total):
    p_NK = np.vstack([np.full(3, placeholder), total * P_NK[1:]])
    model, result = load({"path": PATHS} | name_columns("prob_{}", p_NK))
    assert {key for _, key in result.images} == set(KEYS[1:]) and model.output == "softmax"
    assert softmax(model.look_up("val", KEYS[1])[1].numpy()) == pytest.approx(P_NK[1], abs=1e-5)


def test_the_training_rows_of_a_table_are_left_out():
    training = pd.DataFrame({"path": PATHS, "pred": LABEL_N, "set": "train"})
    held_out = training.assign(pred=PREDICTION_N, set="val")
    model, result = load(pd.concat([training, held_out]))
    assert look_up(model)[0] == PREDICTION_N.tolist() and result.warnings == []
    _, result = load(pd.concat([training[:20], held_out[20:]]))
    assert {key for _, key in result.images} == set(KEYS[20:])
    assert "leave out 20 images of the table's training split" in result.warnings[0]
    with pytest.raises(UsageError, match="marked as training images"):
        load(training)


def test_a_column_that_nearly_equals_the_labels_is_doubted():
    columns = {"path": PATHS, "label": [1, *LABEL_N[1:]]}
    assert "may hold true labels" in load(columns)[1].warnings[0]
    assert load(columns, model={"prediction": "label"})[1].warnings == []


def test_missing_doubled_and_unmatched_rows_are_counted_and_named(tmp_path):
    rows = list(zip(PATHS, PREDICTED_NAMES, strict=True))
    other = NAMES[PREDICTION_N[3] - 1]
    rows = [(PATHS[1], None), *rows[2:], rows[2], (PATHS[3], other), ("ant/gone.png", "ant")]
    _, result = load(pd.DataFrame(rows, columns=["path", "prediction"]))
    assert {key for _, key in result.images} == {KEYS[2], *KEYS[4:]}
    assert {key for _, key in result.missing} == {KEYS[0], KEYS[1], KEYS[3]}
    assert result.warnings == [
        "The figures leave out 2 images without a prediction: ant/000, bee/001.",
        "The figures leave out 1 image with several different rows: ant/003.",
        "The table has 1 row whose name fits no image: ant/gone.png.",
        "The table repeats 1 row, and each image counts once: wasp/002.png.",
    ]
    assert len((tmp_path / "run/predictions/problems.csv").read_text().splitlines()) == 6


def test_a_stated_class_that_contradicts_the_scores_needs_a_setting():
    stated = [NAMES[PREDICTION_N[0] - 1], *PREDICTED_NAMES[1:]]
    columns = {"path": PATHS, "pred": stated} | SCORES["prefix"]
    with pytest.raises(UsageError, match=r"In 1 row.*model.prediction=pred.*model.scores"):
        load(columns)
    model, result = load(columns, model={"scores": list(SCORES["prefix"])})
    assert look_up(model)[0] == PREDICTION_N.tolist() and "In 1 row" in result.warnings[0]
    assert look_up(load(columns, model={"prediction": "pred"})[0])[0][0] == NAMES.index(stated[0])


def test_a_stated_class_that_contradicts_sigmoids_is_ignored_only_for_several_labels():
    stated = [NAMES[PREDICTION_N[0] - 1], *PREDICTED_NAMES[1:]]
    columns = {"path": PATHS, "pred": stated} | name_columns("prob_{}", np.sqrt(P_NK))
    with pytest.raises(UsageError, match=r"In 1 row.*model.prediction=pred.*model.scores"):
        load(columns)
    labels = [str(NAMES[:2]), *(str([NAMES[label]]) for label in LABEL_N[1:])]
    pd.DataFrame({"path": PATHS, "label": labels}).to_csv("val/list.csv", index=False)
    assert "The scores are judged" in load(columns, dataset="val/list.csv")[1].warnings[0]


@pytest.mark.parametrize(
    ("columns", "message"),
    [
        ({"camera": LABEL_N}, "No column holds predictions"),
        ({"prob": list(SORTED_NK), "label": LABEL_N}, "sorted in every row"),
        ({"prob": list(P_NK[:, ::-1]), "label": PREDICTED_NAMES}, "label is not the class with"),
        (SCORES["prefix"] | {"predicted_kind": "ant"}, "model.prediction=predicted_kind"),
        ({"label": LABEL_N}, "equals the labels"),
        ({"label": LABEL_N, "result": PREDICTION_N}, "label and result both hold classes"),
        ({"pred_vit": LABEL_N, "pred_resnet": PREDICTION_N}, "hold different predictions"),
        (name_columns("prob_{}", P_NK[:, 1:], "12"), "Save the score of every class"),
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


@pytest.mark.parametrize(
    ("predictions", "message"),
    [
        (np.arange(30) // 10 + 1, "counts from 1"),
        (np.array(["ant", "bee", "hornet"])[PREDICTION_N], "never predicts wasp.* hornet"),
    ],
)
def test_a_surplus_class_that_may_stand_for_a_class_of_the_data_is_refused(predictions, message):
    columns = {"path": PATHS, "pred": predictions}
    with pytest.raises(UsageError, match=message):
        load(columns)
    assert load(columns, label_check="warn")[1].warnings


@pytest.mark.parametrize("predictions", [[3, *PREDICTION_N[1:]], ["fly", *PREDICTED_NAMES[1:]]])
def test_a_surplus_class_beside_all_classes_of_the_data_is_a_mistake(predictions):
    model, _ = load({"path": PATHS, "pred": predictions})
    assert look_up(model)[0] == [3, *PREDICTION_N[1:]]


def test_a_name_that_two_classes_share_is_no_prediction():
    Path("names.txt").write_text("crane\ncrane\nwasp")
    keys = rename_folders(["0", "1", "2"])
    columns = {"path": keys, "pred": np.array(["crane", "crane", "wasp"])[LABEL_N]}
    _, result = load(columns, data={"class_names": "names.txt"})
    assert sorted(key for _, key in result.missing) == sorted(np.array(keys)[LABEL_N < 2])


def test_a_table_that_counts_from_1_is_read_with_the_given_outputs():
    _, result = load({"path": PATHS, "pred": PREDICTION_N + 1}, data={"class_outputs": [1, 2, 3]})
    assert "1 = ant, 2 = bee" in result.reading and not result.warnings
