"""Choose the arithmetic in which an audit's search ranks its candidates, by trying the copies.

The precisions are tried in a fixed order, and the first that passes is taken. Taking the fastest
instead would let two close timings decide which rows a run computes. The trial uses fixed
synthetic images, so that the choice does not depend on which images of a data set come first.
"""

import json
import logging
import os
import platform
import time
from contextlib import suppress
from textwrap import shorten
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from ...core.components import compute_fingerprint
from ...core.system.devices import has_native_bf16, read_cpu_capabilities
from ...core.system.files import write_atomically
from ...core.system.torch_state import use_one_thread
from ...errors import UsageError
from ...inference.engine import Engine
from ...inference.game import Coalitions
from ...inference.game.session import EngineCoroutine, ImageSession
from ...inference.masking import ImageCoalitions, Masking
from ...inference.masking.token_drop import TokenDrop
from ...inference.players import View
from ...inference.players.patch_grid import PatchGrid
from ...models import Model
from ...models.questions import QuestionNetwork
from .calibration import draw_synthetic_image
from .copies import FastCopy
from .features import count_flops
from .int8 import get_cache_stem, has_native_int8

logger = logging.getLogger(__name__)

MIN_FLOPS_PER_FORWARD = 2e8
"""A smaller model spends most of its time outside the arithmetic that a copy would speed up."""
MIN_FLOPS_PER_RUN = 2e12
"""A smaller run takes about as long as the conversion and the trial."""
MIN_SPEEDUP = 1.4
"""A copy must be this much faster to pay for the fp32 passes that confirm its candidates."""
MAX_RELATIVE_ERROR = 0.7
"""The largest error of a copy, relative to the differences between the candidates of a step."""
TRIAL_SEED = 1
"""It differs from the seed of the calibration, so a copy is checked on new images."""
TRIAL_FRACTIONS = (0.02, 0.1, 0.25, 0.5) * 2
"""The fraction of the image that is already visible in each search step of the trial."""
TRIAL_CANDIDATES = 4
TRIAL_GRID = 7
TIMED_STEP = 2
TIMED_ROUNDS = 2
CPU_TIMED_REPEATS, GPU_TIMED_REPEATS = 2, 16
"""The timed batch holds the candidates of its step this many times."""
MAX_REASON_LENGTH = 120
COMPARED_CLASSES = 16
"""The number of highest logits that are compared in each step."""
INSTRUCTION_VARIABLES = ("ONEDNN_MAX_CPU_ISA", "DNNL_MAX_CPU_ISA", "ATEN_CPU_CAPABILITY")
"""Environment variables that hide instructions from PyTorch, and so change the timings."""


class Choice(NamedTuple):
    """The result of a trial.

    Attributes:
        precision: `fp32`, or the precision of the copy that has passed.
        message: One line for the user, which gives the reason for `fp32`.
    """

    precision: str
    message: str


class _RejectedCopyError(Exception):
    """A copy must not be used. The message is the reason, as a clause about "the copy"."""


def is_worth_a_copy(model: Model, n_forwards: float) -> bool:
    """Decide from counted operations, not from timings, whether a fast copy can save time.

    `n_forwards` covers the whole run. The result is False for a tiny model, a tiny run, a model
    that is not in fp32, and a model that answers questions, such as a detector.
    """
    if not _can_be_copied(model):
        return False
    try:
        flops, _ = count_flops(model)
    except Exception as error:  # A model that fails under PyTorch's counter cannot be exported.
        reason = f"the model's operations cannot be counted ({_summarise_error(error)})"
        logger.error("%s", _fall_back([reason]).message)
        return False
    return flops >= MIN_FLOPS_PER_FORWARD and flops * n_forwards >= MIN_FLOPS_PER_RUN


def choose_ranking_precision(
    model: Model, masking: Masking, requested: str = "auto", *, for_gpu: bool = False
) -> Choice:
    """Try fast copies of a model on masked images, and return the first that passes.

    A copy passes if it can be built, agrees with the model, and is faster. A failed conversion and
    the timings are cached for this kind of machine, so that later runs choose in the same way.

    Args:
        model: The model in fp32.
        masking: The masking under which the searches run.
        requested: `auto`, or the only precision to try. A requested copy need not be faster.
        for_gpu: Whether the copy will run on GPUs, although `model` is on the CPU. Its speed is
            then not measured.

    Returns:
        The choice, which is `fp32` if no copy passes.
    """
    if not _can_be_copied(model):
        return _fall_back(["only a classifier in fp32 can have a fast copy"])
    is_on_cpu = model.device.type == "cpu"
    if requested == "int8" and (for_gpu or not is_on_cpu):
        return _fall_back(["int8 runs only on CPUs (engine.ranking=auto suits GPUs too)"])
    precisions = [requested]
    if requested == "auto":
        runs_on_cpu = is_on_cpu and not for_gpu
        precisions = _list_cpu_precisions() if runs_on_cpu else ["fp16", "bf16"]
    if not precisions:
        return _fall_back(["this CPU has no instructions for int8 or bf16"])
    try:
        trial = _Trial(model, masking)
    except Exception as error:
        return _fall_back([f"a fast copy cannot be checked ({_summarise_error(error)})"])
    reasons = []
    for precision in precisions:
        try:
            speedup = trial.check(precision, must_be_faster=requested == "auto" and not for_gpu)
        except _RejectedCopyError as rejection:
            reasons.append(f"the {precision} copy of the model {rejection}")
            continue
        speed = f", {speedup:.1f} times as fast as fp32" if speedup else ""
        return Choice(precision, f"Candidates are ranked in {precision}{speed}. Results are fp32.")
    return _fall_back(reasons)


