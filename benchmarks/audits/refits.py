"""Published ways to refit the last layer of a two-class model, as baselines for `repair`.

Each is a logistic regression with its own weights for the images. Like `repair`, each chooses among
six settings by the worst group in four-fold cross-validation. The settings, and the groups by which
the methods without group labels choose, were chosen on the seeds 0 to 2 of the birds benchmark.
"""

from collections.abc import Callable, Sequence
from itertools import product
from typing import NamedTuple

import numpy as np
from scipy.optimize import minimize
from scipy.special import expit
from sklearn.model_selection import StratifiedKFold

N_FOLDS = 4
PENALTIES = (3e-4, 5e-4, 1e-3, 2e-3, 3e-3, 5e-3)
"""The weights of the ridge penalty, for features whose variances add up to 1."""
HIGH_LOSS_SHARE = 0.1


class Images(NamedTuple):
    """The features, labels and true backgrounds of images, and the original log-odds of class 1."""

    features_ND: np.ndarray
    label_N: np.ndarray
    background_N: np.ndarray
    log_odds_N: np.ndarray

    def select(self, indices: np.ndarray) -> Images:
        """Return some of the images."""
        return Images(*(values[indices] for values in self))

    @property
    def margin_N(self) -> np.ndarray:
        """The original log-odds of each image's label."""
        return self.log_odds_N * (2 * self.label_N - 1)


def group_by_truth(images: Images) -> np.ndarray:
    """Return the group of each image by its class and its true background."""
    return 2 * images.label_N + images.background_N


def group_by_loss(images: Images) -> np.ndarray:
    """Divide each class into its images of highest loss and the rest."""
    return 2 * images.label_N + (_rank_by_loss(images) < HIGH_LOSS_SHARE)


def weigh_classes(images: Images, _: float) -> np.ndarray:
    """Give both classes the same weight."""
    return 1 / np.bincount(images.label_N)[images.label_N]


def weigh_as_afr(images: Images, gamma: float) -> np.ndarray:
    """Weigh images by how unlikely the original model finds their label (Qiu et al., 2023)."""
    return weigh_classes(images, 0) * np.exp(-gamma * expit(images.margin_N))


def weigh_as_evals(images: Images, share: float) -> np.ndarray:
    """Keep as many images of highest as of lowest loss in each class (Ghaznavi et al., 2024)."""
    rank_N = _rank_by_loss(images)
    return weigh_classes(images, 0) * ((rank_N < share) | (rank_N > 1 - share))


def weigh_as_dfr(images: Images, _: float) -> np.ndarray:
    """Give the four true groups the same weight (Kirichenko et al., 2023)."""
    group_N = group_by_truth(images)
    return 1 / np.bincount(group_N)[group_N]


class Refit(NamedTuple):
    """One baseline.

    Attributes:
        weigh: Takes images and the method's parameter, and returns the weight of each image.
        settings: The pairs of that parameter and a penalty among which the method chooses.
        group: Returns the groups by whose worst accuracy it chooses.
        is_anchored: Whether the penalty pulls towards the original layer instead of zero.
    """

    weigh: Callable[[Images, float], np.ndarray]
    settings: Sequence[tuple[float, float]]
    group: Callable[[Images], np.ndarray]
    is_anchored: bool = False

    def tune_and_predict(self, train: Images, test: Images) -> np.ndarray:
        """Choose a setting on the first images, fit it to them, and classify the second."""
        group_N = self.group(train)
        folds = StratifiedKFold(N_FOLDS, shuffle=True, random_state=0)

        def cross_validate(setting: tuple[float, float]) -> tuple[float, float]:
            """Return the worst and the mean accuracy of the groups."""
            class_N = np.empty_like(group_N)
            for fit, held_out in folds.split(group_N, group_N):
                class_N[held_out] = self.predict(
                    train.select(fit), train.select(held_out), *setting
                )
            accuracy_G = np.bincount(group_N, class_N == train.label_N) / np.bincount(group_N)
            return accuracy_G.min(), accuracy_G.mean()

        return self.predict(train, test, *max(self.settings, key=cross_validate))

    def predict(self, train: Images, test: Images, parameter: float, penalty: float) -> np.ndarray:
        """Fit one setting to the first images, and classify the second."""
        weight_N = self.weigh(train, parameter)
        weight_N = weight_N / weight_N.sum()
        centre_D = train.features_ND.mean(0)
        scale = (train.features_ND - centre_D).std()
        train_NE, test_NE = (
            np.column_stack([(images.features_ND - centre_D) / scale, np.ones(len(images.label_N))])
            for images in (train, test)
        )
        ridge_E = np.concatenate([np.full(len(centre_D), penalty * len(centre_D)), [0]])

        def compute_loss(change_E: np.ndarray) -> tuple[float, np.ndarray]:
            """Return the penalised cross-entropy and its gradient."""
            logit_N = self.is_anchored * train.log_odds_N + train_NE @ change_E
            loss = weight_N @ (np.logaddexp(0, logit_N) - train.label_N * logit_N)
            gradient_E = (weight_N * (expit(logit_N) - train.label_N)) @ train_NE
            return loss + ridge_E @ change_E**2 / 2, gradient_E + ridge_E * change_E

        change_E = minimize(compute_loss, np.zeros(len(ridge_E)), jac=True, method="L-BFGS-B").x
        return (self.is_anchored * test.log_odds_N + test_NE @ change_E > 0).astype(int)


def _rank_by_loss(images: Images) -> np.ndarray:
    """Return each image's place in its class, from 0 for the highest loss to 1 for the lowest."""
    rank_N = np.empty(len(images.label_N))
    for is_class_N in (images.label_N == 0, images.label_N == 1):
        ranks = images.margin_N[is_class_N].argsort().argsort()
        rank_N[is_class_N] = (ranks + 0.5) / len(ranks)
    return rank_N


AFR_SETTINGS = list(product((4, 5, 6), (3e-4, 1e-3)))
REFITS = {
    "class-balanced refit": Refit(
        weigh_classes, [(0, penalty / 300) for penalty in PENALTIES], group_by_loss
    ),
    "AFR": Refit(weigh_as_afr, AFR_SETTINGS, group_by_loss, is_anchored=True),
    "EVaLS": Refit(weigh_as_evals, list(product((0.09, 0.1, 0.12), (3e-4, 1e-3))), group_by_loss),
    "AFR, tuned on true groups": Refit(weigh_as_afr, AFR_SETTINGS, group_by_truth, True),
    "DFR": Refit(weigh_as_dfr, [(0, penalty) for penalty in PENALTIES], group_by_truth),
}
