"""Compare the engine with the naive schedule for MoXI's greedy search on a ViT with token dropping.

    python -m benchmarks.moxi                                      # Two cores: every 14th step.
    python -m benchmarks.moxi --device cuda --every 1 --images 64  # A GPU: all steps.

The naive schedule works like the authors' code: it processes one image at a time, scores all N
players at every step, and embeds the image again for every row. Both schedules run in one process,
with the same weights, images and steps.

The schedules take turns, one step at a time, so that a busy machine slows both equally (see
`benchmarks.support.turns`). A large matrix product, the ceiling, also takes its turns. Ratios have
95% intervals over --rounds. Work that is done once for an image or a model is not timed: our
embedding of the image, counting FLOPs, and finding the batch size. OpenMP is configured as it is in
workers.

The weights are random unless --weights names a checkpoint; the speed does not depend on them. With
--every k, only every k-th step is run, from a fixed set of picked players, so sums over the steps
must be multiplied by k. The benchmark needs only torch, timm and numpy.
"""

import argparse
import json
from collections.abc import Callable, Generator
from pathlib import Path
from typing import Any, NamedTuple

import timm
import timm.data
import torch
from torch import Tensor
from torch.utils.flop_counter import FlopCounterMode

from benchmarks.support.turns import (
    MatmulCeiling,
    Timing,
    collect_seconds,
    describe_machine,
    estimate_ratio,
    restart_in_worker_environment,
    run_in_turns,
)
from pixel_quorum.attribution.scores.target import TIE_TOLERANCES
from pixel_quorum.attribution.searches import argmax_with_ties, build_candidate_sets
from pixel_quorum.core.system.torch_state import set_float32_precision
from pixel_quorum.inference.engine import Engine
from pixel_quorum.inference.engine.batching import interpolate_flops
from pixel_quorum.inference.engine.memory import keep_freed_memory
from pixel_quorum.inference.game import Coalitions, Objective, Outputs
from pixel_quorum.inference.game.readout import compute_readout
from pixel_quorum.inference.game.session import EngineCoroutine, ImageSession
from pixel_quorum.inference.masking.token_drop import TokenDrop
from pixel_quorum.inference.players import View
from pixel_quorum.inference.players.patch_grid import PatchGrid
from pixel_quorum.models import PRECISION_DTYPES, Model

GRID = 14
N_PLAYERS = GRID * GRID
TIE_TOLERANCE = TIE_TOLERANCES["log_odds"]


class StepResult(NamedTuple):
    """The result of one search step of a schedule.

    Attributes:
        picks: The player that was picked for each image.
        counts: The work of the step, with at least the keys `forwards`, `tokens` and `flops`.
    """

    picks: list[int]
    counts: dict[str, int]


class EngineSchedule:
    """Runs one search step with our engine, for several images in shared batches."""

    def __init__(self, model: Model, images: list[Tensor], objective: Objective):
        self.n_images = len(images)
        self._objective = objective
        self._engine = Engine(model)
        regions_HW = PatchGrid(grid=GRID).cut(*model.input_hw)
        views = [View(image_CHW, model.preprocessing) for image_CHW in images]
        self._sessions = [ImageSession(model, view, regions_HW, "") for view in views]
        for session in self._sessions:
            session.classes = (0,)
        tasks = (session.prepare(TokenDrop()) for session in self._sessions)
        list(self._engine.run(tasks, in_flight=256))

    def __call__(self, step: int) -> StepResult:
        """Pick the next player of every image, when `step` players are already picked."""
        before = vars(self._engine.counters).copy()
        tasks = (self._pick_for_image(i, step) for i in range(self.n_images))
        picks = dict(self._engine.run(tasks, in_flight=self.n_images))
        counts = {name: value - before[name] for name, value in vars(self._engine.counters).items()}
        return StepResult([picks[i] for i in range(self.n_images)], counts)

    def _pick_for_image(self, index: int, step: int) -> EngineCoroutine[tuple[int, int]]:
        """Run the step for one image, and return the image's index with the picked player."""
        pick, _ = yield from self._sessions[index].play(self._pick_player(step), TokenDrop())
        return index, pick

    def _pick_player(self, step: int) -> Generator[Coalitions, Outputs, int]:
        """Evaluate every player that is not picked yet, and return the best of them."""
        picked_N = draw_picked_players(step)
        candidates = (~picked_N).nonzero().flatten()
        sets_CN = build_candidate_sets(picked_N.numpy(), candidates.numpy())
        is_insertion = self._objective == "insertion"
        outputs = yield Coalitions(sets_CN if is_insertion else ~sets_CN)
        value_C = outputs.value_C if is_insertion else -outputs.value_C
        return int(candidates[argmax_with_ties(value_C, TIE_TOLERANCE)])


