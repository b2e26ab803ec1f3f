"""Print what is known about each real data set, beside what the verdict says.

    python -m benchmarks.real_data clones/ work/ --seeds 1 2 3

A missing repository is named with its address. Models and finished verdicts are kept in the second
folder, and an interrupted audit continues. Delete `<data set>/verdicts.json` to audit again.

Unlike this command, some of the manual's audits of PlantVillage, PACS and BAR tested no concepts
and skipped most cues, and no audit of PACS located objects.
"""

from pathlib import Path
from typing import Any

from benchmarks.support.commands import Results

from .audits import audit_model, build_parser
from .sets import SETS
from .training import measure_class_accuracies


def summarise_verdict(verdict: dict[str, Any], folder: Path) -> str:
    """Return the top of a verdict, its thresholds, its groups and the IDs of its findings."""
    sentences = [verdict["headline"], *verdict["warnings"]]
    sentences += [
        f"The threshold {gain['threshold']} gives {gain['accuracy'][1]:.1%}."
        for gain in verdict["better_thresholds"]
    ]
    paintings = {
        f"{link.parent.name}/{link.stem}"
        for link in folder.glob("audit/*/*")
        if "art_painting" in link.resolve().parts
    }
    for group in verdict["failure_groups"]:
        keys = {key for _, key in group["images"]}
        share = f", {len(keys & paintings) / len(keys):.0%} of them paintings" if paintings else ""
        sentences.append(f"A group by {group['kind']} has {len(keys)} images{share}.")
    findings = ", ".join(finding["id"] for finding in verdict["findings"]) or "none"
    n_untested = len(verdict["contexts_not_tested"])
    return " ".join([*sentences, f"Findings: {findings}. Untested contexts: {n_untested}."])


def compare_with_test(verdict: dict[str, Any], test: dict[str, float]) -> str:
    """Return each class's accuracy in the audit, under its stress tests, and on the test images."""
    parts = []
    for record in verdict["classes"]:
        name = record["class"]
        stress = [
            f"{entry['stress_removed']:.0%}"
            for entry in verdict["findings"]
            if entry["class"] == name and entry.get("stress_removed") is not None
        ]
        parts.append(
            f"{name} {record['accuracy']:.0%} / {', '.join(stress) or '-'} / {test[name]:.0%}"
        )
    return f"Audit / stress test / test split: {'; '.join(sorted(parts))}."


def main() -> None:
    """Print a row for each data set and seed."""
    parser = build_parser(__doc__)
    parser.add_argument("--sets", nargs="+", choices=SETS, default=list(SETS))
    parser.add_argument("--seeds", nargs="+", type=int, default=[0])
    parser.add_argument("--set", nargs="*", default=[], help="Further settings of the audits.")
    options = parser.parse_args()
    print("| data | seed | what is known | what the verdict says |\n|---|---|---|---|")
    for name in options.sets:
        folder = options.work / name
        results = Results(folder / "verdicts.json")
        for seed in options.seeds:
            verdict = results.compute_once(
                " ".join([str(seed), *options.set]), audit_model, options, name, seed
            )
            text = summarise_verdict(verdict, folder)
            if (folder / "test").is_dir():
                arguments = (folder / "test", folder / f"seed{seed}.pth")
                test = results.compute_once(f"test {seed}", measure_class_accuracies, *arguments)
                text += f" {compare_with_test(verdict, test)}"
            print(f"| {name} | {seed} | {SETS[name].known} | {text} |", flush=True)


if __name__ == "__main__":
    main()
