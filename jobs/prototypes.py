"""Compute class prototypes for a dual encoder: the mean embedding of each class's images.

With train=true, the means are then trained as a classifier head. Choose a model.scale of about 30
for that, because a larger scale fits the training images too closely.

Without names=true, every class needs an image. To classify with the prototypes, pass the file to
another command, together with the encoder. The file records the scale, pooling and preprocessing:

    pixel-quorum prototypes model.name=vit_small_patch14_dinov2 dataset.name=mine \\
        dataset.shards=/data/train-000000.tar out=prototypes.safetensors
    pixel-quorum run model=dual_encoder model.name=vit_small_patch14_dinov2 \\
        model.prototypes=prototypes.safetensors dataset.name=mine ...
"""

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from omegaconf import MISSING

from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point


@dataclass(frozen=True)
class PrototypesConfig:
    """The settings of this job. conf/prototypes.yaml describes them."""

    out: str = MISSING
    dataset: Any = MISSING
    model: Any = MISSING
    centre: bool = True
    plugins: list[str] = field(default_factory=list)
    train: bool = False
    names: bool = False


@entry_point("prototypes", PrototypesConfig)
def main(config: PrototypesConfig, settings: dict[str, Any]) -> None:
    """Embed every labelled image, and write the prototypes to a file."""
    import safetensors.torch

    from pixel_quorum.core.storage import write_output
    from pixel_quorum.core.system.devices import choose_device
    from pixel_quorum.core.system.torch_state import set_float32_precision
    from pixel_quorum.data import build_dataset
    from pixel_quorum.data.summary import summarize_dataset
    from pixel_quorum.models.dual_encoder import DualEncoder
    from pixel_quorum.models.missing_settings import ask_for_missing
    from pixel_quorum.models.prototypes import CLASS_NAMES_KEY, TRAINING_KEY
    from pixel_quorum.models.sources import choose_release
    from pixel_quorum.studies.base.work.loading import build_model_loader

    from .training.features import extract_labelled_features
    from .training.prototypes import compute_prototypes, train_prototypes

    dual_encoder = build_model_loader(settings)
    if not isinstance(dual_encoder, DualEncoder):
        raise UsageError("model: Only a dual encoder has prototypes. Use model=dual_encoder.")
    out = Path(config.out)
    if out.suffix != ".safetensors":
        raise UsageError(f"out={out}: The output must be the path of a .safetensors file.")
    device = choose_device()
    set_float32_precision(device)
    embedder = dual_encoder.embedder(device, plugins=config.plugins)
    embedder.sources.update(choose_release(embedder.sources, config.model["preprocessing"]))
    keys = [] if dual_encoder.weights == "random" else embedder.list_unstated_keys()
    if question := ask_for_missing(embedder, keys):
        raise UsageError(question)  # The file would record the guess as a fact.
    data = build_dataset(settings)
    print(summarize_dataset(data), flush=True)
    embeddings_MD, labels_M, n_skipped = extract_labelled_features(embedder, data, embedder.logits)
    training = dual_encoder.describe_training(embedder)
    metadata = {TRAINING_KEY: json.dumps(training)}
    if config.names:
        classes_K, labels_M = labels_M.unique(return_inverse=True)
        if classes_K.max() >= len(names := data.names() or ()):
            raise UsageError("names=true: Some classes have no name. Set dataset.class_names.")
        metadata[CLASS_NAMES_KEY] = json.dumps([names[label] for label in classes_K.tolist()])
    prototypes_KD = compute_prototypes(embeddings_MD, labels_M, centre=config.centre)
    if config.train:
        prototypes_KD = train_prototypes(
            prototypes_KD, embeddings_MD, labels_M, scale=training["scale"]
        )
    write_output(str(out), safetensors.torch.save({"prototypes": prototypes_KD}, metadata))
    n_classes, width = prototypes_KD.shape
    skipped = f", {n_skipped} left out" if n_skipped else ""
    print(f"{out}: {n_classes} prototypes of size {width} from {len(labels_M)} images{skipped}")


if __name__ == "__main__":
    main()
