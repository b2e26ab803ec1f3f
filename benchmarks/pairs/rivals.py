"""Run shapiq's estimators on recorded games, and store their held-out R² beside each game.

    python benchmarks/pairs/rivals.py runs/pairs/*/*.npz

This file imports nothing of the project, because it needs shapiq 1.8 with LightGBM, and therefore
Python 3.12. Every estimator returns the faithful Banzhaf index of order 2, which is the best fit by
players and pairs. It gets the coalitions of `banzhaf_pairs`, and the two ends for free.
"""

import json
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
from lightgbm import LGBMRegressor
from shapiq.approximator import ProxySHAP, ProxySPEX, RegressionFBII

BUDGETS = (1024, 2048)
TUNED_TREES = {"max_depth": 3, "n_estimators": 500, "learning_rate": 0.1}
"""Tuned for both proxies on other images than the reported ones."""


class RecordedSampler:
    """Gives an estimator the two ends and uniformly drawn coalitions, all with the same weight."""

    empty_coalition_index = 0

    def __init__(self, coalitions_CN: np.ndarray):
        ends_2N = np.repeat([[False], [True]], coalitions_CN.shape[1], axis=1)
        self.coalitions_matrix = np.concatenate([ends_2N, coalitions_CN])
        # A drawn coalition stands for many others, whereas an end stands only for itself.
        log_weight = np.log(2.0 ** coalitions_CN.shape[1] / len(coalitions_CN))
        self.log_sampling_adjustment_weights = np.repeat([0, log_weight], [2, len(coalitions_CN)])

    def sample(self, budget: int) -> None:
        """Keep the recorded coalitions."""


def build_estimators(n_players: int) -> dict[str, Any]:
    """Return a new estimator of each kind."""
    shared = {"n": n_players, "max_order": 2, "index": "FBII", "random_state": 0}
    trees = LGBMRegressor(**TUNED_TREES, n_jobs=1, verbose=-1, random_state=0)
    return {
        "RegressionFBII": RegressionFBII(**shared),
        "ProxySPEX": ProxySPEX(**shared, proxy_model=trees),
        "ProxySHAP": ProxySHAP(**shared, proxy_model=trees),
    }


def measure_fit(estimator: Any, game: Mapping[str, np.ndarray], budget: int) -> float:
    """Return the R² on fresh coalitions. It ignores the constant, which ProxySHAP does not fit."""
    estimator._sampler = RecordedSampler(game["coalitions"][:budget])
    value_C = np.concatenate([game["ends"], game["values"][:budget]])
    terms = estimator.approximate(len(value_C), lambda _: value_C).dict_values
    fresh_CN, fresh_C = game["fresh_coalitions"], game["fresh_values"]
    predicted_C = sum(term * fresh_CN[:, list(group)].all(1) for group, term in terms.items())
    return float(1 - np.var(fresh_C - predicted_C) / fresh_C.var())


def main() -> None:
    """Write the missing JSON file of each game, with the R² by estimator and budget."""
    for path in map(Path, sys.argv[1:]):
        if path.with_suffix(".json").exists():
            continue
        game = dict(np.load(path))
        fits: dict[str, dict[int, float]] = {}
        for budget in BUDGETS:
            for name, estimator in build_estimators(game["coalitions"].shape[1]).items():
                if name == "RegressionFBII" and budget < len(estimator.interaction_lookup):
                    continue  # It has more unknowns than coalitions.
                fits.setdefault(name, {})[budget] = measure_fit(estimator, game, budget)
        path.with_suffix(".json").write_text(json.dumps(fits), encoding="utf-8")


if __name__ == "__main__":
    main()
