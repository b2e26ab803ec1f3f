"""Compare `pixel-quorum repair` with published refits of the last layer on the birds benchmark.

All methods get the same 600 images, and are judged on the 600 test images. The repair runs twice:
with class folders only, and with a table that has the true background as a column.

    python -m benchmarks.worst_group cub/images scenes/ runs/birds --seeds 301 302 303 304 305
    python -m benchmarks.worst_group cub/images scenes/ runs/birds-50 --seeds 306 --model resnet50
    python -m benchmarks.worst_group cub/images scenes/ runs/birds --seeds 401 --bias 0.5

`benchmarks.birds_data` describes the two folders. A search that `benchmarks.verdict` has left in
the same directory is reused, and an interrupted run continues.

The baselines are our own weighted logistic regressions, not their authors' code. DFR weights the
groups instead of averaging L1 fits to balanced subsets, and EVaLS chooses its setting by groups
from the loss. All settings were developed on the seeds 0 to 2, with ResNet-18.
"""

import argparse
import csv
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import timm
from safetensors.numpy import load_file

from benchmarks.audits.birds_data import (
    BACKGROUNDS,
    CLASSES,
    build_benchmark,
    build_parser,
    embed_images,
    read_split,
)
from benchmarks.audits.findings import measure_search
from benchmarks.audits.refits import REFITS, Images, group_by_truth
from pixel_quorum import load_findings, load_repair
from pixel_quorum.audits.findings.options import FindingsOptions
from pixel_quorum.audits.findings.rows import MANIFEST_PATH
from pixel_quorum.audits.repair.result import RepairResult
from pixel_quorum.jobs import repair

N_RESAMPLES = 2000
SEARCH_OPTIONS = FindingsOptions(concepts=0, groups=1)
"""The repair needs only the contexts, so the search for concepts and cues is cut short."""


def compute_log_odds(weights: str | Path, model: str, features_ND: np.ndarray) -> np.ndarray:
    """Return the log-odds of class 1 under the last layer of a saved timm model."""
    tensors, head = load_file(weights), timm.models.get_pretrained_cfg(model).classifier
    return np.diff(features_ND @ tensors[f"{head}.weight"].T + tensors[f"{head}.bias"])[:, 0]


def load_images(data: Path, split: str, model: str, weights: Path) -> Images:
    """Return the features and the truth of a split. The features are computed only once."""
    rows, file = read_split(data, split), data / f"{split}.npy"
    if not file.exists():
        network = timm.create_model(model, num_classes=2, checkpoint_path=weights).eval()
        np.save(file, embed_images(network, [data / row["path"] for row in rows]))
    features_ND = np.load(file)
    return Images(
        features_ND,
        np.array([CLASSES.index(row["class_name"]) for row in rows]),
        np.array([BACKGROUNDS.index(row["background"]) for row in rows]),
        compute_log_odds(weights, model, features_ND),
    )


def run_repair(
    data: Path, weights: Path, arguments: argparse.Namespace, *, has_column: bool
) -> RepairResult:
    """Repair all findings of a model. Without any, both contexts are repaired nevertheless."""
    dataset, out = data / "audit", data / f"run-{weights.stem}"
    if has_column:
        dataset, out = data / "backgrounds.csv", data / "run-column"
        with dataset.open("w", newline="", encoding="utf8") as file:
            rows = [list(row.values())[:3] for row in read_split(data, "audit")]
            csv.writer(file).writerows([("path", "label", "background"), *rows])
    shared = [f"out={out}", *arguments.settings]
    if not (out / MANIFEST_PATH).exists():
        model = [
            f"model={arguments.model}",
            f"model.weights={weights}",
            "model.preprocessing=release",
        ]
        measure_search(
            [f"dataset={dataset}", "dataset.boxes=none", *model, *shared], SEARCH_OPTIONS
        )
    ids = [finding.id for finding in load_findings(out).findings] or ["context-0", "context-1"]
    choices = [f"findings=[{','.join(ids)}]", f"groups=[{'background' * has_column}]"]
    choices.append("dataset.identity=none")
    with suppress(SystemExit):  # A refusal is a result too.
        repair.main.job(repair.main.settings([*choices, *shared, "tracking=disabled"]))
    return load_repair(out)


