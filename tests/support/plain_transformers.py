"""A small network of each family whose tokens can be dropped, with 4 x 4 patches of 4 pixels."""

from typing import Any, NamedTuple

import timm
import torch
import transformers
from open_clip.transformer import VisionTransformer as OpenClipTransformer
from timm.models.eva import Eva
from torch import nn
from torchvision.models import VisionTransformer

from pipeline.api.modules import adapt_module
from pipeline.models import Model

SIZE = (3, 16, 16)
SMALL: dict[str, Any] = {"img_size": 16, "patch_size": 4, "embed_dim": 32, "depth": 3}
SMALL |= {"num_heads": 2, "num_classes": 5}
TURNED = {"use_abs_pos_emb": False, "use_rot_pos_emb": True}
HUGGING: dict[str, Any] = {"image_size": 16, "patch_size": 4, "hidden_size": 32}
HUGGING |= {"num_hidden_layers": 3, "num_attention_heads": 2, "intermediate_size": 48}


class Family(NamedTuple):
    """A network, its attention class, its last norm's path and its number of prefix tokens."""

    module: nn.Module
    attention: str
    last: str
    prefix: int


def eva(prefix: int = 1, **kwargs) -> Family:
    module = Eva(**SMALL | {"global_pool": "token"} | kwargs)
    return Family(module, "EvaAttention|AttentionRope", "norm", prefix)


def vit(prefix: int, **kwargs) -> Family:
    model = timm.create_model("test_vit", **SMALL, class_token=prefix > 0, **kwargs)
    return Family(model, "Attention", "norm", prefix)


def hugging(kind: str, prefix: int, **settings) -> Family:
    made: Any = getattr(transformers, kind)
    name = kind.removesuffix("WithTeacher").replace("ForImageClassification", "")
    config = made.config_class(**HUGGING | settings, num_labels=5)
    module = made(config)
    return Family(module, f"{name}Attention", f"{module.base_model_prefix}.layernorm", prefix)


def siglip() -> Family:
    config = transformers.SiglipConfig(vision_config=HUGGING, num_labels=5)
    module = transformers.SiglipForImageClassification(config)
    return Family(module, "SiglipAttention", "vision_model.post_layernorm", 0)


class Classified(nn.Module):
    """A user-defined classifier on the class token of a backbone."""

    def __init__(self, backbone: nn.Module):
        super().__init__()
        self.backbone, self.classifier = backbone, nn.Linear(32, 5)

    def forward(self, x_BCHW):
        return self.classifier(self.backbone(x_BCHW).last_hidden_state[:, 0])


class Pooled(Classified):
    """A classifier on the pooled output of a backbone."""

    def forward(self, x_BCHW):
        return self.classifier(self.backbone(x_BCHW).pooler_output)


def siglip_pooled() -> Family:
    module = Pooled(transformers.SiglipVisionModel(transformers.SiglipVisionConfig(**HUGGING)))
    return Family(module, "SiglipAttention", "backbone.post_layernorm", 0)


def clip(kind: str) -> Family:
    if kind == "classifier":
        config = transformers.CLIPConfig(vision_config=HUGGING, num_labels=5)
        module, path = transformers.CLIPForImageClassification(config), "vision_model"
    else:
        config = transformers.CLIPVisionConfig(**HUGGING)
        module, path = Pooled(transformers.CLIPVisionModel(config)), "backbone"
    return Family(module, "CLIPAttention", f"{path}.encoder.layers.2", 1)


class Normalised(nn.Module):
    """A wrapper that normalises images before it calls a network."""

    def __init__(self, network: nn.Module):
        super().__init__()
        self.inner = network

    def forward(self, x_BCHW):
        return self.inner((x_BCHW + 0.3) / 0.5)


def normalised(one: Family) -> Family:
    return Family(Normalised(one.module), one.attention, f"inner.{one.last}", one.prefix)


def open_clip_vit() -> Family:
    module = nn.Sequential(
        OpenClipTransformer(16, 4, 32, 3, 2, 1.5, output_dim=24),
        nn.Linear(24, 5),
    )
    return Family(module, "Attention", "0.transformer", 1)


