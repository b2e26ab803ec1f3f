"""What is learnt of a frozen encoder's features of a labelled data set, each computed once.

**Evidential heads** say how sure features are (Sensoy et al., NeurIPS 2018). Logits z of a linear
layer become evidence e = exp(clamp(a z, -10, 10)) of K classes, the parameters alpha = e + 1 of a
Dirichlet distribution of class probabilities. Its strength S = sum(alpha) gives the uncertainty
u = K / S, 1 where there is no evidence, and the confidence 1 - u.

**Prototypes** are means of the unit embeddings of a class. All embeddings of an encoder share a
direction, that of their mean, which tells nothing apart. Centred prototypes have no part along it.
The product with an embedding is then that with what the embedding has beside it, so that embeddings
need not be centred themselves. From three crops each of 60 ImageNet photographs, 98 pixels wide, a
ViT-S/14 finds the photograph of 58 % of other crops; of 55 % by means as they are, of 37 % where
the mean is subtracted from the prototypes alone.
"""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import NamedTuple

import safetensors.torch
import torch
from torch import Tensor
from torch.nn.functional import normalize, one_hot

from pipeline.data import SampleRef
from pipeline.data.shards import Shards
from pipeline.errors import UsageError
from pipeline.models import Model
from pipeline.studies.work import read_image

BATCH = 64
FLAT = 1e-6
"""Features that vary less on the training images are left out."""
MOST = 10.0
"""Largest exponent of evidence, either way."""


class LabelledFeatures(NamedTuple):
    """Features (M, D), float32, and class indices (M,), int64, on the CPU; how many samples were
    left out, which could not be read or have no label."""

    features_MD: Tensor
    labels_M: Tensor
    n_skipped: int


def extract_labelled_features(
    model: Model, data: Shards, encode: Callable[[Tensor], Tensor]
) -> LabelledFeatures:
    """What `encode` makes of normalised images (B, C, H, W) on the model's device.

    Raises UsageError where no image has a label.
    """

    def read(ref: SampleRef) -> tuple[int, Tensor] | None:
        try:
            sample, image_CHW = read_image(model, data, ref)
        except ValueError:
            return None
        known = sample.label is not None and sample.label >= 0
        return (sample.label, image_CHW) if known else None  # type: ignore[return-value]

    refs = list(data.index())
    features, labels = [], []
    with ThreadPoolExecutor() as pool, torch.inference_mode():
        for start in range(0, len(refs), BATCH):
            read_in = [one for one in pool.map(read, refs[start : start + BATCH]) if one]
            if read_in:
                x_BCHW = torch.stack([image_CHW for _, image_CHW in read_in])
                features.append(encode(x_BCHW.to(model.device, model.dtype)).float().cpu())
                labels += [label for label, _ in read_in]
    if not labels:
        raise UsageError(f"dataset: none of its {len(refs)} samples is an image with a label")
    return LabelledFeatures(torch.cat(features), torch.tensor(labels), len(refs) - len(labels))


def compute_prototypes(embeddings_MD: Tensor, labels_M: Tensor, *, centre: bool) -> Tensor:
    """Unit rows (K, D) of classes 0 to K - 1. Raises UsageError for a class without an image."""
    counts_K = labels_M.bincount()
    if len(missing := (counts_K == 0).nonzero()[:, 0]):
        raise UsageError(
            f"dataset: {len(missing)} of classes 0 to {len(counts_K) - 1} have no image, such as "
            f"{missing[0]}; number classes from 0 without gaps (dataset.label)"
        )
    if len(counts_K) < 2:
        raise UsageError("dataset: every image is of class 0; give images of two classes or more")
    units_MD = normalize(embeddings_MD.double())  # what centring leaves may be small beside it
    sums_KD = units_MD.new_zeros(len(counts_K), units_MD.shape[1])
    means_KD = sums_KD.index_add(0, labels_M, units_MD) / counts_K[:, None]
    if centre:
        shared_D = normalize(means_KD.mean(0), dim=0)
        means_KD = means_KD - (means_KD @ shared_D)[:, None] * shared_D
    return normalize(means_KD).float()


@dataclass(frozen=True)
class EvidentialHead:
    """weight (K, D) and bias (K,) on features as the network gives them; `scale` is a."""

    weight_KD: Tensor
    bias_K: Tensor
    scale: float

    def compute_alpha(self, features_BD: Tensor) -> Tensor:
        """Parameters of the Dirichlet distributions, (B, K), each above 1."""
        return compute_dirichlet_alpha(features_BD @ self.weight_KD.T + self.bias_K, self.scale)

    def to_bytes(self, weights_hash: str) -> bytes:
        """A safetensors file; `weights_hash` says to which network's features it belongs."""
        tensors = {"weight": self.weight_KD.contiguous(), "bias": self.bias_K.contiguous()}
        metadata = {"scale": f"{self.scale!r}", "classes": f"{len(self.bias_K)}"}
        return safetensors.torch.save(tensors, metadata | {"weights_hash": weights_hash})


