"""Dual encoders (CLIP and its kin): an image encoder, classified by prototypes from a file."""

from dataclasses import dataclass, field
from typing import Any

from torch import nn

from pipeline.components import limits
from pipeline.components.limits import above, setting
from pipeline.errors import UsageError
from pipeline.models import (
    Device,
    Model,
    OutputKind,
    Plugins,
    openclip,
    timm,
    transformers_encoders,
)
from pipeline.models.layers import make_example_image, split_classifier
from pipeline.models.loading import (
    check_model_settings,
    hash_weights,
    prepare_model,
    run_trial_forward,
)
from pipeline.models.prototypes import Prototypes, read_prototypes


@dataclass(frozen=True, kw_only=True)
class DualEncoder:
    """How to obtain a classifier: logits = scale * f(x) / |f(x)| @ prototypes.T.

    The embedding f is what the encoder gives: of a CLIP model the projection, of a DINO model the
    pooled features.
    """

    # a timm name | hf-hub:<org>/<name> | local-dir:<path> | open_clip:<model> | of transformers:
    # <org>/<name> or a folder
    name: str
    # <file>.npy | .npz | .safetensors | .pt with one float matrix (classes, embedding)
    prototypes: str
    # of the logits: 100 for CLIP; 1 where the file's rows are scaled already
    scale: float = setting(100.0, above(0))
    normalise: bool = True  # the file's rows to unit length
    # true: take the encoder's classifier off, the embedding is what it would have read
    pooled: bool = False
    # hub: those of the name | <file>.safetensors | <file>.pth | package:<name> | random |
    # open_clip's tag
    weights: str = "hub"
    match: str = "name"  # order: the weights name the same tensors differently
    # name in rows and figures; null: <encoder>@<start of the weights' hash>
    label: str | None = None
    # layer that CAM methods read; null: the last feature map, or a ViT's last block
    cam_layer: str | None = None
    # for timm.create_model or open_clip.create_model
    kwargs: dict[str, Any] = field(default_factory=dict)
    # over timm's data config: mean, std, crop_pct, interpolation, ...
    preprocessing: dict[str, Any] = field(default_factory=dict)
    output: OutputKind = "softmax"  # softmax | sigmoid: labels that do not exclude each other

    def __post_init__(self):
        limits.check_limits(self, "model")
        check_model_settings(match=self.match, preprocessing=self.preprocessing, output=self.output)
        if self.output == "scalar":
            raise UsageError("model.output=scalar: prototypes give two logits or more")

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Build the encoder, put the prototypes behind it, make it ready.

        Raises UsageError for an unknown encoder, and weights or prototypes that do not fit.
        """
        rows_KD = read_prototypes(self.prototypes)
        encoder, preprocessing = self._encoder(plugins)
        embedding_BD = run_trial_forward(encoder, make_example_image(preprocessing["input_size"]))
        if embedding_BD.shape[1] != rows_KD.shape[1]:
            raise UsageError(
                f"model.prototypes={self.prototypes!r} is {tuple(rows_KD.shape)}, but an embedding "
                f"of {self.name} is (1, {embedding_BD.shape[1]}): make prototypes with this "
                f"encoder and the same model.pooled, now {str(self.pooled).lower()}"
            )
        prototypes = Prototypes(rows_KD, scale=self.scale, normalise=self.normalise)
        module: Any = attach_prototypes(encoder, prototypes)
        if isinstance(encoder, transformers_encoders.ImageEncoder):
            module.pretrained_cfg = encoder.pretrained_cfg  # in whichever folder it lies
        return check_prototype_head(
            self._ready(module, preprocessing, device, precision), self.name
        )

    def embedder(
        self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()
    ) -> Model:
        """The encoder alone, whose `logits` are the embedding (B, D): to make prototypes with."""
        return self._ready(*self._encoder(plugins), device, precision)

    def _encoder(self, plugins: Plugins) -> tuple[nn.Module, dict[str, Any]]:
        if transformers_encoders.is_transformers_name(self.name, self.weights, self.kwargs):
            encoder, preprocessing = transformers_encoders.load_image_encoder(self.name)
            return encoder, preprocessing | dict(self.preprocessing)  # it has no classifier
        maker = openclip if self.name.startswith(openclip.NAME_PREFIX) else timm
        encoder = maker.create_network(
            self.name, self.weights, match=self.match, kwargs=self.kwargs, plugins=plugins
        ).eval()
        preprocessing = maker.read_preprocessing(encoder) | dict(self.preprocessing)
        if not self.pooled:
            return encoder, preprocessing
        x_BCHW = make_example_image(preprocessing["input_size"])
        run_trial_forward(encoder, x_BCHW)
        body = split_classifier(encoder, x_BCHW).body
        if body is encoder:
            raise UsageError(
                f"model.pooled=true: {self.name} does not end in one classifier that could be "
                "taken off; give model.pooled=false"
            )
        return body, preprocessing

    def _ready(
        self,
        module: nn.Module,
        preprocessing: dict[str, Any],
        device: Device,
        precision: str,
    ) -> Model:
        digest = hash_weights(module)
        known: Any = getattr(module, "pretrained_cfg", {})
        encoder = known.get("architecture") or self.name.removeprefix(openclip.NAME_PREFIX)
        if transformers_encoders.is_transformers_name(self.name, self.weights, self.kwargs):
            encoder = self.name.rstrip("/").rpartition("/")[2]
        return prepare_model(
            module,
            name=self.label or f"{encoder}@{digest[:8]}",
            weights_hash=digest,
            preprocessing=preprocessing,
            device=device,
            precision=precision,
            cam_layer=self.cam_layer,
            output=self.output,
        )


def attach_prototypes(encoder: Any, prototypes: Prototypes) -> nn.Module:
    """Prototypes behind timm's classifier, within the module, which stays of its class (a plain ViT
    can drop tokens); behind the module where there is no such place."""
    place = getattr(encoder, "pretrained_cfg", {}).get("classifier")
    if not isinstance(place, str):
        return nn.Sequential(encoder, prototypes)
    encoder.set_submodule(place, nn.Sequential(encoder.get_submodule(place), prototypes))
    return encoder


def check_prototype_head(model: Model, name: str) -> Model:
    """A model whose classifier are prototypes. Raises UsageError where they do not stand last."""
    if not model.has_features:
        raise UsageError(
            f"model.name={name!r}: it computes on after its classifier, so that no prototypes can "
            "stand there; choose another encoder"
        )
    return model