class NaiveSchedule:
    """Runs one search step as the authors' code does, for a single image.

    It evaluates all players, including the picked players, and embeds the image for every row.
    """

    n_images = 1

    def __init__(self, model: Model, image_CHW: Tensor, objective: Objective):
        self._model = model
        self._objective = objective
        self._image_CHW = image_CHW.to(model.device, model.dtype)
        # FLOPs are counted here and interpolated later, so that counting is not timed.
        self._flops_by_length: dict[int, float] = {}
        for length in (8, 64, N_PLAYERS - 1):
            with FlopCounterMode(display=False) as counter:
                self._compute_log_odds(torch.arange(length)[None])
            self._flops_by_length[length] = counter.get_total_flops()

    def __call__(self, step: int) -> StepResult:
        """Pick the next player, when `step` players are already picked."""
        picked_N = draw_picked_players(step)
        visible_CL = self._list_visible_patches(picked_N)
        value_C = self._compute_log_odds(visible_CL)
        if self._objective != "insertion":
            value_C = -value_C
        pick = argmax_with_ties(value_C.masked_fill(picked_N, -torch.inf), TIE_TOLERANCE)
        length = visible_CL.shape[1]
        counts = {
            "forwards": N_PLAYERS,
            "tokens": N_PLAYERS * (length + 1),
            "flops": round(N_PLAYERS * interpolate_flops(self._flops_by_length, length)),
        }
        return StepResult([pick], counts)

    def _list_visible_patches(self, picked_N: Tensor) -> Tensor:
        """Return, for each candidate player, the indices of the patches that the model sees."""
        players_N = torch.arange(N_PLAYERS)
        if self._objective == "insertion":
            inserted = picked_N.nonzero().flatten()
            return torch.cat([inserted.expand(N_PLAYERS, -1), players_N[:, None]], 1)
        remaining = (~picked_N).nonzero().flatten()
        # A candidate that is already deleted drops another patch, so all rows have one length.
        dropped_C = torch.searchsorted(remaining, players_N).clamp(max=len(remaining) - 1)
        remaining_CL = remaining.expand(N_PLAYERS, -1)
        is_visible_CL = torch.ones_like(remaining_CL, dtype=torch.bool)
        is_visible_CL[players_N, dropped_C] = False
        return remaining_CL[is_visible_CL].view(N_PLAYERS, -1)

    def _compute_log_odds(self, visible_CL: Tensor) -> Tensor:
        """Embed the image for each row, keep the listed patches, and return class 0's log-odds."""
        vit: Any = self._model.module
        first_C1 = torch.zeros(
            len(visible_CL), 1, dtype=torch.long
        )  # The class token, and class 0.
        with torch.inference_mode():
            x_BCHW = self._image_CHW.expand(len(visible_CL), -1, -1, -1)
            x_BLD = vit._pos_embed(vit.patch_embed(x_BCHW))
            tokens_BL = torch.cat([first_C1, visible_CL + 1], 1).to(x_BLD.device)
            x_BLD = x_BLD.gather(1, tokens_BL[:, :, None].expand(-1, -1, x_BLD.shape[2]))
            logits_BK = vit.forward_head(vit.norm(vit.blocks(x_BLD))).float()
        return compute_readout(logits_BK, first_C1.to(logits_BK.device))[:, 1].cpu()


