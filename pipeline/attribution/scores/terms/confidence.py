"""The confidence term of SMDL (ICLR 2024, eq. 4)."""

import hashlib
import math
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

import torch
from safetensors import SafetensorError, safe_open
from torch import Tensor

from ....core.components.limits import Component
from ....core.system.command_caches import cache_for_command
from ....errors import UsageError
from ....inference.game import Outputs
from ....models import Model
from .base import TermInputs


@dataclass(frozen=True, kw_only=True)
class Confidence(Component):
    """Rewards a set if the model is confident about it, whichever class the model predicts.

    With an evidential head (Sensoy et al., NeurIPS 2018), the term is 1 - K / sum_c (e_c + 1). The
    evidence is e = exp(clamp(scale * z, -10, 10)) of the head's K logits z (SMDL, ICLR 2024,
    eq. 4). Without a head, the term is 1 - H(p) / log K, where H(p) is the entropy of the model's
    softmax.
    """

    component_id: ClassVar[str] = "pipeline.scores.terms.confidence.Confidence"

    weight: float = 1.0  # The term's factor in the score. 0 leaves the term out.
    # The file of an evidential head (`pixel-quorum evidential`). null uses the model's entropy.
    head: str | None = None
    # The factor of the head's logits. null uses the value in the head's file, or 1.
    scale: float | None = None

    @property
    def needs(self) -> set[Any]:
        """The outputs with only the picked players visible, with their entropy or features."""
        return {"shown", "entropy" if self.head is None else "features"}

    @property
    def identity(self) -> dict[str, Any]:
        """The fingerprinted content. A head is identified by its weights, not by its path."""
        if self.head is None:
            return {"weight": self.weight, "head": None}
        head = _load_head(self.head)
        return {"weight": self.weight, "head": head.digest, "scale": self._get_scale(head)}

    def of_model(self, model: Model) -> dict[str, Any]:
        """Refuse a head that was trained for another model. Add nothing to the fingerprint."""
        trained_for = _load_head(self.head).model_hash if self.head and self.weight else ""
        if trained_for not in ("", model.weights_hash):
            raise UsageError(
                f"score.terms.confidence.head={self.head}: The head was trained for a model with "
                "other weights. Train a head for this model with `pixel-quorum evidential`."
            )
        return {}

    def __call__(self, seen: TermInputs) -> Tensor:
        """Return the confidence from 0 to 1 for each set."""
        assert seen.shown is not None
        if self.head is None:
            return _compute_entropy_confidence(seen.shown)
        return self._compute_evidential_confidence(_load_head(self.head), seen.shown)

    def _compute_evidential_confidence(self, head: _EvidentialHead, outputs: Outputs) -> Tensor:
        """Apply the head to the features, and return 1 minus its uncertainty (C,)."""
        features_CD = outputs.features_CD
        assert features_CD is not None
        if features_CD.shape[1] != head.weight_KD.shape[1]:
            raise UsageError(
                f"score.terms.confidence.head={self.head}: The head reads "
                f"{head.weight_KD.shape[1]} features, but the model has {features_CD.shape[1]}. "
                "Train a head for this model with `pixel-quorum evidential`."
            )
        logits_CK = (features_CD.float() @ head.weight_KD.T + head.bias_K).double()
        evidence_CK = (self._get_scale(head) * logits_CK).clamp(-10, 10).exp()
        return 1 - evidence_CK.shape[1] / (evidence_CK + 1).sum(1)

    def _get_scale(self, head: _EvidentialHead) -> float:
        """Return the `scale` setting, or the head's stored scale if the setting is None."""
        return head.scale if self.scale is None else self.scale


def _compute_entropy_confidence(outputs: Outputs) -> Tensor:
    """Return 1 minus the entropy as a fraction of its maximum (C,). This needs a softmax output."""
    assert outputs.entropy_C is not None
    if outputs.entropy_C.isnan().any():
        raise UsageError(
            "score.terms.confidence.head=null: The entropy needs model.output=softmax. Set "
            "methods.<method>.score.terms.confidence.head to a file from `pixel-quorum "
            "evidential`, or set methods.<method>.score.terms.confidence.weight=0."
        )
    return 1 - outputs.entropy_C.double() / math.log(outputs.n_classes)


class _EvidentialHead(NamedTuple):
    """A linear layer on the model's features, the scale of its logits, and its weights' hash."""

    weight_KD: Tensor
    bias_K: Tensor
    scale: float
    digest: str
    model_hash: str  # The hash of the model that it was trained for, or "" if that is unknown.


@cache_for_command
def _load_head(path: str) -> _EvidentialHead:
    """Read an evidential head from a safetensors file, and cache it by its path.

    UsageError is raised if the file is missing, cannot be read, or holds no head.
    """
    try:
        with safe_open(path, "pt") as file:
            weight_KD = file.get_tensor("weight").float()
            bias_K = file.get_tensor("bias").float()
            metadata = file.metadata() or {}
            scale = float(metadata.get("scale", 1))
    except (OSError, SafetensorError, ValueError) as error:
        raise UsageError(
            f"score.terms.confidence.head={path}: The head cannot be loaded ({error}). Check that "
            "the path exists and is a safetensors file with weight (K, D) and bias (K,), as "
            "`pixel-quorum evidential` writes it."
        ) from None
    content = torch.cat([weight_KD.flatten(), bias_K]).numpy().tobytes()
    digest = hashlib.sha256(content).hexdigest()[:16]
    return _EvidentialHead(weight_KD, bias_K, scale, digest, metadata.get("weights_hash", ""))
