"""Build the work of `pixel-quorum undesirable` from its settings."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ...core.components import compute_fingerprint, describe_component
from ...core.components.options import read_options
from ...errors import UsageError
from ...models import Model
from ..base.work import (
    Work,
    build_methods,
    load_configured_model,
    open_dataset_for_model,
    resolve_target,
)
from ..base.work.corrections import BEFORE_SOFTMAX
from .checks import MasksChecks
from .costs import MasksCosts
from .work import MasksWork


@dataclass(frozen=True, kw_only=True)
class _MaskOptions:
    """The settings of the study that are not components. conf/undesirable.yaml describes them."""

    controls: Sequence[str]
    greedy_grid: int
    trials: int
    target: str


def build(settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None) -> Work:
    """Load the model, open the dataset and build the variants that the settings name.

    `device` is used only if no loaded `model` is given.
    """
    options = read_options(_MaskOptions, settings)
    model = model or load_configured_model(settings, device)
    data, classes, shared_identity = open_dataset_for_model(settings, model)
    variants = build_methods(settings)
    for name, variant in variants.items():
        if not hasattr(variant, "shared_settings"):
            raise UsageError(
                f"methods: The method {name} optimises no mask. Use undesirable_base, f_tc or "
                "f_ntc, as in methods=[f_tc]."
            )
    # Every row stores how its mask changes the logits.
    shared_identity |= BEFORE_SOFTMAX if model.skips_softmax else {}
    shared_identity |= {"controls": sorted(options.controls), "greedy_grid": options.greedy_grid}
    fingerprints = {
        name: compute_fingerprint(shared_identity | {"method": describe_component(variant)})
        for name, variant in variants.items()
    }
    return MasksWork(
        data=data,
        model=model,
        variants=variants,
        trials=options.trials,
        controls=options.controls,
        greedy_grid=options.greedy_grid,
        fingerprints=fingerprints,
        target=resolve_target(options.target, classes.names),
        classes=classes,
    )


build_checks = MasksChecks
build_costs = MasksCosts
