"""Image encoders of timm that come from CLIP or SigLIP, with the text encoder of open_clip that was
trained with them."""

import re
from collections.abc import Mapping
from importlib.metadata import version
from typing import Any

import timm
from torch.nn.functional import cosine_similarity

from pipeline.errors import UsageError
from pipeline.models import Plugins, openclip
from pipeline.models import timm as timm_models
from pipeline.models.embedders import EncoderPair, TextEncoder
from pipeline.models.layers import make_example_image
from pipeline.models.loading import run_trial_forward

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
"""Model and weights of open_clip by timm's name, where the two keep them in different places."""
SIGLIP = re.compile(r"vit_(\w+)_patch(\d+)_siglip_(\d+)\.(v2_)?webli(_i18n)?")
SIZES = {"base": "B", "large": "L", "so400m": "SO400M", "giantopt": "gopt"}
ALIKE = 0.99
"""Cosine of two embeddings of one image from which on they are of the same weights."""


def load_encoder_pair(
    name: str, weights: str, *, kwargs: Mapping[str, Any], plugins: Plugins = ()
) -> EncoderPair:
    """The image encoder of timm and the text encoder of open_clip. Raises UsageError where it is
    not known which one that is."""
    image = timm_models.create_network(name, weights, match="name", kwargs=kwargs, plugins=plugins)
    return pair_with_text_encoder(image.eval(), f"model.name={name!r}, model.weights={weights}")


def pair_with_text_encoder(image: Any, said: str) -> EncoderPair:
    """The same for a module of timm."""
    known, open_clip = image.pretrained_cfg, openclip.import_open_clip("clip")
    released = f"{known['architecture']}.{known.get('tag')}"
    pair = find_open_clip_release(released, open_clip)
    if pair is None:
        raise UsageError(
            f"{said}: no text encoder is known to belong to {released}; choose a CLIP "
            "or SigLIP encoder of timm with its release, such as "
            "vit_base_patch32_clip_quickgelu_224.openai, or open_clip:<model>"
        )
    stated = open_clip.pretrained.get_pretrained_cfg(*pair)
    config = open_clip.get_model_config(pair[0]) or {}
    preprocessing = timm_models.read_preprocessing(image)

    def text() -> TextEncoder:
        clip = openclip.create_clip_model(
            openclip.NAME_PREFIX + pair[0], pair[1], match="name", kwargs={}
        )
        x_BCHW, weight = make_example_image(preprocessing["input_size"]), next(image.parameters())
        own = run_trial_forward(image, x_BCHW.to(weight)).cpu().float()
        other = run_trial_forward(clip.visual.eval(), x_BCHW)
        if own.shape != other.shape or float(cosine_similarity(own, other)) < ALIKE:
            raise UsageError(
                f"{said}: these embeddings are not those of "
                f"{' '.join(pair)} of open_clip, whose text encoder would belong to {released}"
            )
        return openclip.build_text_encoder(clip, pair[0])

    return EncoderPair(
        image=image,
        preprocessing=preprocessing
        | (openclip.translate_preprocess_config(stated) if stated else {}),
        siglip=config.get("init_logit_bias") is not None,
        source=["open_clip", version("open_clip_torch"), *pair],
        architecture=known["architecture"],
        text=text,
    )


def find_open_clip_release(released: str, open_clip: Any) -> tuple[str, str] | None:
    """Model and weights of open_clip that belong to a release of timm, None where that is not
    known: of many, both packages read the same repository of the Hugging Face hub."""
    plain = released.replace("_clip_quickgelu_", "_clip_")
    if plain in OPEN_CLIP_RELEASES:
        return OPEN_CLIP_RELEASES[plain]
    if found := SIGLIP.fullmatch(released):
        size, patch, pixels, second, many = found.groups()
        model = (
            f"ViT-{SIZES.get(size)}-{patch}-SigLIP{'2' if second else ''}{'-i18n' if many else ''}"
        )
        named = [one for one in (f"{model}-{pixels}", model) if one in open_clip.list_models()]
        return (named[0], "webli") if named and (named[0] != model or pixels == "224") else None
    place = getattr(timm.get_pretrained_cfg(released, allow_unregistered=True), "hf_hub_id", None)
    return next(
        (
            (model, tag)
            for model, tag in open_clip.list_pretrained()
            if place
            and open_clip.pretrained.get_pretrained_cfg(model, tag)["hf_hub"].strip("/") == place
        ),
        None,
    )
