"""Measure the cost of `pixel-quorum audit`, and check its sets with a plain PyTorch loop.

    python -m benchmarks.audit photos/ --model resnet50 --images 500 --release ../old --out bench
    python -m benchmarks.audit photos/ --model resnet50 --run runs/photos --steps check greedy

Steps:
    audit: Runs the whole command, and measures its wall time, its peak memory, and the CPU time of
        all its processes while they compute the evidence, the removal sets and the controls.
    release: Measures the CPU time that one more image adds to `run` in another checkout.
    check: Evaluates every reported set again, with the network as its library loads it.
    greedy: Runs exact greedy search under the same rule, as a plain batched fp32 loop.

Finished steps and images are stored in `<out>/benchmark.json` and are not computed again. The model
is a name of timm or of the Hugging Face hub. Run nothing else on the machine meanwhile.
"""

import argparse
import math
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import torch
from torch import Tensor

from benchmarks.commands import Results, measure_command
from benchmarks.turns import describe_machine
from pipeline.analysis.report.image_reader import RunImageReader
from pipeline.audits.evidence.rows import AUDIT
from pipeline.core.storage import open_rows

STEPS = ("audit", "release", "check", "greedy")
ROOT = Path(__file__).resolve().parents[1]
ROWS_PER_BATCH = 16
N_RESAMPLES = 10_000
EVIDENCE_ANNOUNCEMENT = "Searching "
"""The start of the line that an audit prints once its model and its fast copy are ready."""

Row = Mapping[str, Any]


class PlainModel:
    """A classifier as timm or transformers loads it, with maskings that are written out here."""

    def __init__(self, name: str):
        self.is_timm = "/" not in name
        if self.is_timm:
            import timm

            self.network: Any = timm.create_model(name, pretrained=True).eval()
        else:
            from transformers import AutoModelForImageClassification

            self.network = AutoModelForImageClassification.from_pretrained(name).eval()

    @torch.inference_mode()
    def compute_probabilities(
        self, reader: RunImageReader, row: Row, masking: str, sets: Sequence[Sequence[int]]
    ) -> Tensor:
        """Run the network in fp32 on an image of which only some players are visible.

        Each of the B sets lists the visible players of one pass, and all must have the same size.
        `masking` is `zero`, `black` or `token_drop`. The result holds the probabilities (B, K).
        """
        image_CHW = reader.view.image_CHW
        regions_HW = reader.compute_regions(dict(row))
        visible_BHW = torch.from_numpy(np.stack([np.isin(regions_HW, players) for players in sets]))
        batches = visible_BHW.split(ROWS_PER_BATCH)
        if masking == "token_drop":
            logits = [self._run_on_tokens(image_CHW, batch_BHW) for batch_BHW in batches]
        else:
            mean_C, std_C = (torch.tensor(reader.preprocessing[name]) for name in ("mean", "std"))
            fill_C11 = {"zero": 0 * mean_C, "black": -mean_C / std_C}[masking][:, None, None]
            images = (torch.where(batch_BHW[:, None], image_CHW, fill_C11) for batch_BHW in batches)
            logits = [self._run_on_pixels(images_BCHW) for images_BCHW in images]
        return torch.cat(logits).double().softmax(1)

    def _run_on_pixels(self, images_BCHW: Tensor) -> Tensor:
        """Return the logits of a batch of images."""
        return self.network(images_BCHW) if self.is_timm else self.network(images_BCHW).logits

    def _run_on_tokens(self, image_CHW: Tensor, visible_BHW: Tensor) -> Tensor:
        """Return the logits of a ViT whose embedding passes on only the visible patch tokens."""
        if self.is_timm:
            embedding, side = self.network.norm_pre, self.network.patch_embed.patch_size[0]
        else:
            embedding, side = self.network.base_model.embeddings, self.network.config.patch_size
        patches_BL = visible_BHW[:, ::side, ::side].flatten(1)

        def drop_tokens(module: Any, inputs: Any, tokens_1LD: Tensor) -> Tensor:
            """Return one sequence for each set: the class token and the visible patch tokens."""
            prefix_BL = patches_BL.new_ones(
                len(patches_BL), tokens_1LD.shape[1] - patches_BL.shape[1]
            )
            kept_BL = torch.cat([prefix_BL, patches_BL], 1)
            return torch.stack([tokens_1LD[0, kept_L] for kept_L in kept_BL])

        with embedding.register_forward_hook(drop_tokens):
            return self._run_on_pixels(image_CHW[None])


