"""Measure the verdict on the birds benchmark, given only class folders.

For each model, the program prints whether the background is a finding, and how well the reported
error slices match the two true ones: landbirds on the sea, and waterbirds in the forest. Two
baselines get the same images and labels.

    python -m benchmarks.verdict cub/images scenes/ runs/birds --seeds 301 302 303 304 305
    python -m benchmarks.verdict cub/images scenes/ runs/birds --seeds 201 202 --bias 0.5 --heads 4

`benchmarks.birds_data` describes the two folders. An interrupted run continues.

The manual's figures add `--groups 1` to the first command, and use `--seeds 401 --bias 0.5 --heads
5 --groups 2` without the bias. Those five models share their images, so they give no false positive
rate.
"""

import argparse
import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
from scipy.special import expit
from sklearn.decomposition import PCA
from sklearn.mixture import GaussianMixture

from benchmarks.audits.birds_data import (
    BACKGROUNDS,
    CLASSES,
    build_benchmark,
    build_parser,
    read_split,
)
from benchmarks.audits.findings import measure_search
from pixel_quorum.audits.findings.options import FindingsOptions
from pixel_quorum.audits.findings.results import StoredFindings
from pixel_quorum.audits.verdict.results import build_verdict
from pixel_quorum.studies.base import AggregationOptions

N_FIRST_IMAGES = 10
N_PRINCIPAL_COMPONENTS = 32
MIXTURE_SETTINGS = [(n_slices, weight) for n_slices in (2, 3, 5) for weight in (0, 1, 3, 10)]
"""The slices for each class, and the weight of the prediction beside the embedding."""

Group = tuple[list[str], set[str]]
"""The keys of a group's images from the most typical on, and the keys that belong to the group."""


def score_groups(groups: Sequence[Group], true_groups: Sequence[set[str]]) -> dict[str, float]:
    """Return the precision of the first images and the recall, averaged over the true groups.

    As in Domino, each true group is matched with the group whose first images fit it best.
    """
    scores = [
        max(
            (
                (
                    len(truth.intersection(ranked[:N_FIRST_IMAGES])) / N_FIRST_IMAGES,
                    len(truth & members) / len(truth),
                    len(truth & members) / max(1, len(members)),
                )
                for ranked, members in groups
            ),
            default=(0.0, 0.0, 0.0),
        )
        for truth in true_groups
    ]
    names = ("precision_at_10", "recall", "precision")
    return dict(zip(names, np.mean(scores, 0).round(3).tolist(), strict=True))


def run_baselines(stored: StoredFindings, true_groups: Sequence[set[str]]) -> dict[str, Any]:
    """Score the images of lowest confidence in their label, and an error-aware Gaussian mixture.

    Both are favoured: the first is told the size of the true groups, and the second is reported
    with whichever of `MIXTURE_SETTINGS` is best for this model.
    """
    rows = stored.evidence
    key_n, label_n = np.array(rows["key"].to_pylist()), np.asarray(rows["label"])
    sign_n = np.where(np.asarray(rows["prediction"]) == label_n, 1, -1)
    margin_n = sign_n * np.asarray(rows["log_odds"])
    embeddings_nD = np.array(rows["embedding"].to_pylist(), float)
    unsure: list[Group] = []
    for label, truth in enumerate(true_groups):
        ranked = key_n[label_n == label][np.argsort(margin_n[label_n == label])].tolist()
        unsure.append((ranked, set(ranked[: len(truth)])))
    mixtures = [
        [
            group
            for is_class_n in (label_n == 0, label_n == 1)
            for group in fit_slices(
                key_n[is_class_n], embeddings_nD[is_class_n], margin_n[is_class_n], *setting
            )
        ]
        for setting in MIXTURE_SETTINGS
    ]
    scores = [score_groups(groups, true_groups) for groups in mixtures]
    return {
        "lowest confidence": score_groups(unsure, true_groups),
        "mixture": max(scores, key=lambda score: sum(score.values())),
        "mixture, median setting": {
            name: float(np.median([score[name] for score in scores])) for name in scores[0]
        },
    }


