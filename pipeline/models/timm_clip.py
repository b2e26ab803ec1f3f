"""Pair a CLIP or SigLIP image encoder of timm with its text encoder from open_clip."""

import re
from collections.abc import Mapping, Sequence
from importlib.metadata import version
from typing import Any

import timm
from torch import nn
from torch.nn.functional import cosine_similarity

from ..errors import UsageError
from . import openclip
from . import timm as timm_models
from .layers import make_example_image
from .loading import run_trial_forward
from .settings import Plugins
from .sources import describe_release
from .text_encoders import EncoderPair, TextEncoder

OPEN_CLIP_RELEASES = {
    "vit_base_patch32_clip_224.laion2b": ("ViT-B-32", "laion2b_s34b_b79k"),
    "vit_base_patch32_clip_224.datacompxl": ("ViT-B-32", "datacomp_xl_s13b_b90k"),
    "vit_base_patch32_clip_256.datacompxl": ("ViT-B-32-256", "datacomp_s34b_b86k"),
    "vit_base_patch16_clip_224.laion2b": ("ViT-B-16", "laion2b_s34b_b88k"),
    "vit_base_patch16_clip_224.datacompxl": ("ViT-B-16", "datacomp_xl_s13b_b90k"),
    "vit_base_patch16_clip_224.dfn2b": ("ViT-B-16", "dfn2b"),
    "vit_large_patch14_clip_224.laion2b": ("ViT-L-14", "laion2b_s32b_b82k"),
    "vit_large_patch14_clip_224.datacompxl": ("ViT-L-14", "datacomp_xl_s13b_b90k"),
    "vit_large_patch14_clip_224.dfn2b": ("ViT-L-14", "dfn2b"),
    "vit_huge_patch14_clip_224.laion2b": ("ViT-H-14", "laion2b_s32b_b79k"),
    "vit_huge_patch14_clip_224.dfn5b": ("ViT-H-14", "dfn5b"),
    "vit_huge_patch14_clip_378.dfn5b": ("ViT-H-14-378", "dfn5b"),
    "vit_giant_patch14_clip_224.laion2b": ("ViT-g-14", "laion2b_s12b_b42k"),
    "vit_gigantic_patch14_clip_224.laion2b": ("ViT-bigG-14", "laion2b_s39b_b160k"),
}
"""open_clip's model and tag for the timm releases that the two packages store separately."""
SIGLIP_RELEASE_PATTERN = re.compile(r"vit_(\w+)_patch(\d+)_siglip_(\d+)\.(v2_)?webli(_i18n)?")
OPEN_CLIP_SIZE_NAMES = {"base": "B", "large": "L", "so400m": "SO400M", "giantopt": "gopt"}
MIN_SAME_WEIGHTS_COSINE = 0.99
"""Two encoders have the same weights if their embeddings of an image are at least this similar."""


def load_encoder_pair(
    name: str, weights: str, *, kwargs: Mapping[str, Any], plugins: Plugins = ()
) -> EncoderPair:
    """Load an image encoder of timm, and find its text encoder in open_clip."""
    image_encoder = timm_models.create_network(
        name, weights, match="name", kwargs=kwargs, plugins=plugins
    )
    prefix = f"model.name={name!r}, model.weights={weights}"
    return pair_with_text_encoder(image_encoder.eval(), prefix)