def load_vit(name: str, weights: str | None, device: torch.device, precision: str) -> Model:
    """Build a Vision Transformer from timm, with a checkpoint or else with random weights."""
    torch.manual_seed(0)
    module = timm.create_model(name, pretrained=False, checkpoint_path=weights or "").eval()
    for parameter in module.parameters():
        if parameter.ndim > 1 and not weights:
            # With the default initialisation, all patches would have almost the same effect.
            torch.nn.init.trunc_normal_(parameter, std=0.05)
    config = timm.data.resolve_model_data_config(module)
    model = Model(
        module=module.requires_grad_(False).to(device, PRECISION_DTYPES[precision]),
        preprocessing={key: config[key] for key in ("input_size", "mean", "std")},
        device=device,
    )
    _ = model.has_features  # This cached property runs a forward pass, which must not be timed.
    return model


def draw_smooth_images(n_images: int, model: Model) -> list[Tensor]:
    """Draw reproducible random images, by enlarging noise of 14 x 14 pixels."""
    noise = torch.randn(n_images, 3, 14, 14, generator=torch.Generator().manual_seed(1))
    return list(torch.nn.functional.interpolate(noise, model.input_hw, mode="bicubic"))


def draw_picked_players(step: int) -> Tensor:
    """Return a mask of the first `step` players of a random order that all schedules share."""
    order = torch.randperm(N_PLAYERS, generator=torch.Generator().manual_seed(2))
    picked_N = torch.zeros(N_PLAYERS, dtype=torch.bool)
    picked_N[order[:step]] = True
    return picked_N