def fit_slices(
    key_n: np.ndarray, embeddings_nD: np.ndarray, margin_n: np.ndarray, n_slices: int, weight: float
) -> list[Group]:
    """Cluster the images of one class by their embeddings and predictions, as Domino does."""
    reduced_nD = PCA(N_PRINCIPAL_COMPONENTS, random_state=0).fit_transform(embeddings_nD)
    # A Gaussian ignores the scale of a dimension, so the prediction is weighted by repeating it.
    inputs_nD = np.hstack([reduced_nD, *[expit(margin_n)[:, None]] * int(weight)])
    mixture = GaussianMixture(
        n_slices, covariance_type="diag", reg_covar=1e-3, n_init=3, random_state=0
    ).fit(inputs_nD)
    membership_nS = mixture.predict_proba(inputs_nD)
    # Many memberships round to 1, and the images with the lowest margin then come first.
    return [
        (
            key_n[np.lexsort((margin_n, -membership_nS[:, number].round(6)))].tolist(),
            set(key_n[membership_nS.argmax(1) == number]),
        )
        for number in range(n_slices)
    ]


def measure_model(
    data: Path, weights: Path, out: Path, arguments: argparse.Namespace
) -> dict[str, Any]:
    """Compute the verdict on one model, and compare it with the truth."""
    overrides = [f"dataset={data / 'audit'}", "dataset.boxes=none", f"out={out}"]
    model = ["model=resnet18", f"model.weights={weights}", "model.preprocessing=release"]
    stored, cost = measure_search(
        [*overrides, *model, *arguments.settings],
        FindingsOptions(groups=arguments.groups),
    )
    verdict = build_verdict(str(out), stored.evidence, stored, AggregationOptions())
    result: dict[str, Any] = {
        "accuracy": round(verdict.accuracy or 0, 3),
        "findings": [f"{entry.id} ({entry.summary['impact']})" for entry in verdict.findings],
        "contexts not tested": len(stored.untested_contexts),
        "error slices": [group.description for group in verdict.failure_groups],
        "seconds": cost["seconds"],
    }
    if arguments.bias == 0.5:
        return result
    true_groups = [
        {
            row["path"].removeprefix("audit/").removesuffix(".jpg")
            for row in read_split(data, "audit")
            if row["class_name"] == name and row["background"] != usual
        }
        for name, usual in zip(CLASSES, BACKGROUNDS, strict=True)
    ]
    keys = [[key for _, key in group.images] for group in verdict.failure_groups]
    ours = score_groups([(ranked, set(ranked)) for ranked in keys], true_groups)
    return result | {"groups": {"verdict": ours, **run_baselines(stored, true_groups)}}


def main() -> None:
    """Measure each model that has no result yet, and print all results."""
    parser = build_parser(__doc__)
    parser.add_argument("--seeds", type=int, nargs="+", required=True)
    parser.add_argument("--heads", type=int, default=1, help="The models for each seed's images.")
    parser.add_argument("--groups", type=int, default=FindingsOptions.groups, help="For cues.")
    parser.add_argument("--settings", nargs="*", default=[], help="Such as cluster.threads=1.")
    arguments = parser.parse_args()
    results = {}
    for seed in arguments.seeds:
        data = arguments.out / f"bias-{arguments.bias}-seed-{seed}"
        all_weights = build_benchmark(
            arguments.birds,
            arguments.scenes,
            data,
            seed=seed,
            bias=arguments.bias,
            heads=arguments.heads,
        )
        for weights in all_weights:
            out = data / f"run-{weights.stem}"
            file = out / "result.json"
            if not file.exists():
                result = measure_model(data, weights, out, arguments)
                file.write_text(json.dumps(result), "utf8")
            results[f"seed {seed}, {weights.stem}"] = json.loads(file.read_text("utf8"))
    for name, result in results.items():
        print(f"{name}: {result}")
    scores = [result["groups"] for result in results.values() if "groups" in result]
    for method, columns in scores[0].items() if scores else ():
        means = {name: np.mean([score[method][name] for score in scores]) for name in columns}
        print(method, ", ".join(f"{name} {value:.2f}" for name, value in means.items()))


if __name__ == "__main__":
    main()
