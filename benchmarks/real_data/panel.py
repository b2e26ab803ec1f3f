"""Audit sound and flawed models, and count how often the decision is right.

    python -m benchmarks.real_data.panel clones/ work/ --prepare
    python -m benchmarks.real_data.panel clones/ work/

Each model is a last layer on a released ResNet-18. The first command prints its accuracy on
separate images, which shows whether it is sound before any audit. The second command audits the
models at the default settings, as far as the verdict, and prints the decisions. It keeps the rows,
so a repetition only applies the present rules.

`panel_cases` defines the models. Each is audited on 100 to 600 images at 128 pixels. The birds and
the mark are pasted. The separate images of the bones, of COVID and of the published malaria share
the flaws of the audited images. The steel is split by file number, because the audit blocked a
random split for its overlapping crops.

A sound model was trained on other subjects, and each of its classes has a recall of at least 85% on
the separate images.
"""

import argparse
import csv
from pathlib import Path

import numpy as np

from benchmarks.support.commands import measure_command
from pixel_quorum.api.audits import load_audit_result

from .audits import ROOT, build_command, build_parser
from .last_layers import FeatureStore, fit_last_layer, flatten, locate, read_lesions, save_network
from .panel_cases import CASES
from .sets import Parts

AUDITED_PARTS = ("train", "val")


def lay_out(options: argparse.Namespace, name: str, parts: Parts) -> Path:
    """Return class folders of links, or for the lesions a list that has their IDs too."""
    folder = options.work / "panel" / name / "images"
    images = [
        (part, label, file)
        for part in AUDITED_PARTS
        for label, files in parts[part].items()
        for file in files
    ]
    for part, label, file in images:
        (folder / part / label).mkdir(parents=True, exist_ok=True)
        if not (link := folder / part / label / file.name).is_symlink():
            link.symlink_to(file)
    if name != "lesions":
        return folder
    _, lesions = read_lesions(locate(options.sources, name))
    with folder.with_suffix(".csv").open("w", newline="", encoding="utf-8") as stream:
        rows = [(file, label, part, lesions[file]) for part, label, file in images]
        csv.writer(stream).writerows([("path", "label", "split", "lesion_id"), *rows])
    return folder.with_suffix(".csv")


def prepare_model(store: FeatureStore, parts: Parts, weights: Path) -> str:
    """Fit and save a model, and return its accuracy and lowest recall on the separate images."""
    (train_files, train_label_N), (test_files, label_N) = map(
        flatten, (parts["train"], parts["test"])
    )
    layer = fit_last_layer(store.read(train_files), train_label_N)
    if not weights.exists():
        save_network(layer, weights)
    is_right_N = layer.predict(store.read(test_files)) == label_N
    lowest_recall = min(is_right_N[label_N == label].mean() for label in np.unique(label_N))
    return f"{is_right_N.mean():.0%}, {lowest_recall:.0%}"


def main() -> None:
    """Print a row for each model."""
    parser = build_parser(__doc__)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES))
    parser.add_argument("--prepare", action="store_true", help="Fit the models, but audit none.")
    options = parser.parse_args()
    store = FeatureStore(options.work)
    print("| half | model | known flaw | accuracy, lowest recall | decision | first problem |")
    print("|---|---|---|---|---|---|")
    for name in options.cases:
        case, folder = CASES[name], options.work / "panel" / name
        parts = case.divide(options.sources)
        data, weights, out = lay_out(options, name, parts), folder / "weights.pth", folder / "run"
        cells = [case.half, case.description, " or ".join(case.flaws) or "none"]
        cells.append(prepare_model(store, parts, weights))
        if not options.prepare:
            if not (out / "report" / "verdict.json").exists():
                command = build_command(data, weights, out, "findings.budget=auto")
                measure_command(ROOT, command, folder / "log")
            verdict = load_audit_result(str(out))
            first = next((x for x in verdict.problems if x.severity != "note"), None)
            cells += [verdict.decision, f"{first.check}: {first.title}" if first else ""]
        print(f"| {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
