"""Check that masks can be optimised with a model and with the configured variants."""

from dataclasses import replace

import torch

from ...attribution.methods.undesirable import Undesirable
from ...data import Sample
from ...errors import UsageError
from ...inference.engine import Engine
from ...inference.players.patch_grid import PatchGrid
from ...models.layers import make_example_image
from ..base.work.checks import WorkChecks
from .work import MasksWork


class MasksChecks(WorkChecks[MasksWork]):
    """The checks that must pass before `pixel-quorum undesirable` optimises any mask."""

    def check_settings(self) -> None:
        """Check the model, the greedy grid and the variants, and run one optimisation step."""
        work = self.work
        if work.model.output != "softmax":
            raise UsageError(
                f"model.output={work.model.output}: This command requires a classifier with "
                "model.output=softmax."
            )
        if work.model.dtype != torch.float32:
            raise UsageError("engine.precision: Masks are optimised in float32. Use fp32.")
        if "greedy" in work.controls:
            try:
                PatchGrid(grid=work.greedy_grid).cut(*work.model.input_hw)
            except UsageError as error:
                raise UsageError(str(error).replace("players.grid", "greedy_grid")) from None
        for name, variant in work.variants.items():
            self._check_variant(name, variant)
        if isinstance(work.target, int) and work.target >= work.model.n_classes:
            raise UsageError(
                f"target={work.target}: The model has no such class. Use a class from 0 to "
                f"{work.model.n_classes - 1}."
            )
        self._check_one_step_runs()

    def _check_variant(self, name: str, variant: Undesirable) -> None:
        """Raise UsageError if a variant does not fit the number of trials or the input size.

        A variant (a configured method) must be random if there are several trials, have at least 2
        mask cells per side, and have a blur radius below the input's shorter side.
        """
        work = self.work
        is_random = variant.noise > 0 or variant.start != "ones"
        if work.trials > 1 and not is_random:
            raise UsageError(
                f"trials={work.trials}: All trials would give the same mask, because the method "
                f"is not random. Set methods.{name}.noise above 0, or methods.{name}.start=uniform."
            )
        if variant.cells < 2:
            raise UsageError(f"methods.{name}.cells={variant.cells}: The value must be at least 2.")
        shorter_side = min(work.model.input_hw)
        if variant.kernel // 2 >= shorter_side:
            raise UsageError(
                f"methods.{name}.kernel={variant.kernel}: The blur kernel is too large for an "
                f"input of {shorter_side} pixels. Use at most {2 * shorter_side - 1}."
            )

    def _check_one_step_runs(self) -> None:
        """Optimise a mask of a synthetic image for one step, and raise UsageError if that fails.

        Only the first configured method is tested.
        """
        name, variant = next(iter(self.work.variants.items()))
        work = replace(
            self.work,
            variants={name: replace(variant, steps=1)},
            fingerprints={name: ""},
            target="prediction",
            trials=1,
            controls=(),
        )
        sample = Sample(shard="", key="", encoded=b"", label=None)
        image_CHW = make_example_image(self.work.model.preprocessing["input_size"])[0]
        task = work.compute_rows((sample, image_CHW), work.expected_rows, {})
        ((row,),) = Engine(self.work.model).run([task], in_flight=1)
        if row["status"] == "failed":
            raise UsageError(
                "methods: No mask can be optimised, which needs a classifier with gradients. A "
                f"test step failed with: {row['error']}"
            )
