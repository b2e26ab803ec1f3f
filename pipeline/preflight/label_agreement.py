"""Test whether a model agrees with its labels, or whether another set-up agrees far better.

The sample grows in steps, and only while another class order or preprocessing looks promising.
Each alternative is compared with the configured set-up on the same images, by a sign test that may
be repeated after every step. A fitted order is judged only on images that it was not fitted to.
"""

from dataclasses import dataclass

import numpy as np
import torch
from scipy.special import bdtr, bdtrc
from torch import Tensor

from ..data.classes.class_matching import ClassMapping
from .class_orders import ClassOrders
from .classified_sample import ClassifiedSample
from .preprocessing import Variant, list_variants
from .significance import SIGNIFICANCE_LEVEL, compute_sign_e_value

IMAGES_PER_STEP = 32
MAX_IMAGES = 512
MIN_IMAGES = 8
MIN_IMAGES_PER_CLASS = 3
"""An order is reported, or ruled out for a poor model, only after this many turns."""
MAX_ORDER_FACTOR = 4
"""A conclusive order of a less accurate model is fitted to this many times as many turns."""
MAX_IMAGES_FOR_CHANCE = 64
GOOD_ACCURACY = 0.9
"""From this accuracy on, no better set-up is expected."""
SOUGHT_GAIN = 0.2
"""An alternative is followed while it may still raise the accuracy by this much."""
MIN_GAIN = 0.15
"""Another set-up is far better if it raises the accuracy on the sample by this much."""
MIN_GAIN_OF_MOVED_CLASSES = 0.6
"""An order that moves few classes is far better if it gains this much on their images."""
MIN_CLEAR_ACCURACY = 0.7
"""A model that reaches this accuracy under another set-up is not merely weak."""
MAX_LOST_CLASS_ACCURACY = 0.2
"""Colours that restore a class from below this accuracy do more than weaken a shortcut."""
MIN_UNDERTRAINED_ENTROPY = 0.8
"""Above this relative entropy, a gain from more contrast may only show too short a training."""
E_VALUE_TO_STOP = 500
E_VALUE_OF_VARIANT = 100
"""This keeps the level of 5% for the five or so variants that suit a sound model equally well."""
E_VALUE_TO_WARN = 20
"""This much evidence against a stated fact causes a warning."""
MIN_MOVED_IMAGES = 3
"""An order with gaps needs no test if it corrects this many images."""
MIN_SORTED_CLASSES = 5
"""The best outputs of this many classes hardly ever ascend by chance."""
RUNNER_UP_SHARE = 0.02
"""A model that confuses two classes still has the label among this share of its top outputs."""
MAX_UNRELATED_ACCURACY = 0.1
MAX_RELATIVE_ENTROPY = 0.95
"""Above this mean entropy, as a fraction of log K, the softmax hardly prefers any class."""
ESTIMATED_OUTPUTS_ADVICE = (
    "These outputs are estimated from the predictions, so compare them with the dataset's list of "
    "classes. If the model has class names, dataset.class_names=<file> can name each label instead."
)


@dataclass(frozen=True, kw_only=True)
class Alternative:
    """Another class order or preprocessing, compared with the configured set-up.

    Attributes:
        cause: A sentence that says what seems to be wrong.
        fix: A sentence with the setting that applies the alternative.
        variant: The other preprocessing, or None for another order.
        was_correct_N: Whether each image is classified correctly as configured.
        is_correct_N: The same under the alternative.
        e_value: The evidence that the alternative is better; see `compute_sign_e_value`.
        is_far_better: Whether the gain is large.
        is_promising: Whether more images may show a large gain.
        explains_spare_outputs: Whether it shows which of the model's classes the dataset lacks.
            Nothing supports the configured order then, so less evidence is needed.
        misnames_outputs: Whether the labels are shifted or ImageNet's outputs have the dataset's
            names. No further evidence is needed then.
        may_be_weakness: Whether a weak or biased model could show the same gain.
        is_flawless: Whether it is an exchange of classes that leaves no mistake.
    """

    cause: str
    fix: str
    variant: Variant | None = None
    was_correct_N: np.ndarray
    is_correct_N: np.ndarray
    e_value: float
    is_far_better: bool
    is_promising: bool
    explains_spare_outputs: bool = False
    misnames_outputs: bool = False
    may_be_weakness: bool
    is_flawless: bool = False

    @property
    def is_significant(self) -> bool:
        """Whether its large gain is hardly due to chance."""
        return self.is_far_better and self.e_value >= E_VALUE_TO_WARN

    @property
    def is_conclusive(self) -> bool:
        """Whether it overrules even a fact that is given or recorded."""
        needed = E_VALUE_TO_STOP if self.variant is None else E_VALUE_OF_VARIANT
        is_proven = self.e_value >= needed or self.explains_spare_outputs or self.misnames_outputs
        return self.is_far_better and is_proven and not self.may_be_weakness

    def describe(self) -> str:
        """Return the cause and the counts behind it."""
        doubt = " A weak or biased model can show such a gain too." if self.may_be_weakness else ""
        return (
            f"{self.cause} With that change, {self.is_correct_N.sum()} instead of "
            f"{self.was_correct_N.sum()} of {len(self.is_correct_N)} sampled images are correct."
            f"{doubt}"
        )