def measure_relative_error(exact_GCK: Tensor, approximate_GCK: Tensor) -> float:
    """Measure how much a copy's errors disturb the comparison of candidates.

    An error that all candidates of a step share does not count, because it changes no ranking.

    Args:
        exact_GCK: The model's logits for G search steps with C candidates each.
        approximate_GCK: The copy's logits.

    Returns:
        The median over the steps of the error's size divided by the size of the differences between
        the candidates. It is 1 for a constant copy, and infinite if a logit is not finite.
    """
    if not approximate_GCK.isfinite().all():
        return np.inf
    n_classes = min(COMPARED_CLASSES, exact_GCK.shape[2])
    classes_G1T = exact_GCK.mean(1, keepdim=True).topk(n_classes).indices
    spread_G, error_G = (
        logits_GCK.take_along_dim(classes_G1T, 2).var(1).sum(1).sqrt()
        for logits_GCK in (exact_GCK, approximate_GCK - exact_GCK)
    )
    return float((error_G / spread_G.clamp(min=1e-12)).median())


def _can_be_copied(model: Model) -> bool:
    """Return whether a model is a classifier in fp32."""
    return model.dtype == torch.float32 and not isinstance(model.module, QuestionNetwork)


def _list_cpu_precisions() -> list[str]:
    """Return the precisions for which this CPU has instructions, the fastest first.

    Weights of 7 bits would run on any CPU, but they save ResNet-50 only a seventh of the time, and
    make its evidence larger.
    """
    is_suitable = {"int8": has_native_int8(), "bf16": has_native_bf16()}
    return [precision for precision in is_suitable if is_suitable[precision]]


def _fall_back(reasons: list[str]) -> Choice:
    """Return the choice of fp32, with its reasons in one line."""
    return Choice("fp32", f"Candidates are ranked in fp32, because {', and '.join(reasons)}.")


