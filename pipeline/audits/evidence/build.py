"""Build the work of `pixel-quorum audit` from its settings."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ...attribution.methods.gradcam import GradCam
from ...core.components import (
    build_from_settings,
    compute_fingerprint,
    describe_component,
    get_class_path,
    get_component_name,
)
from ...core.components.options import read_options
from ...errors import UsageError
from ...inference.masking.black import Black
from ...inference.masking.mean import Mean
from ...inference.masking.token_drop import TokenDrop, can_drop_tokens
from ...inference.masking.zero import Zero
from ...inference.players import Players
from ...inference.players.protocol import PlayersTraits
from ...models import Model
from ...studies.base.work import load_configured_model, open_dataset_for_model
from ...studies.base.work.candidates import Candidates
from ...studies.base.work.corrections import describe_for_model
from ...studies.base.work.draws import name_draws
from ..fast_copies import FAST_PRECISIONS, FastCopy, open_fast_copy
from .checks import EvidenceChecks
from .costs import EvidenceCosts
from .fills import list_donor_draws
from .rows import ROW_NAME
from .work import AuditWork, EvidenceOptions


def build(
    settings: Mapping[str, Any],
    device: str = "cpu",
    model: Model | None = None,
    work_class: type[AuditWork] = AuditWork,
) -> AuditWork:
    """Load the model, open the dataset and build the components that the settings name.

    The settings are those of the job `audit`. A given `model` is not loaded again.
    """
    model = model or load_configured_model(settings, device)
    fast_copy = _open_requested_copy(settings, model)
    settings = choose_masking(settings, model)
    data, classes, identity = open_dataset_for_model({**settings, "target": "prediction"}, model)
    if fast_copy:  # Rows in fp32 keep the fingerprints that they had before there was a choice.
        identity["ranking"] = fast_copy.precision
    components = {
        "players": _build_players(settings),
        "masking": build_from_settings(settings, "masking"),
        "second_masking": build_from_settings(settings, "second_masking"),
        "options": _read_evidence_options(settings),
    }
    maskings = (components["masking"], components["second_masking"])
    draws = name_draws(list_donor_draws(maskings), identity)
    identity |= describe_component(components)
    if components["options"].heatmap:
        identity["heatmap"] = describe_for_model(GradCam(), model)
    names = {role: get_component_name(components[role]) for role in ("players", "masking")}
    names |= {"model": model.name, "weights": model.weights_hash[:8]}
    names["ranking_precision"] = settings["engine"]["precision"]
    if fast_copy:
        names["ranking_precision"] = fast_copy.precision
    return work_class(
        draws=draws,
        candidates=Candidates(model, data, classes) if draws else None,
        data=data,
        model=model,
        classes=classes,
        fingerprints={ROW_NAME: compute_fingerprint(identity)},
        names=names,
        fast_copy=fast_copy,
        **components,
    )


build_checks = EvidenceChecks
build_costs = EvidenceCosts


def choose_masking(settings: Mapping[str, Any], model: Model) -> dict[str, Any]:
    """Fill in the settings `masking` and `second_masking` if the user has left them open.

    A Vision Transformer drops the hidden tokens, because a small set then costs a fraction of a
    forward pass. That needs players that consist of whole tokens. Otherwise the masking is zero.
    The evidence is tested again under the mean colour, or under black with `evidence.share`.
    Evidence from donors is tested on other donors.
    """
    chosen = dict(settings)
    if not settings.get("masking"):
        masking = TokenDrop if can_drop_tokens(model, _build_players(settings)) else Zero
        chosen["masking"] = {"_target_": get_class_path(masking)}
    if not settings.get("second_masking") and chosen["masking"]["_target_"].endswith(".Donors"):
        chosen["second_masking"] = chosen["masking"]
    if not chosen.get("second_masking"):
        test_fill = Mean if settings["evidence"]["share"] is None else Black
        chosen["second_masking"] = {"_target_": get_class_path(test_fill)}
    return chosen


def _open_requested_copy(settings: Mapping[str, Any], model: Model) -> FastCopy | None:
    """Return the fast copy that `engine.ranking` names, if it names a copy.

    The value `auto` names no copy. The driver replaces it before the workers receive the settings.
    """
    precision = settings["engine"].get("ranking")
    if precision not in FAST_PRECISIONS or not settings.get("masking"):
        return None
    return open_fast_copy(model, precision, build_from_settings(settings, "masking"))


def _read_evidence_options(settings: Mapping[str, Any]) -> EvidenceOptions:
    """Return the definition of evidence. If `evidence.share` is given, it is the whole of it."""
    options = read_options(EvidenceOptions, settings["evidence"])
    return options if options.share is None else replace(options, log_odds_share=None)


def _build_players(settings: Mapping[str, Any]) -> Players:
    """Build the players, and raise UsageError if they depend on the class that is explained."""
    players = build_from_settings(settings, "players")
    if PlayersTraits(players).prior is not None:
        raise UsageError(
            "players: These regions are derived from a heatmap of one class, so the control with a "
            "wrong class would be unfair. Use players=patch7, patch14 or slico."
        )
    return players
