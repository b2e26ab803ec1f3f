"""The accuracy after a leak is corrected for which images are left, or it is not given."""

import numpy as np
import pyarrow as pa
import pytest

from pixel_quorum.audits.similarity.leaks import Copy, LeakSearch, _find_shared_names
from pixel_quorum.audits.verdict.sentences import format_verdict
from tests.audits.verdict.generated_rows import find_copies, judge_rows, predict


def split_by_image(seed):
    """Half of the subjects have three images and 55% accuracy, and the others one image and 90%."""
    rng = np.random.default_rng(seed)
    subject_N = np.repeat(np.arange(1200), np.tile([1, 3], 600))
    is_trained_N = rng.random(len(subject_N)) < 0.6
    subject_n = subject_N[~is_trained_N]
    is_leaked_n = np.isin(subject_n, subject_N[is_trained_N])
    is_easy_n = rng.random(1200)[subject_n] < np.where(subject_n % 2, 0.55, 0.9)
    label_n = subject_n // 2 % 2
    shared = [[("toy", str(index))] for index in np.flatnonzero(is_leaked_n)]
    return judge_rows(
        label_n,
        predict(label_n, is_easy_n | (is_leaked_n & (rng.random(len(label_n)) < 0.6))),
        subjects=subject_n.tolist(),
        leaks=LeakSearch(n_training=1400, copies=(), shared_subjects=shared),
    )


def test_the_corrected_interval_covers_the_truth_although_the_clean_images_are_easy():
    truth, verdicts = (0.9 + 3 * 0.55) / 4, [split_by_image(seed) for seed in range(30)]
    plain, corrected = (
        sum(rate.low <= truth <= rate.high for rate in rates)
        for rates in zip(
            *((x.leaks.accuracy_without, x.corrected_accuracy) for x in verdicts), strict=True
        )
    )
    assert corrected >= 27 and plain <= 3
    assert all(x.corrected_accuracy.value <= x.accuracy for x in verdicts)
    _, low, high = verdicts[0].corrected_accuracy
    assert verdicts[0].problems[0].text.endswith(f"between {low:.1%} and {high:.1%}.")


def test_many_copies_without_known_subjects_give_no_reassuring_number():
    label_n = np.arange(380) % 2
    verdict = judge_rows(label_n, predict(label_n), leaks=find_copies(range(167)))
    text = " ".join(format_verdict(verdict).split())
    assert verdict.corrected_accuracy is None and "on new data is unknown" in text
    assert "Corrected" not in text and "213" not in text


def search_names(keys, training_keys, pairs=()):
    shared_names = _find_shared_names(
        *(pa.table({"key": x, "labels": [["sign"]] * len(x)}) for x in (keys, training_keys))
    )
    copies = [Copy("toy", own, "train", other, 1.0) for own, other in pairs]
    return LeakSearch(n_training=len(training_keys), copies=copies, shared_names=shared_names)


@pytest.mark.parametrize(("n_copies", "is_suspected"), [(80, True), (8, False)])
def test_tracks_are_suspected_from_the_names_of_copies_but_batches_are_not(n_copies, is_suspected):
    label_n = np.arange(400) % 2
    keys, training = ([f"{i % 20:05}_{i + start:05}" for i in range(400)] for start in (0, 400))
    leaks = search_names(keys, training, zip(keys[:n_copies], training, strict=False))
    verdict = judge_rows(label_n, predict(label_n), keys=keys, leaks=leaks)
    if not is_suspected:
        assert verdict.suspected_subjects is None
        return
    setting, _, n_subjects, _, evidence, n_shared = verdict.suspected_subjects
    assert (setting, n_subjects, evidence, n_shared) == ("^[^-_. ]+", 20, "copies", 400)
    assert verdict.problems[0].check == "subjects" and verdict.corrected_accuracy is None


def test_a_number_that_restarts_in_each_class_is_shared_only_within_its_class():
    audited = pa.table({"key": ["1_a", "2_a"], "labels": [["stop"], ["yield"]]})
    training = pa.table({"key": ["1_b", "2_b"], "labels": [["Stop"], ["stop"]]})
    assert _find_shared_names(audited, training)["^[^-_. ]+"] == ["1"]


def test_sources_among_single_names_are_no_subjects():
    keys = [f"{i % 9}_{i}" if i < 180 else f"{i}_0" for i in range(270)]
    label_n, is_right_n = np.arange(270) % 3, np.array([key[:2] != "4_" for key in keys])
    assert judge_rows(label_n, predict(label_n, is_right_n), keys=keys).suspected_subjects is None


def test_a_prefix_of_a_third_of_all_images_is_no_patient():
    keys = [f"{'NORMAL2-IM' if i % 3 else 'IM'}-{i:04}-0001" for i in range(200)]
    keys += [f"person{i // 2}_virus_{i}" for i in range(300)]
    label_n = (np.arange(500) >= 200).astype(int)
    is_right_n = np.array([not key.startswith("NORMAL2") for key in keys])
    assert judge_rows(label_n, predict(label_n, is_right_n), keys=keys).suspected_subjects is None


@pytest.mark.parametrize(
    ("prefix", "likeness", "decision"),
    [("C{}", 1, "blocked"), ("C{}", 0, "clear"), ("{:c}", 1, "clear")],
)
def test_shared_ids_whose_images_look_alike_block_but_shared_words_do_not(
    prefix, likeness, decision
):
    rng, slide_n = np.random.default_rng(0), np.arange(240) % 24
    keys = [f"{prefix.format(97 + slide)}_{index}" for index, slide in enumerate(slide_n)]
    embedding_nD = likeness * rng.normal(size=(24, 32))[slide_n] + rng.normal(size=(240, 32))
    verdict = judge_rows(
        slide_n % 2,
        predict(slide_n % 2),
        keys=keys,
        columns={"embedding": list(embedding_nD.astype(np.float32))},
        leaks=search_names(keys, [f"{key}0" for key in keys]),
    )
    assert verdict.decision == decision