class _Trial:
    """Some steps of a search, on which copies are compared with their model."""

    def __init__(self, model: Model, masking: Masking):
        self._model = model
        self._masking = masking
        self._steps = self._prepare_steps()
        stem = get_cache_stem(model, reads_tokens=isinstance(masking, TokenDrop))
        self._record_path = stem.with_suffix(f".{_describe_machine(model.device)}.json")
        self._records: dict[str, float | str] = {}
        with suppress(OSError, ValueError, TypeError):
            self._records = dict(json.loads(self._record_path.read_bytes()))

    def check(self, precision: str, *, must_be_faster: bool) -> float | None:
        """Return a copy's speedup, or None if it need not be faster. Raise if the copy fails."""
        if must_be_faster and precision in self._records:
            _require_speedup(self._records[precision])
        speedup = None
        try:
            fast_model = FastCopy(self._model, precision, self._masking).load()
            if must_be_faster:
                speedup = self._records.get(precision) or self._measure_speedup(fast_model)
            approximate_GCK = self._compute_logits(fast_model, self._steps)
        except Exception as error:
            cause = _find_first_cause(error)
            reason = f"cannot be built ({_summarise_error(cause)})"
            if not isinstance(cause, OSError | MemoryError | ImportError):  # These may go away.
                self._save_record(precision, reason)
            raise _RejectedCopyError(reason) from error
        if speedup is not None:
            self._save_record(precision, speedup)
            speedup = _require_speedup(speedup)
        exact_GCK = self._compute_logits(self._model, self._steps)
        relative_error = measure_relative_error(exact_GCK, approximate_GCK)
        if relative_error > MAX_RELATIVE_ERROR:
            raise _RejectedCopyError(
                f"disagrees with the original (its errors are {relative_error:.1f} times the "
                "differences between candidates)"
            )
        return speedup

    def _prepare_steps(self) -> list[ImageCoalitions]:
        """Return the candidates of each step: a random set of players, and a few more in each."""
        regions_HW = self._build_regions()
        n_players = int(regions_HW.max()) + 1
        n_added = max(1, n_players // TRIAL_GRID**2)
        rng = np.random.default_rng(TRIAL_SEED)

        def prepare_step(fraction: float) -> EngineCoroutine[ImageCoalitions]:
            """Prepare an image for the masking, and draw the candidates."""
            image_CHW = draw_synthetic_image(self._model, rng)
            view = View(image_CHW, self._model.preprocessing, blank=True)
            session = ImageSession(self._model, view, regions_HW, "")
            yield from session.prepare(self._masking)
            order = rng.permutation(n_players)
            n_shared = int(fraction * n_players)
            visible_CN = torch.zeros(TRIAL_CANDIDATES, n_players, dtype=torch.bool)
            visible_CN[:, order[:n_shared]] = True
            added_CA = np.resize(order[n_shared:], (TRIAL_CANDIDATES, n_added))
            visible_CN.scatter_(1, torch.from_numpy(added_CA), True)
            rows = session.get_context(self._masking).request(Coalitions(visible_CN)).rows
            return ImageCoalitions(rows.prepared, visible_CN)  # pyright: ignore[reportAttributeAccessIssue]

        return list(Engine(self._model).run(map(prepare_step, TRIAL_FRACTIONS), in_flight=1))

    def _build_regions(self) -> Tensor:
        """Return the player of each pixel: a grid, or the transformer's own patches."""
        height, width = self._model.input_hw
        transformer = self._model.transformer if isinstance(self._masking, TokenDrop) else None
        if transformer is None:
            return PatchGrid(grid=min(TRIAL_GRID, height, width)).cut(height, width)
        (n_rows, n_columns), (patch_height, patch_width) = transformer.grid_hw, transformer.patch_hw
        row_H1 = (torch.arange(height) // patch_height).clamp(max=n_rows - 1)[:, None]
        return row_H1 * n_columns + (torch.arange(width) // patch_width).clamp(max=n_columns - 1)

    @torch.inference_mode()
    def _compute_logits(self, model: Model, steps: list[ImageCoalitions]) -> Tensor:
        """Return the logits (G, C, K) of the candidates of G steps, on the host."""
        logits = [model.classify(self._masking.encode(model, [step])) for step in steps]
        return torch.stack(logits).float().cpu()

    def _measure_speedup(self, fast_model: Model) -> float:
        """Time the model and its copy in turns on one batch, and divide their best times.

        A CPU is timed by the CPU time of one thread, which other programs hardly disturb.
        """
        step = self._steps[TIMED_STEP]
        is_on_cpu = self._model.device.type == "cpu"
        clock = time.process_time if is_on_cpu else time.perf_counter
        n_repeats = CPU_TIMED_REPEATS if is_on_cpu else GPU_TIMED_REPEATS
        batch = ImageCoalitions(step.prepared, step.coalitions_CN.repeat(n_repeats, 1))

        def measure_seconds(model: Model) -> float:
            """Return the time of one batch."""
            start = clock()
            self._compute_logits(model, [batch])
            return clock() - start

        with use_one_thread():
            rounds = [
                (measure_seconds(self._model), measure_seconds(fast_model))
                for _ in range(TIMED_ROUNDS)
            ]
        exact_seconds, fast_seconds = np.min(rounds, 0)
        return float(exact_seconds / max(fast_seconds, 1e-9))

    def _save_record(self, precision: str, record: float | str) -> None:
        """Cache a copy's speedup, or the reason why it cannot be built."""
        self._records[precision] = record
        with suppress(OSError):
            write_atomically(str(self._record_path), json.dumps(self._records).encode())


def _require_speedup(record: float | str) -> float:
    """Return a recorded speedup, or raise if it is too small or is the reason for a failure."""
    if isinstance(record, str):
        raise _RejectedCopyError(record)
    if record < MIN_SPEEDUP:
        raise _RejectedCopyError(f"is not fast enough ({record:.1f} times the speed of fp32)")
    return record


def _describe_machine(device: torch.device) -> str:
    """Return a hash of the kind of processor, and of the instructions that PyTorch may use."""
    return compute_fingerprint(
        {
            "device": torch.cuda.get_device_name(device) if device.type == "cuda" else device.type,
            "cpu": [platform.machine(), str(read_cpu_capabilities())],
            "limits": [os.environ.get(name) for name in INSTRUCTION_VARIABLES],
        }
    )


def _find_first_cause(error: BaseException) -> BaseException:
    """Return the exception at the start of a chain of wrapped exceptions."""
    while cause := error.__cause__ or (
        error.__context__ if isinstance(error, UsageError) else None
    ):
        error = cause
    return error


def _summarise_error(error: BaseException) -> str:
    """Return the beginning of an error's first line."""
    first_line = str(error).strip().partition("\n")[0]
    return shorten(f"{type(error).__name__}: {first_line}", MAX_REASON_LENGTH).rstrip(".:")
