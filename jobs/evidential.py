"""Train an evidential head on a frozen model's features, to estimate how uncertain an image is.

The command prints the loss, and the accuracy and mean uncertainty on held-out images. The output
file holds `weight` (K, D) and `bias` (K,). Its metadata holds the scale, the number of classes and
the hash of the model's weights. A linear head extrapolates, so an image that is unlike all training
images may still get a low uncertainty.

    pixel-quorum evidential dataset.name=mine dataset.shards=/data/train-000000.tar
    pixel-quorum evidential model=timm model.name=resnet18 training.scale=5 ...
"""

from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING

from pixel_quorum.core.components.limits import above, at_least, inside, setting
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point

if TYPE_CHECKING:
    from torch import Tensor


@dataclass(frozen=True)
class HeadTrainingConfig:
    """The settings of the head's training. conf/evidential.yaml describes them."""

    epochs: int = setting(50, at_least(1))
    batch: int = setting(256, at_least(1))
    rate: float = setting(1e-2, above(0))
    scale: float = setting(1.0, above(0))
    annealing: int | None = setting(None, at_least(1))


@dataclass(frozen=True)
class EvidentialConfig:
    """The settings of this job. conf/evidential.yaml describes them."""

    out: str = MISSING
    dataset: Any = MISSING
    model: Any = MISSING
    training: HeadTrainingConfig = field(default_factory=HeadTrainingConfig)
    held_out: float = setting(0.2, inside(0, 1))
    seed: int = setting(0, at_least(0))
    plugins: list[str] = field(default_factory=list)


@entry_point("evidential", EvidentialConfig)
def main(config: EvidentialConfig, settings: dict[str, Any]) -> None:
    """Extract the features, train the head, write it and print how well it does."""
    from pixel_quorum.core.storage import write_output
    from pixel_quorum.core.system.devices import choose_device
    from pixel_quorum.core.system.torch_state import set_float32_precision
    from pixel_quorum.data import build_dataset
    from pixel_quorum.data.summary import summarize_dataset
    from pixel_quorum.studies.base.work.loading import build_model_loader

    from .training.evidential import HeadTraining, split_train_test
    from .training.features import extract_labelled_features

    out = Path(config.out)
    if out.suffix != ".safetensors":
        raise UsageError(f"out={out}: The output must be the path of a .safetensors file.")
    device = choose_device()
    set_float32_precision(device)
    model = build_model_loader(settings).load(device, plugins=config.plugins)
    data = build_dataset(settings)
    print(summarize_dataset(data), flush=True)
    features_MD, labels_M, n_skipped = extract_labelled_features(model, data, model.encode)
    n_classes = int(labels_M.max()) + 1
    train, test = split_train_test(len(labels_M), held_out=config.held_out, seed=config.seed)
    training = HeadTraining(seed=config.seed, **asdict(config.training))
    head, losses = training.fit(features_MD[train], labels_M[train], max(2, n_classes))
    write_output(str(out), head.to_bytes(model.weights_hash))
    n_images = len(labels_M)
    print(f"{n_images} images of {n_classes} classes, {n_skipped} left out; loss {losses[-1]:.3f}")
    _print_test_results(head.compute_alpha(features_MD[test]), labels_M[test])
    print(out)


def _print_test_results(alpha_BK: Tensor, labels_B: Tensor) -> None:
    """Print the accuracy, and the mean uncertainty of all, correct and wrong predictions."""
    from .training.evidential import compute_uncertainty

    is_correct_B = alpha_BK.argmax(1) == labels_B
    print(f"held out: {len(labels_B)} images, accuracy {is_correct_B.double().mean():.1%}")
    uncertainty_B = compute_uncertainty(alpha_BK)
    subsets = {
        "all": uncertainty_B,
        "correct": uncertainty_B[is_correct_B],
        "wrong": uncertainty_B[~is_correct_B],
    }
    for name, uncertainties in subsets.items():
        if len(uncertainties):
            print(f"mean uncertainty of {name} predictions: {uncertainties.mean():.3f}")


if __name__ == "__main__":
    main()