def dinov3() -> Family:
    config = transformers.DINOv3ViTConfig(**HUGGING, num_register_tokens=2)
    module = Classified(transformers.DINOv3ViTModel(config))
    return Family(module, "DINOv3ViTAttention", "backbone.norm", 3)


def torchvision_vit() -> Family:
    module = VisionTransformer(16, 4, 3, 2, 32, 48, num_classes=5)
    return Family(module, "MultiheadAttention", "encoder.ln", 1)


FAMILIES = {
    "timm EVA-02": lambda: eva(**TURNED | {"use_abs_pos_emb": True}, swiglu_mlp=True),
    "timm DINOv3": lambda: eva(
        5, **TURNED, num_reg_tokens=4, rope_type="dinov3", attn_type="rope", init_values=0.5
    ),
    "timm Eva, mixed turns": lambda: eva(**TURNED, rope_type="mixed"),
    "timm Eva, absolute positions": lambda: eva(use_abs_pos_emb=True),
    "timm Eva, average": lambda: eva(**TURNED, global_pool="avg"),
    "timm Eva, average without class token": lambda: eva(
        0, **TURNED, global_pool="avg", class_token=False
    ),
    "timm PE": lambda: eva(**TURNED, global_pool="map", use_pre_transformer_norm=True),
    "timm PE without class token": lambda: eva(0, **TURNED, global_pool="map", class_token=False),
    "timm ViT": lambda: vit(1),
    "timm ViT, normalises": lambda: normalised(vit(1)),
    "timm Eva, normalises": lambda: normalised(eva(**TURNED)),
    "timm SigLIP": lambda: vit(0, global_pool="map"),
    "torchvision ViT": torchvision_vit,
    "transformers ViT": lambda: hugging("ViTForImageClassification", 1),
    "transformers DeiT": lambda: hugging("DeiTForImageClassification", 2),
    "transformers DeiT with teacher": lambda: hugging("DeiTForImageClassificationWithTeacher", 2),
    "transformers DINOv2": lambda: hugging("Dinov2ForImageClassification", 1),
    "transformers DINOv2 with registers": lambda: hugging(
        "Dinov2WithRegistersForImageClassification", 5, num_register_tokens=4
    ),
    "transformers DINOv3": dinov3,
    "transformers SigLIP": siglip,
    "transformers SigLIP, pooled": siglip_pooled,
    "transformers CLIP": lambda: clip("classifier"),
    "transformers CLIP, pooled": lambda: clip("backbone"),
    "open_clip": open_clip_vit,
    "transformers I-JEPA": lambda: hugging("IJepaForImageClassification", 0),
}


def build_family(name: str) -> Family:
    """Build a network with weights large enough for attention, positions and biases to matter."""
    with torch.random.fork_rng():
        torch.manual_seed(0)
        found = FAMILIES[name]()
        for weight in found.module.parameters():
            centre = 0.0 if weight.ndim > 1 else weight.data
            weight.data = centre + 0.15 * torch.randn_like(weight)
    found.module.eval().requires_grad_(False)
    return found


def wrap_as_model(module: nn.Module) -> Model:
    """Wrap a module as a `Model`, in the same way as `explain`."""
    wrapped, output = adapt_module(module, SIZE, None)
    preprocessing = {"input_size": SIZE, "mean": (0.5,) * 3, "std": (0.5,) * 3}
    return Model(module=wrapped, preprocessing=preprocessing, output=output)


def make_images(n: int) -> torch.Tensor:
    return torch.randn(n, *SIZE, generator=torch.Generator().manual_seed(1))


def assert_heatmaps_match(by_hand, method, module) -> None:
    """Assert that two heatmaps equal the patch values `by_hand(module, image_1CHW, target)`."""
    x_BCHW, targets = make_images(2), [1, 3]
    found_BHW = method.heatmaps(wrap_as_model(module), x_BCHW, targets)
    for found_HW, image_CHW, target in zip(found_BHW, x_BCHW, targets, strict=True):
        heat_L = by_hand(module, image_CHW[None], target)
        found_L = found_HW[::4, ::4].flatten()
        torch.testing.assert_close(found_L, heat_L / heat_L.max(), atol=1e-4, rtol=1e-3)
