"""Train an evidential head, which estimates its own uncertainty (Sensoy et al., NeurIPS 2018).

The logits z of a linear layer give the evidence e = exp(clamp(a z, -10, 10)) for each of K classes.
alpha = e + 1 parametrises a Dirichlet distribution over the class probabilities. Its strength
S = sum(alpha) gives the uncertainty u = K / S, which is 1 without any evidence, and the confidence
1 - u.
"""

from dataclasses import dataclass

import safetensors.torch
import torch
from torch import Tensor
from torch.nn.functional import one_hot

from pixel_quorum.errors import UsageError

MIN_FEATURE_STD = 1e-6
"""A feature that varies less than this on the training images is ignored."""
MAX_EVIDENCE_EXPONENT = 10.0


@dataclass(frozen=True)
class EvidentialHead:
    """A linear layer on an encoder's raw features that predicts a Dirichlet distribution.

    `scale` is the factor a by which the logits are multiplied.
    """

    weight_KD: Tensor
    bias_K: Tensor
    scale: float

    def compute_alpha(self, features_BD: Tensor) -> Tensor:
        """Return the Dirichlet parameters (B, K) for features that are not standardised."""
        return compute_dirichlet_alpha(features_BD @ self.weight_KD.T + self.bias_K, self.scale)

    def to_bytes(self, weights_hash: str) -> bytes:
        """Serialise the head as safetensors. `weights_hash` identifies the matching encoder."""
        tensors = {"weight": self.weight_KD.contiguous(), "bias": self.bias_K.contiguous()}
        metadata = {
            "scale": repr(self.scale),
            "classes": str(len(self.bias_K)),
            "weights_hash": weights_hash,
        }
        return safetensors.torch.save(tensors, metadata)


def compute_dirichlet_alpha(logits_BK: Tensor, scale: float) -> Tensor:
    """Return the Dirichlet parameters alpha = exp(clamp(scale * logits, -10, 10)) + 1."""
    return (scale * logits_BK).clamp(-MAX_EVIDENCE_EXPONENT, MAX_EVIDENCE_EXPONENT).exp() + 1


def compute_uncertainty(alpha_BK: Tensor) -> Tensor:
    """Compute each Dirichlet distribution's uncertainty: the number of classes over sum(alpha)."""
    return alpha_BK.shape[1] / alpha_BK.sum(1)


def compute_squared_error(alpha_BK: Tensor, target_BK: Tensor) -> Tensor:
    """Compute the expected squared error under each Dirichlet distribution (Eq. 5 of the paper).

    For one-hot labels y, it is the sum over the classes of (y - p)^2 + p (1 - p) / (S + 1), where S
    is the sum of alpha and p = alpha / S.
    """
    strength_B1 = alpha_BK.sum(1, keepdim=True)
    probability_BK = alpha_BK / strength_B1
    error_BK = (target_BK - probability_BK) ** 2
    variance_BK = probability_BK * (1 - probability_BK) / (strength_B1 + 1)
    return (error_BK + variance_BK).sum(1)


def compute_kl_divergence(alpha_BK: Tensor, target_BK: Tensor) -> Tensor:
    """Compute the loss term that penalises an alpha above 1 for the wrong classes.

    It is the KL divergence (B,) of Dirichlet(y + (1 - y) alpha) from the uniform Dirichlet, where y
    is the one-hot label.
    """
    wrong_alpha_BK = target_BK + (1 - target_BK) * alpha_BK
    strength_B1 = wrong_alpha_BK.sum(1, keepdim=True)
    n_classes = torch.tensor(float(alpha_BK.shape[1]), device=alpha_BK.device)
    log_ratio_B = strength_B1[:, 0].lgamma() - wrong_alpha_BK.lgamma().sum(1) - n_classes.lgamma()
    expected_log_probability_BK = wrong_alpha_BK.digamma() - strength_B1.digamma()
    return log_ratio_B + ((wrong_alpha_BK - 1) * expected_log_probability_BK).sum(1)


@dataclass(frozen=True, kw_only=True)
class HeadTraining:
    """The training of an evidential head with Adam, on precomputed features.

    Attributes:
        epochs: The number of passes over the training images.
        batch: The number of images per step.
        rate: The learning rate.
        scale: The factor a of the logits. SMDL-Attribution's code uses 5 for faces and 1 for birds.
        annealing: The number of epochs over which the weight of the KL term grows from 0 to 1.
            That term is added to the squared error. None minimises the log loss alone, because
            the KL term keeps a head with many classes from learning.
        seed: The seed of the order of the images.
    """

    epochs: int = 50
    batch: int = 256
    rate: float = 1e-2
    scale: float = 1.0
    annealing: int | None = None
    seed: int = 0

    def fit(
        self, features_MD: Tensor, labels_M: Tensor, n_classes: int
    ) -> tuple[EvidentialHead, list[float]]:
        """Train a head on standardised features, and fold the standardisation into its weights.

        Returns:
            The head, which takes raw features, and the mean loss of each epoch. The loss includes
            any KL term with that epoch's weight.
        """
        mean_D = features_MD.mean(0)
        std_D = features_MD.std(0)
        inverse_std_D = torch.where(std_D > MIN_FEATURE_STD, 1 / std_D, 0)
        inputs_MD = (features_MD - mean_D) * inverse_std_D
        target_MK = one_hot(labels_M, n_classes).float()
        weight_KD = torch.zeros(n_classes, inputs_MD.shape[1], requires_grad=True)
        bias_K = torch.zeros(n_classes, requires_grad=True)
        optimiser = torch.optim.Adam([weight_KD, bias_K], lr=self.rate)
        generator = torch.Generator().manual_seed(self.seed)
        losses = []
        for epoch in range(self.epochs):
            total_loss = 0.0
            for indices_B in torch.randperm(len(inputs_MD), generator=generator).split(self.batch):
                logits_BK = inputs_MD[indices_B] @ weight_KD.T + bias_K
                alpha_BK = compute_dirichlet_alpha(logits_BK, self.scale)
                loss_B = self._compute_loss(alpha_BK, target_MK[indices_B], epoch)
                optimiser.zero_grad()
                loss_B.mean().backward()
                optimiser.step()
                total_loss += float(loss_B.detach().sum())
            losses.append(total_loss / len(inputs_MD))
        raw_weight_KD = weight_KD.detach() * inverse_std_D
        raw_bias_K = bias_K.detach() - raw_weight_KD @ mean_D
        return EvidentialHead(raw_weight_KD, raw_bias_K, self.scale), losses

    def _compute_loss(self, alpha_BK: Tensor, target_BK: Tensor, epoch: int) -> Tensor:
        if self.annealing is None:
            # This is the negative logarithm of the label's expected probability.
            return alpha_BK.sum(1).log() - (target_BK * alpha_BK.log()).sum(1)
        penalty_B = min(1.0, epoch / self.annealing) * compute_kl_divergence(alpha_BK, target_BK)
        return compute_squared_error(alpha_BK, target_BK) + penalty_B


def split_train_test(count: int, *, held_out: float, seed: int) -> tuple[Tensor, Tensor]:
    """Split indices at random into a training set and a test set of the fraction `held_out`."""
    shuffled = torch.randperm(count, generator=torch.Generator().manual_seed(seed))
    n_test = round(held_out * count)
    if not 0 < n_test < count:
        raise UsageError(
            f"held_out={held_out}: With {count} images, the training set or the test set would be "
            "empty. Use a value closer to 0.5, or more images."
        )
    return shuffled[n_test:], shuffled[:n_test]
