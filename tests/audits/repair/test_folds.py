"""The images of one unit share a fold, so that a repair is judged on unseen subjects."""

from pixel_quorum.analysis.statistics.units import Units, group_images
from pixel_quorum.audits.findings.rows import ImageRecord
from pixel_quorum.audits.repair.plan import NO_FOLD, divide_into_folds

SUBJECTS = [0, 0, "b", None, None, "c", "b", 0]
IMAGES = [ImageRecord("s", str(i), str(i), 0, "", int(i > 5)) for i in range(len(SUBJECTS))]
UNITS = Units(subjects=group_images({("s", str(i)): name for i, name in enumerate(SUBJECTS)}))


def test_the_images_of_one_subject_share_a_fold_across_classes():
    assert list(divide_into_folds(IMAGES, UNITS, ()).values()) == [0, 0, 1, 2, 3, 0, 1, 0]


def test_a_subject_from_which_a_cue_was_estimated_judges_nothing():
    folds = divide_into_folds(IMAGES, UNITS, [IMAGES[2]])
    assert list(folds.values()) == [0, 0, NO_FOLD, 1, 2, 3, NO_FOLD, 0]
