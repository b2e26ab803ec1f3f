"""CLIP and SigLIP as classifiers: an encoder of images, and classes by their names."""

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from pipeline.errors import UsageError
from pipeline.models import Device, Model, OutputKind, Plugins, openclip, timm_clip
from pipeline.models.dual_encoder import attach_prototypes, check_prototype_head
from pipeline.models.embedders import Embedder, EncoderPair, build_text_embedder
from pipeline.models.loading import check_model_settings, hash_weights, prepare_model
from pipeline.models.prototypes import (
    Prototypes,
    compute_text_prototypes,
    load_or_compute_prototypes,
    resolve_class_names,
    resolve_templates,
)
from pipeline.models.transformers_encoders import is_transformers_name, load_encoder_pair


@dataclass(frozen=True, kw_only=True)
class Clip:
    """How to obtain a classifier from words: logits = scale * cosine(image, texts of a class).

    A CLIP encoder of timm is its image encoder; open_clip has the text encoder.
    """

    # a hub name or folder of transformers | a CLIP encoder of timm | open_clip:<model> |
    # open_clip:hf-hub:<org>/<name>
    name: str
    # imagenet | a text file with one name a line | a JSON list | '[cat,dog]' | null: none, which is
    # for answer=similarity
    classes: str | Sequence[str] | None
    # openai (80) | simple (7, 11 times as fast) | 'a photo of a {}.' | a list; null: openai, or
    # SigLIP's own
    templates: str | Sequence[str] | None = None
    # of open_clip its pretrained tag, such as openai, or a checkpoint; hub: those of the name
    weights: str = "hub"
    # name in rows and figures; null: <encoder>@<start of the weights' hash>
    label: str | None = None
    # layer that CAM methods read; null: the last feature map, or a ViT's last block
    cam_layer: str | None = None
    # for timm.create_model or open_clip.create_model
    kwargs: dict[str, Any] = field(default_factory=dict)
    # over the encoder's own: mean, std, crop_pct, interpolation, ...
    preprocessing: dict[str, Any] = field(default_factory=dict)
    # softmax | sigmoid: labels that do not exclude each other; null: as it was trained
    output: OutputKind | None = None

    def __post_init__(self):
        check_model_settings(
            match="name", preprocessing=self.preprocessing, output=self.output or "softmax"
        )
        if self.output == "scalar":
            raise UsageError("model.output=scalar: names give two logits or more")

    def class_names(self) -> list[str]:
        """Names by class index. Raises UsageError for `classes` that are none."""
        return [] if self.classes is None else resolve_class_names(self.classes)

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Build the image encoder, put the classes' prototypes behind it, make it ready.

        They are kept in the user's cache folder: the text encoder runs once for the same classes.
        Raises UsageError for an unknown encoder, classes or templates that are none.
        """
        names = self.class_names()
        towers = self._towers(plugins)
        image, layer = hash_weights(towers.image), self.cam_layer
        output = self.output or ("sigmoid" if towers.siglip else "softmax")
        if names:
            prompts = resolve_templates(self.templates, siglip=towers.siglip)
            found = load_or_compute_prototypes(
                [towers.source, image, names, prompts],
                lambda: compute_text_prototypes(towers.text(), names, prompts, device),
            )
            prototypes = Prototypes(found.rows_KD, scale=found.scale, bias=found.bias)
            module: Any = attach_prototypes(towers.image, prototypes)
            made_of = [image, found.digest]
        else:  # both encoders, neither of which classifies
            encoder = towers.text()
            module, output = Embedder(towers.image, build_text_embedder(encoder, device)), None
            made_of = [image, hash_weights(encoder.module), encoder.activation]
            layer = layer and f"network.{layer.removeprefix('network.')}"
        digest = hashlib.sha256(" ".join(made_of).encode()).hexdigest()
        encoder_name = self.name.removeprefix(openclip.NAME_PREFIX).rstrip("/").rpartition("/")[2]
        if not hasattr(module, "pretrained_cfg"):
            module.pretrained_cfg = {"architecture": towers.architecture}
        model = prepare_model(
            module,
            name=self.label or f"{encoder_name}@{digest[:8]}",
            weights_hash=digest,
            preprocessing=towers.preprocessing | dict(self.preprocessing),
            device=device,
            precision=precision,
            cam_layer=layer,
            output=output,
            class_names=names,
        )
        return check_prototype_head(model, self.name) if names else model

    def _towers(self, plugins: Plugins) -> EncoderPair:
        if self.name.startswith(openclip.NAME_PREFIX):
            return openclip.load_encoder_pair(
                self.name, self.weights, kwargs=self.kwargs, plugins=plugins
            )
        if is_transformers_name(self.name, self.weights, self.kwargs):
            return load_encoder_pair(self.name)
        return timm_clip.load_encoder_pair(
            self.name, self.weights, kwargs=self.kwargs, plugins=plugins
        )