def check_row(model: PlainModel, reader: RunImageReader, row: Row, share: float) -> list[str]:
    """Test the sets of a row against their definitions, and return the claims that do not hold.

    Evidence must reach the fraction `share` of the whole image's probability.
    """
    players = range(row["n_players"])
    target = row["prediction"]

    def evaluate(visible: Sequence[int], masking: str = row["masking"]) -> Tensor:
        """Return the probability of each class when only some players are visible."""
        return model.compute_probabilities(reader, row, masking, [visible])[0]

    def is_evidence(probability_K: Tensor) -> bool:
        """Return whether the probabilities meet the definition of evidence."""
        return bool(probability_K.argmax() == target and probability_K[target] >= least)

    whole_K = evaluate(players)
    least = share * whole_K[target]
    claims = {"prediction": whole_K.argmax() == target}
    if row["evidence"] is not None:
        evidence_K = evaluate(row["evidence"])
        claims["evidence"] = len(row["evidence"]) > 0 and is_evidence(evidence_K)
        claims["probability"] = abs(evidence_K[target] - row["evidence_probability"]) < 1e-3
    if row["second_masking"] in ("zero", "black"):
        second_K = evaluate(row["evidence"], row["second_masking"])
        claims["second fill"] = is_evidence(second_K) == row["second_holds"]
    if row["removal"] is not None:
        remaining = [player for player in players if player not in row["removal"]]
        claims["removal"] = evaluate(remaining).argmax() != target
    return [name for name, holds in claims.items() if not holds]


def run_exact_greedy(
    model: PlainModel, reader: RunImageReader, row: Row, share: float
) -> dict[str, float]:
    """Add the best of all remaining players, until the set is evidence or has half of the players.

    The result has the `size` of the set, the `passes` and the CPU time `cpu_s`.
    """
    started_at = time.process_time()
    target = row["prediction"]
    picked: list[int] = []
    passes = 0
    while len(picked) < math.ceil(row["n_players"] / 2):
        candidates = [player for player in range(row["n_players"]) if player not in picked]
        sets = [[*picked, player] for player in candidates]
        probability_BK = model.compute_probabilities(reader, row, row["masking"], sets)
        passes += len(sets)
        best = int(probability_BK[:, target].argmax())
        picked.append(candidates[best])
        best_K = probability_BK[best]
        if best_K.argmax() == target and best_K[target] >= share * row["probability"]:
            break
    return {"size": len(picked), "passes": passes, "cpu_s": time.process_time() - started_at}


def measure_job(
    options: argparse.Namespace, checkout: Path, job: str, n_images: int, out: Path
) -> dict[str, Any]:
    """Run `audit` or `run` on a random sample of the images, in an empty run directory.

    An interrupted measurement in `out` is deleted.
    """
    shutil.rmtree(out, ignore_errors=True)
    arguments = [f"jobs.{job}", str(options.data.resolve()), f"model={options.model}", f"out={out}"]
    arguments += [f"dataset.limit={n_images}", "dataset.seed=0"]
    # The plain loop and exact greedy search check the definition of evidence with one fill.
    arguments += ["evidence.share=0.5", *options.set] if job == "audit" else []
    return measure_command(checkout, arguments, out.with_suffix(".log"), [EVIDENCE_ANNOUNCEMENT])


def open_images(reader: RunImageReader, rows: Sequence[Row]) -> Iterator[tuple[str, Row]]:
    """Open the image of each row in the reader, and yield the row's name and the row."""
    for row in rows:
        reader.read(row["shard"], row["key"])
        yield f"{row['fingerprint']}/{row['shard']}/{row['key']}", row


def report_speed(options: argparse.Namespace, results: Results, run: Path) -> None:
    """Run the steps `audit` and `release` where they are requested, and print their results."""
    cpu_s = None
    if "audit" in options.steps and not options.run:
        name = " ".join(["audit", options.model, str(options.images), *options.set])
        audit = results.compute_once(name, measure_job, options, ROOT, "audit", options.images, run)
        n_images = open_rows(str(run), AUDIT, "last").count_rows()
        cpu_s = (audit["cpu_s"]["end"] - audit["cpu_s"][EVIDENCE_ANNOUNCEMENT]) / n_images
        wall_s = audit["wall_s"]
        print(
            f"audit of {n_images} images: {wall_s['end']:.0f} s, of which "
            f"{wall_s[EVIDENCE_ANNOUNCEMENT]:.0f} s to start and to reach the verdict; "
            f"peak memory {audit['peak_gb']:.2f} GB\n"
            f"evidence, removal set and controls: {cpu_s:.2f} CPU s per image"
        )
    if "release" in options.steps and options.release:
        few, more = (
            results.compute_once(
                f"release {options.model} {n_images}",
                *(measure_job, options, options.release.resolve(), "run", n_images),
                options.out / f"release-{n_images}",
            )["cpu_s"]["end"]
            for n_images in (1, 1 + options.release_images)
        )
        release_s = (more - few) / options.release_images
        ratio = f", which is {release_s / cpu_s:.1f} times the audit's" if cpu_s else ""
        print(f"run in {options.release}: {release_s:.1f} CPU s per image{ratio}")


