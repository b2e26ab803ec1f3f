"""Test whether all labels are off by one number, as with a background class or labels from 1."""

from collections import Counter

import numpy as np
from scipy.special import bdtrc

from .class_orders import ClassOrders
from .classified_sample import ClassifiedSample
from .label_agreement import Alternative
from .significance import compute_sign_e_value

MIN_SHIFTED_ACCURACY = 0.25
MIN_GAIN_RATIO = 4
"""A shift must make this share of the images correct, and this many times as many as before."""
CONFUSION_RATE = 0.05
"""How often a sound model with many classes may take an image for the next class."""
SIGNIFICANCE_LEVEL = 0.003
"""Two of two images reach this level among 1,000 classes, and six of six among three."""
MAX_LOST_SHARE = 0.01
"""A shift may leave this share of the labels without an output. That rules out a bias in grades."""
MIN_OUTPUTS_FOR_ONE_CLASS = 100
"""With this many outputs, a model that always gives one answer hardly hits a label's neighbour."""
GAPS_ADVICE = (
    " First compare the dataset's classes with the model's, because some may be shifted by another "
    "number. In that case, list the output of each label in that setting."
)


def find_shift(sample: ClassifiedSample) -> tuple[Alternative | None, bool]:
    """Return a clear shift, if any, and whether classes that the dataset lacks may explain it."""
    labels = sample.label_N.tolist()
    if not labels or sample.classes.attribute is not None:
        return None, False
    # A label without an output is not sampled, so every sampled label has one.
    output_N = np.array([sample.get_outputs(label)[0] for label in labels])
    offset_N = np.array([sample.predict(image) for image in range(len(sample))]) - output_N
    ((shift, _),) = Counter(offset_N.tolist()).most_common(1)
    order = {
        label: tuple(output + shift for output in sample.get_outputs(label))
        for label in range(max(*labels, *sample.size_by_label) + 1)
    }
    was_correct_N, is_correct_N = sample.mark_correct(), sample.mark_correct(order=order)
    if not shift or not _is_clear(sample, shift, output_N, was_correct_N, is_correct_N):
        return None, False

    orders = ClassOrders(sample)
    # Gaps change the offset from class to class, so they show at the first or the last class.
    ends = (offset_N[output_N == end] for end in (output_N.min(), output_N.max()))
    first, last = (Counter(offsets.tolist()).most_common(1)[0][0] for offsets in ends)
    may_have_gaps = 0 in (first, last) or (orders.lacks_classes and not first == shift == last)
    shifts = {outputs[0] - label for label in labels if (outputs := order[label])}
    if len(shifts) == 1 and sample.data.listed_outputs is None:
        fix = f'Add "dataset.class_outputs=label{shifts.pop():+}" to the settings.'
    else:
        fix = orders.format_fix({label: x for label, x in order.items() if label in orders.names})
    reason = "the model has a background class" if shift > 0 else "the labels count from 1"
    alternative = Alternative(
        cause=f"The labels seem to be shifted by {shift:+} against the model's outputs"
        f"{f', as when {reason}' * (abs(shift) == 1)}.",
        fix=fix + GAPS_ADVICE * may_have_gaps,
        was_correct_N=was_correct_N,
        is_correct_N=is_correct_N,
        e_value=compute_sign_e_value(is_correct_N.astype(int) - was_correct_N),
        is_far_better=True,
        is_promising=False,
        misnames_outputs=True,
        may_be_weakness=False,
    )
    return alternative, may_have_gaps


def _is_clear(
    sample: ClassifiedSample,
    shift: int,
    output_N: np.ndarray,
    was_correct_N: np.ndarray,
    is_correct_N: np.ndarray,
) -> bool:
    """Return whether neither chance nor a weak or biased model explains the gain of a shift."""
    n_outputs, n_correct = sample.model.n_classes, int(is_correct_N.sum())
    if n_correct < max(MIN_SHIFTED_ACCURACY * len(sample), MIN_GAIN_RATIO * was_correct_N.sum()):
        return False
    from_one = sample.data.counts_labels_from_one
    sizes = Counter[int]()
    for label, size in sample.size_by_label.items():
        for index in sample.data.list_classes_of(label - from_one)[:1]:
            sizes.update(dict.fromkeys(sample.get_outputs(index)[:1], size))
    n_lost = sum(size for output, size in sizes.items() if not 0 <= output + shift < n_outputs)
    if n_lost > MAX_LOST_SHARE * sizes.total():
        return False
    is_neighbour = abs(shift) == 1
    has_several_classes = len(set(output_N[is_correct_N])) > 1
    if not (has_several_classes or (is_neighbour and n_outputs >= MIN_OUTPUTS_FOR_ONE_CLASS)):
        return False
    if is_neighbour and max(sizes, default=0) == n_outputs:  # The last label has no output yet.
        return True
    p_value = bdtrc(n_correct - 1, len(sample), max(CONFUSION_RATE, 1 / n_outputs))
    return bool(p_value < SIGNIFICANCE_LEVEL)