def measure_seed(seed: int, arguments: argparse.Namespace) -> dict[str, Any]:
    """Return which test images of each group every method gets right, and what `repair` said."""
    data, model = arguments.out / f"bias-{arguments.bias}-seed-{seed}", arguments.model
    file = data / "worst_group.json"
    if file.exists():
        return json.loads(file.read_text("utf8"))
    (weights,) = build_benchmark(
        arguments.birds, arguments.scenes, data, seed=seed, bias=arguments.bias, model=model
    )
    test = load_images(data, "test", model, weights)
    predictions = {"no repair": test.log_odds_N > 0}
    repairs = {"repair, class folders": run_repair(data, weights, arguments, has_column=False)}
    if arguments.bias != 0.5 and not arguments.folders_only:
        repairs["repair, true groups"] = run_repair(data, weights, arguments, has_column=True)
        train = load_images(data, "audit", model, weights)
        predictions |= {name: refit.tune_and_predict(train, test) for name, refit in REFITS.items()}
    reports = {}
    for name, report in repairs.items():
        # Without new weights, the user keeps the original model.
        predictions[name] = compute_log_odds(report.weights or weights, model, test.features_ND) > 0
        gain = [report.numbers[f"worst_group/change{end}"] for end in ("", "_low", "_high")]
        reports[name] = {"decision": report.decision, "status": report.status, "gain": gain}
    by_group_GN = np.argsort(group_by_truth(test), kind="stable").reshape(4, -1)
    hits = {
        name: (class_N == test.label_N)[by_group_GN].astype(int).tolist()
        for name, class_N in predictions.items()
    }
    result = {"hits": hits, "reports": reports}
    file.write_text(json.dumps(result), "utf8")
    return result


def print_table(results: Sequence[Mapping[str, Any]]) -> None:
    """Print means over the seeds. The 95% intervals resample the test images, but not the seeds."""
    hits = {name: np.array([one["hits"][name] for one in results]) for name in results[0]["hits"]}
    *shape, n = hits["no repair"].shape
    count_RSGN = np.random.default_rng(0).multinomial(n, [1 / n] * n, (N_RESAMPLES, *shape))
    count_RSGN[0] = 1  # The first resample is the sample itself.
    rates = {name: (count_RSGN * hit_SGN).mean(3) for name, hit_SGN in hits.items()}
    ours_R = rates["repair, class folders"].min(2).mean(1)
    print("method | worst group | mean accuracy | lead of the repair with class folders")
    for name, rate_RSG in rates.items():
        worst_R = rate_RSG.min(2).mean(1)
        columns = (worst_R, rate_RSG.mean((1, 2)), ours_R - worst_R)
        cells = [format_percent([x_R[0], *np.quantile(x_R, [0.025, 0.975])]) for x_R in columns]
        print(name, *cells, sep=" | ")


def format_percent(estimate: Sequence[float]) -> str:
    """Format a fraction and its interval in percent."""
    return "{:.1f} [{:.1f}, {:.1f}]".format(*(100 * value for value in estimate))


def main() -> None:
    """Measure each seed that has no result yet, and print all results."""
    parser = build_parser(__doc__)
    parser.add_argument("--seeds", type=int, nargs="+", required=True)
    parser.add_argument("--model", default="resnet18", help="Each model needs its own `out`.")
    parser.add_argument("--folders-only", action="store_true", help="Runs only the first repair.")
    parser.add_argument("--settings", nargs="*", default=[], help="Such as cluster.threads=1.")
    arguments = parser.parse_args()
    results = [measure_seed(seed, arguments) for seed in arguments.seeds]
    for seed, result in zip(arguments.seeds, results, strict=True):
        for name, report in result["reports"].items():
            before_G, after_G = (
                100 * np.mean(result["hits"][key], 1) for key in ("no repair", name)
            )
            print(
                f"seed {seed}, {name}: {report['decision']} ({report['status']}), with a reported "
                f"gain of {format_percent(report['gain'])}. On the test images, the worst group "
                f"gains {after_G.min() - before_G.min():.1f}, and the mean "
                f"{after_G.mean() - before_G.mean():.1f}."
            )
    print_table(results)


if __name__ == "__main__":
    main()