def compute_dirichlet_alpha(logits_BK: Tensor, scale: float) -> Tensor:
    """Parameters of Dirichlet distributions, (B, K)."""
    return (scale * logits_BK).clamp(-MOST, MOST).exp() + 1


def compute_uncertainty(alpha_BK: Tensor) -> Tensor:
    """u = K / S of each row, 0 to 1."""
    return alpha_BK.shape[1] / alpha_BK.sum(1)


def compute_squared_error(alpha_BK: Tensor, target_BK: Tensor) -> Tensor:
    """Expected squared error of each row (Eq. 5): (y - p)^2 + p (1 - p) / (S + 1), summed."""
    strength_B1 = alpha_BK.sum(1, keepdim=True)
    p_BK = alpha_BK / strength_B1
    return ((target_BK - p_BK) ** 2 + p_BK * (1 - p_BK) / (strength_B1 + 1)).sum(1)


def compute_kl_divergence(alpha_BK: Tensor, target_BK: Tensor) -> Tensor:
    """KL of each row from the uniform distribution, evidence of the true class removed:
    alpha~ = y + (1 - y) alpha."""
    alpha_BK = target_BK + (1 - target_BK) * alpha_BK
    strength_B1 = alpha_BK.sum(1, keepdim=True)
    classes = torch.tensor(float(alpha_BK.shape[1]), device=alpha_BK.device)
    log_ratio_B = strength_B1[:, 0].lgamma() - alpha_BK.lgamma().sum(1) - classes.lgamma()
    slope_BK = alpha_BK.digamma() - strength_B1.digamma()
    return log_ratio_B + ((alpha_BK - 1) * slope_BK).sum(1)


@dataclass(frozen=True, kw_only=True)
class HeadTraining:
    """Adam on features that were computed once.

    `scale`: a, 5 in SMDL-Attribution's code for faces, 1 for birds. `annealing`: epochs in which
    the weight of the KL term grows from 0 to 1.
    """

    epochs: int = 50
    batch: int = 256
    rate: float = 1e-2
    scale: float = 1.0
    annealing: int = 10
    seed: int = 0

    def fit(
        self, features_MD: Tensor, labels_M: Tensor, classes: int
    ) -> tuple[EvidentialHead, list[float]]:
        """The head, and the mean loss of each epoch, its KL term as weighted then.

        Features are standardised for training; the head that is returned takes them as they are.
        """
        mean_D, std_D = features_MD.mean(0), features_MD.std(0)
        inverse_D = torch.where(std_D > FLAT, 1 / std_D, 0)
        x_MD, target_MK = (features_MD - mean_D) * inverse_D, one_hot(labels_M, classes).float()
        weight_KD = torch.zeros(classes, x_MD.shape[1], requires_grad=True)
        bias_K = torch.zeros(classes, requires_grad=True)
        optimiser = torch.optim.Adam([weight_KD, bias_K], lr=self.rate)
        generator, losses = torch.Generator().manual_seed(self.seed), []
        for epoch in range(self.epochs):
            share, total = min(1.0, epoch / self.annealing), 0.0
            for rows in torch.randperm(len(x_MD), generator=generator).split(self.batch):
                logits_BK = x_MD[rows] @ weight_KD.T + bias_K
                alpha_BK, target_BK = (
                    compute_dirichlet_alpha(logits_BK, self.scale),
                    target_MK[rows],
                )
                loss_B = compute_squared_error(alpha_BK, target_BK)
                loss_B = loss_B + share * compute_kl_divergence(alpha_BK, target_BK)
                optimiser.zero_grad()
                loss_B.mean().backward()
                optimiser.step()
                total += float(loss_B.detach().sum())
            losses.append(total / len(x_MD))
        plain_KD, plain_K = weight_KD.detach() * inverse_D, bias_K.detach()
        return EvidentialHead(plain_KD, plain_K - plain_KD @ mean_D, self.scale), losses


def split_train_test(count: int, *, held_out: float, seed: int) -> tuple[Tensor, Tensor]:
    """Indices to train on and to test on. Raises UsageError where one of both would be empty."""
    shuffled = torch.randperm(count, generator=torch.Generator().manual_seed(seed))
    cut = round(held_out * count)
    if not 0 < cut < count:
        raise UsageError(f"held_out={held_out}: of {count} images that leaves none on one side")
    return shuffled[cut:], shuffled[:cut]