def compare_schedules(
    model: Model,
    images: list[Tensor],
    objective: Objective,
    precision: str,
    step_stride: int,
    rounds: int,
) -> tuple[list[dict[str, Any]], dict[str, list[list[int]]]]:
    """Time the naive schedule and the engine on the same search steps.

    With several images, the engine is also timed on all of them together.

    Returns:
        A record of measurements for each schedule, and each schedule's picks by step and image.
    """
    schedules: dict[str, NaiveSchedule | EngineSchedule] = {
        "naive": NaiveSchedule(model, images[0], objective),
        "ours, 1 in flight": EngineSchedule(model, images[:1], objective),
    }
    if len(images) > 1:
        schedules[f"ours, {len(images)} in flight"] = EngineSchedule(model, images, objective)
    ceiling = MatmulCeiling(model.device, precision)
    steps = list(range(step_stride // 2, N_PLAYERS, step_stride))
    for schedule in schedules.values():  # The warm-up counts FLOPs and finds the batch sizes.
        for step in steps:
            schedule(step)
    implementations: dict[str, Callable[[Any], Any]] = {**schedules, "ceiling": ceiling}
    timings = run_in_turns(implementations, steps, rounds, model.device)
    records = []
    picks = {}
    for name, schedule in schedules.items():
        picks[name] = [step_timings[0].result.picks for step_timings in timings[name]]
        labels = {"precision": precision, "objective": objective, "schedule": name}
        records.append(labels | _summarise_timings(timings, name, schedule.n_images, ceiling.flops))
    return records, picks


def _summarise_timings(
    timings: dict[str, list[list[Timing]]], name: str, n_images: int, ceiling_flops: int
) -> dict[str, Any]:
    """Return a schedule's cost per image, and compare its speed with naive and the ceiling."""

    def sum_counts(schedule: str, quantity: str) -> float:
        """Add up one quantity over the steps, in the first round."""
        return sum(step_timings[0].result.counts[quantity] for step_timings in timings[schedule])

    wall_PR = collect_seconds(timings[name], "wall")
    cpu_PR = collect_seconds(timings[name], "cpu")
    ceiling_wall_PR = collect_seconds(timings["ceiling"], "wall")
    ceiling_cpu_PR = collect_seconds(timings["ceiling"], "cpu")
    flops = sum_counts(name, "flops")
    matmuls_per_step = flops / ceiling_flops / len(wall_PR)
    summary = {
        "seconds/image": round(wall_PR.mean(1).sum() / n_images, 3),
        "CPU seconds/image": round(cpu_PR.mean(1).sum() / n_images, 3),
        "forwards/image": round(sum_counts(name, "forwards") / n_images),
        "token-forwards/image": round(sum_counts(name, "tokens") / n_images),
        "GFLOP/image": round(flops / n_images / 1e9, 1),
        "GFLOP/s": round(flops / wall_PR.mean(1).sum() / 1e9, 1),
        "matmul GFLOP/s": round(ceiling_flops / ceiling_wall_PR.mean() / 1e9, 1),
        "matmul GFLOP/s at best": round(ceiling_flops / ceiling_wall_PR.min() / 1e9, 1),
        "share of ceiling": str(estimate_ratio(matmuls_per_step * ceiling_wall_PR, wall_PR)),
        "share of ceiling, CPU": str(estimate_ratio(matmuls_per_step * ceiling_cpu_PR, cpu_PR)),
    }
    if name != "naive":
        naive_wall_PR = collect_seconds(timings["naive"], "wall")
        naive_cpu_PR = collect_seconds(timings["naive"], "cpu")
        summary["speed-up"] = str(estimate_ratio(naive_wall_PR * n_images, wall_PR))
        summary["speed-up, CPU"] = str(estimate_ratio(naive_cpu_PR * n_images, cpu_PR))
        summary["FLOP ratio"] = round(sum_counts("naive", "flops") / (flops / n_images), 2)
    return summary


def _compute_agreement(picks: list[list[int]], reference_picks: list[list[int]]) -> float:
    """Return the fraction of equal picks, over all steps and the images that both schedules ran."""
    matches = [
        pick == reference_pick
        for step_picks, step_reference in zip(picks, reference_picks, strict=True)
        for pick, reference_pick in zip(step_picks, step_reference, strict=False)
    ]
    return sum(matches) / len(matches)


def _parse_options() -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    default_device = "cuda" if torch.cuda.is_available() else "cpu"
    parser.add_argument("--model", default="vit_tiny_patch16_224", help="The ViT's name in timm.")
    parser.add_argument("--weights", help="A checkpoint for --model (default: random weights).")
    parser.add_argument("--device", default=default_device, help="The device to measure.")
    parser.add_argument(
        "--precision",
        nargs="+",
        default=["fp32"],
        choices=["fp32", "bf16"],
        help="The precisions. Picks are compared with the naive schedule in the first of them.",
    )
    parser.add_argument("--images", type=int, default=1, help="The images searched at once.")
    parser.add_argument("--every", type=int, default=14, help="Run every k-th step; 1 runs all.")
    parser.add_argument("--rounds", type=int, default=3, help="How often each step is timed.")
    parser.add_argument(
        "--objective", nargs="+", default=["insertion", "deletion"], help="The objectives."
    )
    parser.add_argument("--json", help="A file to which the measurements are also written.")
    return parser.parse_args()


def main() -> None:
    """Compare the schedules for each precision and objective, and print the measurements."""
    options = _parse_options()
    device = torch.device(options.device)
    set_float32_precision(device.type)
    if device.type == "cpu":
        keep_freed_memory()
    print(
        f"{options.model}, one step in {options.every}, {options.rounds} rounds; "
        f"{describe_machine(device)}"
    )
    all_records = []
    reference_picks = {}
    for precision in options.precision:
        model = load_vit(options.model, options.weights, device, precision)
        images = draw_smooth_images(options.images, model)
        for objective in options.objective:
            records, picks = compare_schedules(
                model, images, objective, precision, options.every, options.rounds
            )
            reference_picks.setdefault(objective, picks["naive"])
            for record in records:
                agreement = _compute_agreement(
                    picks[record["schedule"]], reference_picks[objective]
                )
                record["picks equal to the first"] = round(agreement, 5)
                lines = [f"{key:26} {value}" for key, value in record.items()]
                print("\n".join(lines), end="\n\n", flush=True)
            all_records += records
    if options.json:
        content = {"machine": describe_machine(device), "lines": all_records}
        Path(options.json).write_text(json.dumps(content, indent=1), encoding="utf-8")


if __name__ == "__main__":
    restart_in_worker_environment()
    main()
