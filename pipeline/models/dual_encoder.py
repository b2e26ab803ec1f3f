"""Turn any image encoder into a classifier, with class prototypes from a file."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Self

from torch import Tensor, nn

from ..core.components import limits
from ..core.components.limits import above, setting
from ..core.facts import GIVEN, Source
from ..errors import UsageError
from . import openclip, timm, transformers_encoders
from .classifier_head import split_classifier
from .layers import make_example_image
from .loading import hash_weights, prepare_model, run_trial_forward
from .model import Model
from .prototypes import Prototypes, read_prototype_names, read_prototype_training, read_prototypes
from .settings import Device, OutputKind, Plugins, check_model_settings
from .sources import IMAGE_PROCESSOR, OUTPUT_KEY, PROTOTYPE_OUTPUT, assign_sources

DEFAULT_SCALE = 100.0
HEAD_FILE = Source("recorded", "the file of prototypes")


@dataclass(frozen=True, kw_only=True)
class DualEncoder:
    """Loads a prototype classifier: logits = scale * f(x) / |f(x)| @ prototypes.T.

    The embedding f(x) is the encoder's output: the projection of a CLIP model, or the pooled
    features of a DINO model.
    """

    # A timm name, hf-hub:<org>/<name>, local-dir:<path> or open_clip:<model>. For transformers,
    # give <org>/<name> or a directory.
    name: str
    # A .npy, .npz, .safetensors or .pt file with one float matrix (classes, embedding width).
    prototypes: str
    # The factor of the logits. Use 1 if the file's rows are already scaled. null takes the value
    # that the file records, or else CLIP's 100.
    scale: float | None = setting(None, above(0))
    # Whether to scale the file's rows to unit length.
    normalise: bool = True
    # Whether to remove the encoder's classifier head and use its input as the embedding. null
    # takes the value that the file records, or else false.
    pooled: bool | None = None
    # The source of the weights: hub (the released weights), a .safetensors or .pth file,
    # package:<name>, random, or a pretrained tag of open_clip.
    weights: str = "hub"
    # How tensors of the weights are paired with the network: by name, or by order if they have
    # different names.
    match: str = "name"
    # The model's name in rows and figures. null gives <encoder>@<start of the weights' hash>.
    label: str | None = None
    # The layer that CAM methods read. null selects the last feature map, or the last block of a
    # Vision Transformer.
    cam_layer: str | None = None
    # Keyword arguments for timm.create_model or open_clip.create_model.
    kwargs: dict[str, Any] = field(default_factory=dict)
    # Overrides of the encoder's input_size, mean, std, crop_pct, crop_mode or interpolation.
    preprocessing: dict[str, Any] = field(default_factory=dict)
    # The meaning of the logits: softmax (exclusive classes) or sigmoid (independent labels). null
    # is softmax, unless the images have several labels.
    output: OutputKind | None = None

    def __post_init__(self):
        limits.check_limits(self, "model")
        check_model_settings(self.preprocessing, self.output, self.match)
        if self.output == "scalar":
            raise UsageError(
                "model.output=scalar: Prototypes give two logits or more. Use softmax or sigmoid."
            )

    def load(self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()) -> Model:
        """Load the encoder, and attach the prototypes as its head."""
        rows_KD = read_prototypes(self.prototypes)
        training = read_prototype_training(self.prototypes)
        loader = self._complete_settings(training)
        model = loader._load_with_rows(rows_KD, device, precision, plugins)
        recorded = training.get("preprocessing", {}).keys() - self.preprocessing.keys()
        model.sources.update(dict.fromkeys(recorded, HEAD_FILE))
        if names := read_prototype_names(self.prototypes):
            model = replace(model, class_names=names)
        return check_prototype_head(model, self.name)

    def describe_training(self, embedder: Model) -> dict[str, Any]:
        """Return the settings that a file of prototypes records, given a result of `embedder`."""
        scale, pooled = self.scale or DEFAULT_SCALE, bool(self.pooled)
        return {"scale": scale, "pooled": pooled, "preprocessing": embedder.preprocessing}

    def _complete_settings(self, training: Mapping[str, Any]) -> Self:
        """Take each setting that the user has left open from the file of prototypes."""
        return replace(
            self,
            scale=self.scale or training.get("scale"),
            pooled=training.get("pooled") if self.pooled is None else self.pooled,
            preprocessing={**training.get("preprocessing", {}), **self.preprocessing},
        )

    def _load_with_rows(
        self, rows_KD: Tensor, device: Device, precision: str, plugins: Plugins
    ) -> Model:
        encoder, preprocessing, source = self._load_encoder(plugins)
        embedding_1D = run_trial_forward(encoder, make_example_image(preprocessing["input_size"]))
        if embedding_1D.shape[1] != rows_KD.shape[1]:
            raise UsageError(
                f"model.prototypes={self.prototypes!r} has shape {tuple(rows_KD.shape)}, but an "
                f"embedding of {self.name} has shape (1, {embedding_1D.shape[1]}). Create the "
                "prototypes with this encoder and the same model.pooled, which is now "
                f"{str(bool(self.pooled)).lower()}."
            )
        head = Prototypes(rows_KD, scale=self.scale or DEFAULT_SCALE, normalise=self.normalise)
        module: Any = attach_prototypes(encoder, head)
        if isinstance(encoder, transformers_encoders.ImageEncoder):
            # The architecture then identifies the network, independently of its directory.
            module.pretrained_cfg = encoder.pretrained_cfg
        return self._prepare(module, preprocessing, source, device, precision)

    def embedder(
        self, device: Device = "cpu", precision: str = "fp32", plugins: Plugins = ()
    ) -> Model:
        """Load only the encoder, in order to compute prototypes with it.

        It returns a model whose `logits` method returns the embeddings (B, D).
        """
        return self._prepare(*self._load_encoder(plugins), device, precision)

    def _load_encoder(self, plugins: Plugins) -> tuple[nn.Module, dict[str, Any], Source]:
        """Return the encoder, without its head if `pooled` is set, its data config and its source.

        `pooled` has no effect on an encoder of transformers. For other encoders, it raises
        UsageError if there is no single linear head to remove.
        """
        if transformers_encoders.is_transformers_name(self.name, self.weights, self.kwargs):
            # These encoders have no head to remove.
            encoder, preprocessing = transformers_encoders.load_image_encoder(self.name)
            return encoder, preprocessing | dict(self.preprocessing), IMAGE_PROCESSOR
        library = openclip if self.name.startswith(openclip.NAME_PREFIX) else timm
        encoder, preprocessing, source = library.load_image_encoder(
            self.name, self.weights, match=self.match, kwargs=self.kwargs, plugins=plugins
        )
        preprocessing |= dict(self.preprocessing)
        if self.pooled:
            encoder = self._remove_head(encoder, preprocessing)
        return encoder, preprocessing, source

    def _remove_head(self, encoder: nn.Module, preprocessing: dict[str, Any]) -> nn.Module:
        """Return the encoder without its linear head. Raises UsageError if it has no such head."""
        x_1CHW = make_example_image(preprocessing["input_size"])
        run_trial_forward(encoder, x_1CHW)
        body = split_classifier(encoder, x_1CHW).body
        if body is encoder:
            raise UsageError(
                f"model.pooled=true: {self.name} does not end in a single classifier head that "
                "could be removed. Set model.pooled=false."
            )
        return body

    def _prepare(
        self,
        module: nn.Module,
        preprocessing: dict[str, Any],
        source: Source,
        device: Device,
        precision: str,
    ) -> Model:
        """Name the module after its encoder and its weights, and turn it into a `Model`."""
        weights_hash = hash_weights(module)
        if transformers_encoders.is_transformers_name(self.name, self.weights, self.kwargs):
            encoder_name = self.name.rstrip("/").rpartition("/")[2]
        else:
            architecture = getattr(module, "pretrained_cfg", {}).get("architecture")
            encoder_name = architecture or self.name.removeprefix(openclip.NAME_PREFIX)
        output_source = GIVEN if self.output else PROTOTYPE_OUTPUT
        return prepare_model(
            module,
            name=self.label or f"{encoder_name}@{weights_hash[:8]}",
            weights_hash=weights_hash,
            preprocessing=preprocessing,
            device=device,
            precision=precision,
            cam_layer=self.cam_layer,
            output=self.output or "softmax",
            sources=assign_sources(source, self.preprocessing) | {OUTPUT_KEY: output_source},
        )


def attach_prototypes(encoder: Any, prototypes: Prototypes) -> nn.Module:
    """Append a prototype head to an encoder.

    A timm encoder gets the head inside, after its own last layer. It thus keeps its class, so that
    a plain Vision Transformer can still drop tokens.

    It returns the timm encoder itself, or for any other encoder a `Sequential` of encoder and head.
    """
    head_path = getattr(encoder, "pretrained_cfg", {}).get("classifier")
    if not isinstance(head_path, str):
        return nn.Sequential(encoder, prototypes)
    encoder.set_submodule(head_path, nn.Sequential(encoder.get_submodule(head_path), prototypes))
    return encoder


def check_prototype_head(model: Model, name: str) -> Model:
    """Check that the prototypes are the last step of a model."""
    if not model.has_features:
        raise UsageError(
            f"model.name={name!r}: This network computes further after its classifier head, so "
            "prototypes cannot be attached there. Choose another encoder with model.name, such as "
            "a plain Vision Transformer or a ResNet."
        )
    return model