def find_better_setup(
    sample: ClassifiedSample, *, tries_preprocessing: bool = True
) -> Alternative | None:
    """Grow a sample from its first step, and return the best alternative if it is far better."""
    if not len(sample):
        return None
    orders = ClassOrders(sample)
    if (named := _compare_imagenet_order(sample, orders)) is not None:
        return named
    if len(set(sample.label_N)) < 2:  # A constant answer would be perfect.
        return None
    variants = _screen_variants(sample) if tries_preprocessing else []
    n_for_orders = MIN_IMAGES_PER_CLASS * len(orders.names)
    if n_for_orders > MAX_IMAGES or not orders.are_possible:
        n_for_orders = 0
    while True:
        alternatives = _compare_orders(sample, orders)
        variants.sort(
            key=lambda item: (
                -_measure_label_probability(sample, item),
                len(item.changes) - item.swaps_colours,
            )
        )
        alternatives += [_compare_variant(sample, variant) for variant in variants]
        best = max(
            (x for x in alternatives if x.is_conclusive or x.is_significant or x.is_flawless),
            key=lambda item: (item.is_correct_N.sum(), not item.may_be_weakness),
            default=None,
        )
        promising = [item for item in alternatives if item.is_promising]
        variants = [item.variant for item in promising if item.variant]
        needs_turns = len(sample) < n_for_orders
        if best and best.is_conclusive and best.is_correct_N.mean() >= GOOD_ACCURACY:
            is_open = needs_turns or len(sample) <= IMAGES_PER_STEP
        elif best and best.is_conclusive and best.variant is None and n_for_orders:
            is_open = (
                len(sample) < MAX_ORDER_FACTOR * n_for_orders or best.e_value < E_VALUE_TO_STOP
            )
        else:
            is_doubtful = sample.mark_correct().mean() < 0.5 or orders.lacks_classes
            is_poor = sample.mark_correct().mean() < MAX_UNRELATED_ACCURACY or is_at_chance(sample)
            may_be_chance = len(sample) < MAX_IMAGES_FOR_CHANCE and is_poor
            is_open = bool(promising) or (is_doubtful and needs_turns) or may_be_chance
        may_grow = len(sample) < MAX_IMAGES and not sample.is_out_of_passes
        if not (is_open and may_grow and sample.grow(IMAGES_PER_STEP, variants)):
            return best


def is_at_chance(sample: ClassifiedSample, variant: Variant | None = None) -> bool:
    """Return whether the predictions would do about as well if they were shuffled."""
    if not _can_be_judged(sample) or sample.classes.attribute is not None:
        return False
    gain = sample.mark_correct(variant).mean() - _measure_chance(sample, variant)
    return not beats_chance(sample, variant) and bool(gain < MIN_GAIN)


def beats_chance(sample: ClassifiedSample, variant: Variant | None = None) -> bool:
    """Return whether significantly more images are right than with shuffled predictions."""
    n_correct = int(sample.mark_correct(variant).sum())
    p_value = bdtrc(n_correct - 1, len(sample), _measure_chance(sample, variant))
    return bool(p_value <= SIGNIFICANCE_LEVEL)


def is_undecided(logits_NK: Tensor) -> bool:
    """Return whether the softmax hardly prefers any class, as that of an untrained network."""
    return measure_relative_entropy(logits_NK) > MAX_RELATIVE_ENTROPY


def measure_relative_entropy(logits_NK: Tensor) -> float:
    """Return the mean entropy of the softmax, as a fraction of its maximum."""
    entropy_N = torch.special.entr(logits_NK.softmax(1)).sum(1)
    return float(entropy_N.mean() / np.log(logits_NK.shape[1]))