def pair_with_text_encoder(image_encoder: Any, error_prefix: str) -> EncoderPair:
    """Find the text encoder in open_clip that was trained with an image encoder of timm.

    Loading the text encoder verifies that the two belong together.
    """
    timm_config = image_encoder.pretrained_cfg
    open_clip = openclip.import_open_clip()
    release = f"{timm_config['architecture']}.{timm_config.get('tag')}"
    open_clip_release = find_open_clip_release(release, open_clip)
    if open_clip_release is None:
        raise UsageError(
            f"{error_prefix}: No text encoder is known for {release}. Choose a CLIP or SigLIP "
            "release of timm, such as vit_base_patch32_clip_quickgelu_224.openai, or use "
            "open_clip:<model>."
        )
    model_name, tag = open_clip_release
    preprocessing = timm_models.read_preprocessing(image_encoder)
    if pretrained_config := open_clip.pretrained.get_pretrained_cfg(model_name, tag):
        preprocessing |= openclip.translate_preprocess_config(pretrained_config)

    def load_text_encoder() -> TextEncoder:
        """Load open_clip's model, and return its text encoder.

        Raises UsageError if its image encoder gives other embeddings than `image_encoder`.
        """
        clip = openclip.create_clip_model(
            openclip.NAME_PREFIX + model_name, tag, match="name", kwargs={}
        )
        if not _has_same_embeddings(image_encoder, clip.visual.eval(), preprocessing["input_size"]):
            raise UsageError(
                f"{error_prefix}: The embeddings of this encoder differ from those of {model_name} "
                f"{tag} in open_clip, which provides the text encoder for {release}. Use the "
                "released weights, or load a checkpoint of the whole model with open_clip:<model>."
            )
        return openclip.build_text_encoder(clip, model_name)

    model_config = open_clip.get_model_config(model_name) or {}
    return EncoderPair(
        image_encoder=image_encoder,
        preprocessing=preprocessing,
        preprocessing_source=describe_release(f"{model_name} {tag}", has_its_weights=True),
        is_siglip=model_config.get("init_logit_bias") is not None,
        text_cache_key=["open_clip", version("open_clip_torch"), model_name, tag],
        architecture=timm_config["architecture"],
        load_text_encoder=load_text_encoder,
    )


def _has_same_embeddings(encoder: nn.Module, reference: nn.Module, size: Sequence[int]) -> bool:
    """Return whether an encoder embeds a random image as the CPU encoder `reference` does."""
    x_1CHW = make_example_image(size)
    weight = next(encoder.parameters())
    embedding_1D = run_trial_forward(encoder, x_1CHW.to(weight)).cpu().float()
    reference_1D = run_trial_forward(reference, x_1CHW)
    if embedding_1D.shape != reference_1D.shape:
        return False
    return float(cosine_similarity(embedding_1D, reference_1D)) >= MIN_SAME_WEIGHTS_COSINE


def find_open_clip_release(release: str, open_clip: Any) -> tuple[str, str] | None:
    """Find the open_clip weights that correspond to a release of timm.

    It returns open_clip's model name and pretrained tag, or None if they are unknown.
    """
    release_without_quickgelu = release.replace("_clip_quickgelu_", "_clip_")
    if release_without_quickgelu in OPEN_CLIP_RELEASES:
        return OPEN_CLIP_RELEASES[release_without_quickgelu]
    if siglip_match := SIGLIP_RELEASE_PATTERN.fullmatch(release):
        return _find_siglip_release(siglip_match, open_clip)
    return _find_release_by_repository(release, open_clip)


def _find_siglip_release(match: re.Match[str], open_clip: Any) -> tuple[str, str] | None:
    """Translate a match of `SIGLIP_RELEASE_PATTERN` to open_clip's model name and tag.

    The tag is always "webli". The result is None if open_clip has no such model.
    """
    size, patch_size, image_size, is_version_2, is_multilingual = match.groups()
    base_name = f"ViT-{OPEN_CLIP_SIZE_NAMES.get(size)}-{patch_size}-SigLIP"
    if is_version_2:
        base_name += "2"
    if is_multilingual:
        base_name += "-i18n"
    known_names = open_clip.list_models()
    if f"{base_name}-{image_size}" in known_names:
        return f"{base_name}-{image_size}", "webli"
    if image_size == "224" and base_name in known_names:  # open_clip omits the default size.
        return base_name, "webli"
    return None


def _find_release_by_repository(release: str, open_clip: Any) -> tuple[str, str] | None:
    """Return the open_clip weights that are in the same hub repository as a timm release.

    The result is the model name and the tag, or None if there are no such weights.
    """
    timm_config = timm.get_pretrained_cfg(release, allow_unregistered=True)
    repository = getattr(timm_config, "hf_hub_id", None)
    if not repository:
        return None
    for model_name, tag in open_clip.list_pretrained():
        pretrained_config = open_clip.pretrained.get_pretrained_cfg(model_name, tag)
        if pretrained_config["hf_hub"].strip("/") == repository:
            return model_name, tag
    return None