def format_ratio_of_means(values: Sequence[float], references: Sequence[float]) -> str:
    """Format the ratio of two means with its 95% percentile interval from a paired bootstrap."""
    pairs_n2 = np.column_stack([values, references])
    means_B2 = np.random.default_rng(0).choice(pairs_n2, (N_RESAMPLES, len(pairs_n2))).mean(1)
    low, high = np.quantile(means_B2[:, 0] / means_B2[:, 1], [0.025, 0.975])
    return f"{np.mean(values) / np.mean(references):.2f} [{low:.2f}, {high:.2f}]"


def report_quality(options: argparse.Namespace, results: Results, run: Path) -> None:
    """Run the requested steps among `check` and `greedy`, and print the rates of an audit."""
    view = open_rows(str(run), AUDIT, "last")
    rows = view.read().sort_by([("shard", "ascending"), ("key", "ascending")]).to_pylist()
    controls = [row["wrong_class_found"] for row in rows if row["wrong_class"] is not None]
    print(
        f"{rows[0]['model']}, ranked in {rows[0]['ranking_precision']}: evidence for "
        f"{sum(row['evidence'] is not None for row in rows)} of {len(rows)} images, and for a "
        f"wrong class on {sum(controls)} of {len(controls)}"
    )
    rows = [row for row in rows if row["status"] == "ok"]
    print(f"{np.mean([row['evaluations'] for row in rows]):.0f} forward passes per image")
    if not {"check", "greedy"} & set(options.steps):
        return
    rows = [rows[index] for index in np.random.default_rng(0).permutation(len(rows))]
    provenance = view.index_provenance()
    reader = RunImageReader(rows[0]["fingerprint"], provenance, ())
    share = provenance[rows[0]["fingerprint"]]["config"]["evidence"]["share"]
    model = PlainModel(options.model)
    if "check" in options.steps:
        problems = {
            name: results.compute_once(f"check {name}", check_row, model, reader, row, share)
            for name, row in open_images(reader, rows)
        }
        failed = {name: claims for name, claims in problems.items() if claims}
        print(f"plain fp32 loop: {len(rows) - len(failed)} of {len(rows)} rows hold", failed or "")
    if "greedy" in options.steps:
        sample = rows[: options.greedy_images]
        searches = [
            results.compute_once(f"greedy {name}", run_exact_greedy, model, reader, row, share)
            for name, row in open_images(reader, sample)
        ]
        mean = {name: np.mean([search[name] for search in searches]) for name in searches[0]}
        # A search without a result counts with the largest size, as greedy search does.
        sizes = [len(row["evidence"] or ()) or math.ceil(row["n_players"] / 2) for row in sample]
        ratio = format_ratio_of_means(sizes, [search["size"] for search in searches])
        print(
            f"mean size on {len(sample)} images: {np.mean(sizes):.2f}, against {mean['size']:.2f} "
            f"of exact greedy search, a ratio of {ratio}\nthat search as a plain batched loop: "
            f"{mean['passes']:.0f} passes and {mean['cpu_s']:.1f} CPU s per image"
        )


def main() -> None:
    """Parse the arguments, run the requested steps, and print their results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="a folder of images or of tar shards")
    parser.add_argument("--model", default="resnet50")
    parser.add_argument("--images", type=int, default=200, help="the images of the audit")
    parser.add_argument("--out", type=Path, default=Path("runs/benchmark-audit"))
    parser.add_argument("--run", type=Path, help="an existing audit, whose rows are checked")
    parser.add_argument("--release", type=Path, help="a checkout of the release to compare with")
    parser.add_argument("--release-images", type=int, default=4)
    parser.add_argument("--greedy-images", type=int, default=50)
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=STEPS)
    parser.add_argument("--set", nargs="+", default=[], help="further settings of the audit")
    options = parser.parse_args()
    options.out = options.out.resolve()
    options.out.mkdir(parents=True, exist_ok=True)
    results = Results(options.out / "benchmark.json")
    run = options.run or options.out / "audit"
    print(describe_machine(torch.device("cpu")), flush=True)
    report_speed(options, results, run)
    if options.run or set(options.steps) != {"release"}:
        report_quality(options, results, run)


if __name__ == "__main__":
    main()