def _measure_chance(sample: ClassifiedSample, variant: Variant | None) -> float:
    """Return the mean accuracy of shuffled predictions."""
    prediction_N = np.array([sample.predict(image, variant) for image in range(len(sample))])
    return float(np.mean([np.isin(prediction_N, sample.get_outputs(x)) for x in sample.label_N]))


def _can_be_judged(sample: ClassifiedSample) -> bool:
    """Return whether there are enough images. On one class, a constant answer would be perfect."""
    return len(sample) >= MIN_IMAGES and len(set(sample.label_N)) > 1


def _screen_variants(sample: ClassifiedSample) -> list[Variant]:
    """Return the variants that correct enough mistakes. Most are dropped after a few images."""
    mistakes = np.flatnonzero(~sample.mark_correct()).tolist()
    error_rate = len(mistakes) / len(sample)
    if error_rate <= 1 - GOOD_ACCURACY or not _can_be_judged(sample):
        return []
    needed_share = min(SOUGHT_GAIN / error_rate, 0.7)

    def passes(variant: Variant) -> bool:
        """Classify the mistakes and then the other images, until the variant has clearly failed."""
        n_corrected = n_lost = 0
        for n_tried, image in enumerate(mistakes, 1):
            if sample.is_out_of_passes:
                return False
            n_corrected += sample.is_correct(image, variant)
            if bdtr(n_corrected, n_tried, needed_share) < SIGNIFICANCE_LEVEL:
                return False
        for image in sorted(set(range(len(sample))) - set(mistakes)):
            if sample.is_out_of_passes or n_lost >= n_corrected:
                return False
            n_lost += not sample.is_correct(image, variant)
        return True

    return list(filter(passes, list_variants(sample.model.preprocessing)))


def _measure_label_probability(sample: ClassifiedSample, variant: Variant) -> float:
    """Return the summed probability of the correct predictions, which breaks ties of accuracy."""
    top_N = sample.collect_logits(variant).softmax(1).amax(1).numpy()
    return float(top_N[sample.mark_correct(variant)].sum())


def _compare_variant(sample: ClassifiedSample, variant: Variant) -> Alternative:
    """Compare another preprocessing with the configured one."""
    was_correct_N, is_correct_N = sample.mark_correct(), sample.mark_correct(variant)
    gain_N, label_N = is_correct_N.astype(int) - was_correct_N, sample.label_N
    # A wrong preprocessing costs whole classes. A shortcut costs only the images that contradict
    # it, and other colours may happen to weaken it. Seeing more of the image does not.
    restores_class = any(
        was_correct_N[label_N == label].mean() <= MAX_LOST_CLASS_ACCURACY
        and gain_N[label_N == label].mean() >= 0.5
        for label in set(label_N)
    )
    is_decisive = restores_class or variant.is_crop
    may_weaken_shortcut = variant.hides_more or not is_decisive or gain_N.mean() < SOUGHT_GAIN
    # More contrast can help an undertrained model, and shifted colours can favour rare classes.
    is_undertrained = (
        variant.raises_contrast
        and is_correct_N.mean() < MIN_CLEAR_ACCURACY
        and measure_relative_entropy(sample.collect_logits()) > MIN_UNDERTRAINED_ENTROPY
    )
    helps_only_rare_classes = np.average(gain_N, weights=sample.weight_N) < gain_N.mean() / 3
    is_untrained = is_undecided(sample.collect_logits(variant))
    return Alternative(
        cause=f"The model does far better with other preprocessing ({variant.name}).",
        fix=variant.format_fix(),
        variant=variant,
        was_correct_N=was_correct_N,
        is_correct_N=is_correct_N,
        e_value=compute_sign_e_value(gain_N),
        # A variant that leaves the model guessing beats a model that a shortcut misleads.
        is_far_better=bool(gain_N.mean() >= MIN_GAIN) and not is_at_chance(sample, variant),
        is_promising=_is_promising(gain_N),
        may_be_weakness=any(
            (is_undertrained, helps_only_rare_classes, may_weaken_shortcut, is_untrained)
        ),
    )


def _compare_imagenet_order(sample: ClassifiedSample, orders: ClassOrders) -> Alternative | None:
    """Return ImageNet's order if the predictions confirm what the names suggest."""
    if (order := orders.find_imagenet_order()) is None:
        return None
    was_correct_N, is_correct_N = sample.mark_correct(), sample.mark_correct(order=order)
    gain_N = is_correct_N.astype(int) - was_correct_N
    if gain_N.mean() < MIN_GAIN:
        return None
    has_own_names = sample.data.has_own_names and not sample.data.list_unmatched_names()
    return Alternative(
        cause=f"The model seems to predict ImageNet's classes ({orders.format_examples(order)}).",
        fix='Add "dataset.class_names=imagenet" to the settings.'
        if has_own_names
        else orders.format_fix(order),
        was_correct_N=was_correct_N,
        is_correct_N=is_correct_N,
        e_value=compute_sign_e_value(gain_N),
        is_far_better=True,
        is_promising=False,
        misnames_outputs=True,
        may_be_weakness=False,
    )


