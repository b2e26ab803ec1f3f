"""Judge the user's code by what it returns for one real image.

No analysis of the source sees a retrained explainer or a patched library, but a result shows both.
"""

import hashlib
import io
import math
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, fields, replace
from functools import cached_property
from importlib.metadata import version
from typing import Any, ClassVar, Literal, NamedTuple, Self

import numpy as np
import torch
from torch import Tensor

from ....core.storage import Storage
from ....core.storage.trials import TOLERANCE, Trial, read_trial_image, read_trials
from ....core.system.devices import describe_device
from ....core.system.torch_state import preserve_torch_settings
from ....models import Model
from .reference import MIN_NUDGE, NUDGE_FACTOR, count_mantissa_bits, make_noise, measure_error

SKETCH_SIZE = 64


@dataclass(frozen=True, kw_only=True, eq=False)
class TrialImage:
    """All inputs of a trial. They are stored, so that it does not depend on the data set.

    Attributes:
        key: The sample's key, which seeds the random numbers.
        annotations: The labels and masks that a metric's function asks for.
    """

    key: str
    image_CHW: Tensor
    regions_HW: Tensor
    target: int
    annotations: dict[str, Tensor]

    @cached_property
    def content(self) -> bytes:
        """The serialised inputs, which hold only plain values and tensors."""
        values = {entry.name: getattr(self, entry.name) for entry in fields(self)}
        torch.save(values | {"regions_HW": self.regions_HW.int()}, buffer := io.BytesIO())
        return buffer.getvalue()

    @cached_property
    def name(self) -> str:
        """A hash of the inputs."""
        tensors = (self.image_CHW, self.regions_HW, *self.annotations.values())
        parts = [repr((self.key, self.target)).encode(), *(x.numpy().tobytes() for x in tensors)]
        return hashlib.sha256(b"".join(parts)).hexdigest()[:16]

    @classmethod
    def load(cls, directory: Storage, name: str) -> Self | None:
        """Read a stored input without running any code, or return None if it has been deleted."""
        if (content := read_trial_image(directory, name)) is None:
            return None
        values = torch.load(io.BytesIO(content), weights_only=True)
        return cls(**values | {"regions_HW": values["regions_HW"].long()})


class TrialResult(NamedTuple):
    """The sketch of a whole result, and the part of the result that a row stores too."""

    values: Tensor
    row_values: Tensor = torch.zeros(0)


@dataclass(frozen=True, kw_only=True)
class Subject(ABC):
    """A function, plugin or network of the user, together with the model that it needs.

    Attributes:
        setting: The key that names it, such as `methods.ours`.
        key: A hash of the settings, the source code and the weights that determine its results.
        has_declared_version: Whether `code_version` alone decides if its rows are kept.
        must_succeed: Whether it is refused if it fails on every tried image.
        is_from_caller: Whether it is a copy of an object that a Python call has passed.
    """

    role: ClassVar[Literal["network", "method", "metric"]]
    tolerance: ClassVar[float] = TOLERANCE
    setting: str
    key: str
    model: Model
    has_declared_version: bool = False
    must_succeed: bool = False
    is_from_caller: bool = False

    @abstractmethod
    def compute(self, image: TrialImage) -> TrialResult:
        """Call the code once. Its errors are raised as UsageError."""

    def read_row(self, row: Mapping[str, Any]) -> Tensor | None:
        """Return the `row_values` that a stored row holds, if it holds them."""
        return None

    def ignores_model(self, image: TrialImage, trial: Trial) -> bool:
        """Check, after a call, whether the code explains another network than the model."""
        return False

    def list_warnings(self, trial: Trial) -> list[str]:
        """Return what the calls have revealed, or raise UsageError if it would falsify a result."""
        return []

    @property
    def environment(self) -> dict[str, str]:
        """What may change a result although the code is the same."""
        device = self.model.device
        return {
            "device": device.type,
            "processor": describe_device(str(device)),
            "host": str(getattr(torch.cpu, "get_capabilities", dict)().get("cpu_name")),
            "instructions": torch.backends.cpu.get_cpu_capability(),
            "torch": version("torch"),
            "numpy": np.__version__,
        }

    def run(self, image: TrialImage, threads: int) -> TrialResult:
        """Call the code with a number of threads."""
        with preserve_torch_settings():
            if threads != torch.get_num_threads():
                torch.set_num_threads(threads)
            return self.compute(image)

    def agrees(self, values: Tensor, trial: Trial) -> bool:
        """Check whether a result equals that of a trial within the tolerance."""
        return measure_error(values, torch.tensor(trial.values)) <= self.tolerance

    def measure_difference(
        self,
        image: TrialImage,
        threads: int,
        actual: Tensor,
        expected: Tensor,
        *,
        other_seed: bool,
        is_row: bool = False,
    ) -> float:
        """Return the relative error of a result, or 0 if rounding may explain it.

        Rounding may explain a few times what a nudge of the image changes. With `other_seed`, the
        nudged call also draws other random numbers, as another kind of device does.
        """
        if (error := measure_error(actual, expected)) <= self.tolerance:
            return 0.0
        bits = 10 if self.model.allows_tf32 else count_mantissa_bits(self.model.dtype)
        nudge_CHW = 1 + max(2.0**-bits, MIN_NUDGE) * make_noise(image.image_CHW.shape)
        key = f"{image.key}." if other_seed else image.key
        nudged = self.run(replace(image, image_CHW=image.image_CHW * nudge_CHW, key=key), threads)
        noise = measure_error(nudged.row_values if is_row else nudged.values, actual)
        return 0.0 if error <= NUDGE_FACTOR * noise else error


class Difference(NamedTuple):
    """A trial that was not reproduced. It is certain unless the environment has changed too."""

    subject: Subject
    error: float
    is_certain: bool

    def describe(self, place: str) -> str:
        """Return a sentence, in which `place` says where the other result arose."""
        amount = f"by {self.error:.1%}" if self.error < math.inf else "completely"
        return f"{self.subject.setting}: For the same image, its result differs {amount} {place}."


def repeat_trials(directory: Storage, subjects: Iterable[Subject]) -> Iterator[Difference]:
    """Repeat the trials that a directory has of some subjects, and yield those that differ."""
    trials = None
    for subject in subjects:
        trials = read_trials(directory) if trials is None else trials
        trial = trials.get(subject.key)
        if trial and trial.is_repeatable and (image := TrialImage.load(directory, trial.image)):
            values = subject.run(image, trial.threads).values
            if error := measure_from_trial(subject, image, values, trial):
                yield Difference(subject, error, subject.environment == trial.environment)


def measure_from_trial(subject: Subject, image: TrialImage, values: Tensor, trial: Trial) -> float:
    """Return the relative difference from a trial that neither rounding nor the device explains."""
    other_seed = trial.environment["device"] != subject.model.device.type
    expected = torch.tensor(trial.values)
    return subject.measure_difference(image, trial.threads, values, expected, other_seed=other_seed)


def sketch_values(values: Tensor) -> Tensor:
    """Compress many values into their mean and a few random projections."""
    values = values.detach().cpu().double().flatten().nan_to_num(0, 0, 0)
    if len(values) <= SKETCH_SIZE:
        return values
    weighted = (values - values.mean()) * make_noise(values.shape)
    sums = torch.bincount(torch.arange(len(values)) % SKETCH_SIZE, weighted)
    return torch.cat([sums, values.mean()[None]])