def _compare_orders(sample: ClassifiedSample, orders: ClassOrders) -> list[Alternative]:
    """Compare the usual orders and the best-fitting order with the configured order."""
    if not orders.are_possible or sample.classes.attribute is not None:
        return []
    logits_NK, label_N = sample.collect_logits(), sample.label_N
    probability_NK = logits_NK.softmax(1).numpy()
    was_correct_N = sample.mark_correct()
    is_untrained = is_undecided(logits_NK)
    is_runner_up_N = sample.rank_labels() < RUNNER_UP_SHARE * logits_NK.shape[1]

    def compare(order: ClassMapping, held_out_N: np.ndarray | None = None) -> Alternative:
        """Judge an order. A fitted order gets its evidence from the held-out results."""
        is_correct_N = sample.mark_correct(order=order)
        gain_N = is_correct_N.astype(int) - was_correct_N
        tested_gain_N = gain_N if held_out_N is None else held_out_N.astype(int) - was_correct_N
        class_gains = np.array([gain_N[label_N == c].mean() for c in orders.list_moved(order)])
        is_clear_exchange = bool(class_gains.mean() >= MIN_GAIN_OF_MOVED_CLASSES)
        # A model that mistakes one class for another gains on that class alone.
        n_improved = (class_gains >= MIN_GAIN).sum()
        is_one_sided = n_improved < 2 or n_improved <= len(class_gains) / 2
        is_accurate = is_clear_exchange and is_correct_N.mean() >= MIN_CLEAR_ACCURACY
        is_long = n_improved >= MIN_SORTED_CLASSES and is_correct_N.mean() >= 0.5
        has_gaps = bool(is_accurate or is_long) and orders.has_only_gaps(order)
        has_gaps &= bool((gain_N > 0).sum() >= MIN_MOVED_IMAGES)
        e_value = compute_sign_e_value(tested_gain_N)
        is_subset = orders.lacks_classes and max(map(max, order.values())) >= len(orders.names)
        # The first classes of a model may be the right ones, and hard to tell from later ones.
        is_confusion = is_subset and is_runner_up_N[gain_N > 0].sum() > 0.75 * (gain_N > 0).sum()
        is_confusion &= was_correct_N.mean() >= MAX_UNRELATED_ACCURACY
        cause, fix = "The model's classes seem to be in another order than the labels", ""
        if is_subset:
            cause = (
                f"The dataset seems to have a subset of the model's {logits_NK.shape[1]:,} "
                f"classes that is numbered from {min(orders.list_outputs())}"
            )
            fix = f"{orders.describe_doubts(order, is_correct_N)} {ESTIMATED_OUTPUTS_ADVICE}"
        return Alternative(
            cause=f"{cause} ({orders.format_examples(order)}).",
            fix=orders.format_fix(order) + fix,
            was_correct_N=was_correct_N,
            is_correct_N=is_correct_N,
            e_value=e_value,
            is_far_better=is_clear_exchange or bool(gain_N.mean() >= MIN_GAIN),
            is_promising=is_clear_exchange or _is_promising(gain_N),
            explains_spare_outputs=has_gaps or (is_subset and e_value >= E_VALUE_TO_WARN),
            may_be_weakness=bool((is_one_sided and not has_gaps) or is_confusion or is_untrained),
            is_flawless=bool(is_correct_N.all()) and orders.is_exchange(order) and not is_untrained,
        )

    alternatives = [compare(order) for order in orders.list_usual() if orders.list_moved(order)]
    if orders.list_moved(fitted := orders.fit(label_N, probability_NK)):
        alternatives.append(compare(fitted, orders.mark_correct_held_out(probability_NK)))
    return alternatives


def _is_promising(gain_N: np.ndarray) -> bool:
    """Return whether there is a gain that lies within two standard errors of `SOUGHT_GAIN`."""
    upper_bound = gain_N.mean() + 2 * gain_N.std() / np.sqrt(len(gain_N))
    return bool(gain_N.mean() > 0 and upper_bound >= SOUGHT_GAIN)
