"""Explain a detected box, for every supported kind of detector."""

import copy
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import torch
import transformers
from torch import Tensor, nn
from torchvision.models.detection import RetinaNet_ResNet50_FPN_Weights, retinanet_resnet50_fpn
from torchvision.models.detection.transform import GeneralizedRCNNTransform
from torchvision.ops import box_iou

from pipeline.answers.box import Box
from pipeline.api import explain
from pipeline.errors import UsageError
from pipeline.models.detectors import BoxQuestion, Detector, TransformersDetector
from pipeline.models.torchvision import TorchvisionModel, read_detector_preprocessing
from pipeline.models.torchvision_detectors import TorchvisionDetector
from pipeline.models.transformers import TransformersModel
from tests.support.small_detectors import (
    CLASSES,
    SIZE,
    TORCHVISION,
    TRANSFORMERS,
    build_bright_square_detector,
    build_torchvision_detector,
    build_transformers_detector,
    randomise_weights,
)

KINDS = [*TORCHVISION, *TRANSFORMERS]


def images(count: int = 3) -> Tensor:
    """The last one is half black."""
    x_BCHW = torch.rand(count, 3, SIZE, SIZE, generator=torch.Generator().manual_seed(1))
    x_BCHW[-1, :, : SIZE // 2] = 0
    return x_BCHW


def made(kind: str) -> tuple[nn.Module, Detector]:
    """A network as its package makes it, and the one that is asked."""
    if kind in TORCHVISION:
        network = build_torchvision_detector(kind)
        return network, TorchvisionDetector(network)
    network = build_transformers_detector(kind)
    return network, TransformersDetector(network)


def by_hand(network: Any, image_CHW: Tensor, question: BoxQuestion) -> float:
    """As whoever has the network alone would compute it."""
    (found,) = read(network, image_CHW) if hasattr(network, "config") else network([image_CHW])
    mine = found["labels"] == question.label
    iou_P = box_iou(found["boxes"][mine], question.box_4[None])[:, 0]
    return float((iou_P * found["scores"][mine]).max()) if mine.any() else 0.0


def read(network: Any, image_CHW: Tensor) -> Any:
    """What transformers' own reader of boxes makes of the output. It tells only the surest ones, so
    it is shown a class at a time."""
    name = type(network).__name__.removesuffix("ForObjectDetection")
    name = "RTDetr" if name == "DFine" else name  # whose reader its checkpoints name
    reader = getattr(transformers, f"{name}ImageProcessor")()
    given, parts = network(pixel_values=image_CHW[None]), []
    logits_BQK = given.logits
    for label in range(CLASSES):
        own_BQ1 = given.logits = logits_BQK[..., label, None]
        if name in ("Detr", "Yolos"):  # the last class means nothing
            rest_BQ = torch.cat([logits_BQK[..., :label], logits_BQK[..., label + 1 :]], 2)
            given.logits = torch.cat([own_BQ1, rest_BQ.logsumexp(2, keepdim=True)], 2)
        (part,) = reader.post_process_object_detection(given, 0, [(SIZE, SIZE)])
        parts.append(part | {"labels": part["labels"] + label})
    return [{name: torch.cat([part[name] for part in parts]) for name in parts[0]}]


@pytest.mark.parametrize("kind", KINDS)
@torch.no_grad()
def test_a_value_is_the_networks_own_output(kind):
    network, detector = made(kind)
    x_BCHW = images()
    questions = []
    for found in detector.detect(x_BCHW, 0.01):
        sides_P2 = found.box_P4[:, 2:] - found.box_P4[:, :2]
        place = int(sides_P2.clamp_min(0).prod(1).argmax())
        box_4 = found.box_P4[place] + 0.1 * sides_P2[place].repeat(2)
        questions.append(BoxQuestion(box_4=box_4, label=int(found.label_P[place])))
    with detector.use_questions(questions):
        value_B = detector(x_BCHW).softmax(1)[:, 1]
    wanted = [by_hand(network, *one) for one in zip(x_BCHW, questions, strict=True)]
    assert min(wanted) > 0.01 and len(set(wanted)) == 3
    np.testing.assert_allclose(value_B, wanted, atol=1e-5)


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16])
@pytest.mark.parametrize("kind", TORCHVISION)
@torch.no_grad()
def test_16_bits_find_the_boxes_of_32(kind, dtype):
    """By the precision of a run, and of a network that somebody has converted, which stays as it
    is."""
    network, x_BCHW = build_torchvision_detector(kind), images()
    surest = TorchvisionDetector(network).detect(x_BCHW, 0.01)
    asked = [BoxQuestion(box_4=one.box_P4[0], label=int(one.label_P[0])) for one in surest]
    ours = TorchvisionDetector(copy.deepcopy(network)).to(dtype)
    theirs = copy.deepcopy(network).to(dtype)
    for detector in (ours, TorchvisionDetector(theirs)):
        value_B = detector.compute_values(x_BCHW.to(dtype), asked)
        np.testing.assert_allclose(
            value_B, [float(one.probability_P[0]) for one in surest], atol=0.03
        )
    assert {weight.dtype for weight in theirs.parameters()} == {dtype}


@pytest.mark.parametrize(
    ("settings", "size"),
    [
        ({"fixed_size": (64, 32), "min_size": 32, "max_size": 64}, (32, 64)),
        ({"min_size": (96, 48), "max_size": 200}, (48, 48)),
        ({"min_size": 96, "max_size": 64}, (64, 64)),
    ],
)
def test_pictures_have_the_size_that_a_network_reads(settings, size):
    resizing = GeneralizedRCNNTransform(
        **settings, image_mean=[0.0] * 3, image_std=[1.0] * 3, size_divisible=1
    ).eval()
    assert read_detector_preprocessing(SimpleNamespace(transform=resizing))["input_size"] == (
        3,
        *size,
    )
    read, _ = resizing([torch.zeros(3, *size)])
    assert read.tensors.shape[2:] == size


@pytest.mark.parametrize("kind", ["faster_rcnn", "ssd", "retinanet", "fcos"])
def test_an_image_in_which_nothing_is_found_gives_0(kind):
    network = build_torchvision_detector(kind, least=0.05)
    head = network.roi_heads.box_predictor if kind == "faster_rcnn" else network.head
    background = 30.0 if kind in ("faster_rcnn", "ssd") else -30.0  # class 0 is one there

    def unsure(_: nn.Module, __: Any, given: Any) -> Any:
        logits, others = (given["cls_logits"], given) if isinstance(given, dict) else given
        nothing = torch.full_like(logits, -30.0)
        nothing[..., 0] = background
        return {**others, "cls_logits": nothing} if isinstance(given, dict) else (nothing, others)

    head.register_forward_hook(unsure)
    detector, x_BCHW = TorchvisionDetector(network), images(2)
    with torch.no_grad():
        assert all(len(found.probability_P) == 0 for found in detector.detect(x_BCHW, 0.01))
        question = BoxQuestion(box_4=torch.tensor([0.0, 0.0, 90.0, 90.0]), label=1)
        assert detector.compute_values(x_BCHW, [question, question]).tolist() == [0, 0]
    x_BCHW.requires_grad_(True)
    detector.compute_values(x_BCHW, [question, question]).sum().backward()  # as on a way from black
    assert x_BCHW.grad is not None and not x_BCHW.grad.any()


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["retinanet", "Yolos"])
def test_curves_of_several_images_are_those_of_each(kind):
    """Their rows share batches; the module is the user's own."""
    network = (
        build_torchvision_detector(kind, 0.05)
        if kind in TORCHVISION
        else build_transformers_detector(kind)
    )
    x_BCHW = images()
    settings: dict[str, Any] = {"method": "moxi_insertion", "grid": 2, "answer": Box(least=0.1)}
    together = explain(network, x_BCHW, **settings)
    for i, x_CHW in enumerate(x_BCHW):
        alone = explain(network, x_CHW, **settings)
        assert alone.order[0] == together.order[i]
        assert alone.said[0]["box"] == pytest.approx(together.said[i]["box"], abs=1e-3)
        mine, ours = alone.curve[0].probability, together.curve[i].probability
        np.testing.assert_allclose(mine, ours, atol=1e-5)


@pytest.mark.thorough
def test_gradient_methods_point_at_what_a_box_is_about():
    """One bright square, and an equally wide grey one that the detector does not report."""
    network = build_bright_square_detector()
    image_CHW = torch.zeros(3, SIZE, SIZE)
    image_CHW[:, 24:36, 60:72], image_CHW[:, 72:84, 12:24] = 0.9, 0.2
    for method in ["saliency", "integrated_gradients", "gradcam", "hirescam", "eigencam"]:
        found = explain(network, image_CHW, method=method, grid=4)
        assert found.said[0]["box"] == pytest.approx([60, 24, 72, 36])
        assert found.order[0][0] == 1 * 4 + 2, method


def test_a_box_is_given_by_its_corners():
    image_CHW = torch.zeros(3, SIZE, SIZE)
    image_CHW[:, 24:36, 60:72] = 0.9
    network, drawn = build_bright_square_detector(), (56, 20, 76, 40)
    found = explain(network, image_CHW, box=drawn, method="moxi_insertion", grid=4)
    assert found.said[0]["box"] == pytest.approx(drawn) and found.order[0][0] == 1 * 4 + 2
    with pytest.raises(ValueError, match=r"detects nothing in the box .* Give the class"):
        explain(network, image_CHW, box=(0, 60, 20, 90), grid=4)
    with pytest.raises(UsageError, match="Give left, top, right, bottom"):
        explain(network, image_CHW, box=(20, 60, 20, 90), grid=4)
    with pytest.raises(UsageError, match="A box belongs to a single image"):
        explain(network, images(), box=drawn, grid=4)


def test_a_detector_finds_what_it_is_told_to_look_for(tmp_path):
    """OWL-ViT, a folder with its words."""
    side = {"hidden_size": 32, "num_hidden_layers": 1, "num_attention_heads": 2}
    side |= {"intermediate_size": 32}
    words = [
        "<|startoftext|>",
        "<|endoftext|>",
        *"abcdefghijklmnopqrstuvwxyz",
        *(f"{one}</w>" for one in "abcdefghijklmnopqrstuvwxyz"),
    ]
    text = {
        **side,
        "vocab_size": len(words),
        "bos_token_id": 0,
        "eos_token_id": 1,
        "pad_token_id": 1,
    }
    config = transformers.OwlViTConfig(
        text_config=text,
        vision_config={**side, "image_size": SIZE, "patch_size": 16},
        projection_dim=32,
    )
    torch.manual_seed(0)
    network = randomise_weights(transformers.OwlViTForObjectDetection(config))
    tokenizer = transformers.CLIPTokenizer(
        vocab={word: i for i, word in enumerate(words)}, merges=[], model_max_length=16
    )
    size = {"height": SIZE, "width": SIZE}
    for part in (network, tokenizer, transformers.OwlViTImageProcessor(size=size)):
        part.save_pretrained(tmp_path)
    model = TransformersModel(name=str(tmp_path)).load()
    x_BCHW = images(2)
    settings: dict[str, Any] = {"method": "random_0", "grid": 2}
    with pytest.raises(UsageError, match=r"answer.prompt: .* needs a prompt\. Name the objects"):
        explain(model, x_BCHW, **settings)
    asked = Box(prompt="a cat. a dog.", least=0.0)
    found = explain(model, x_BCHW, target=1, answer=asked, **settings)
    assert [one["phrase"] for one in found.said] == ["a dog"] * 2
    tokens = tokenizer(["a cat", "a dog"], padding="max_length", return_tensors="pt")
    for i, image_CHW in enumerate(x_BCHW):
        with torch.no_grad():
            given = network(pixel_values=image_CHW[None], **tokens)
        assert found.curve[i].probability[-1] == pytest.approx(
            float(given.logits[0, :, 1].sigmoid().max()), abs=1e-5
        )


@pytest.mark.thorough
def test_a_detector_reads_all_phrases_as_one_text(tmp_path):
    """Grounding DINO, and a word that it does not know."""
    words = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", ".", "a", "cat", "red"]
    tokenizer = transformers.BertTokenizerFast(vocab={word: i for i, word in enumerate(words)})
    side = {"num_attention_heads": 2, "num_hidden_layers": 1, "intermediate_size": 32}
    swin = {"depths": [1, 1, 1, 1], "num_heads": [1, 2, 2, 2], "out_indices": [2, 3, 4]}
    config = transformers.GroundingDinoConfig(
        backbone_config=transformers.SwinConfig(image_size=64, embed_dim=16, window_size=4, **swin),
        text_config=transformers.BertConfig(vocab_size=len(words), hidden_size=32, **side),
        **{f"{part}_layers": 2 for part in ("encoder", "decoder")},
        **{f"{part}_ffn_dim": 32 for part in ("encoder", "decoder")},
        **{f"{part}_attention_heads": 2 for part in ("encoder", "decoder")},
        d_model=32,
        num_queries=10,
        max_text_len=32,
    )
    torch.manual_seed(0)
    network = randomise_weights(transformers.GroundingDinoForObjectDetection(config))
    size = {"height": 128, "width": 128}
    for part in (network, tokenizer, transformers.GroundingDinoImageProcessor(size=size)):
        part.save_pretrained(tmp_path)
    model = TransformersModel(name=str(tmp_path)).load()
    x_BCHW = torch.randn(2, 3, 128, 128)
    asked = Box(prompt="a cat. a red dog", least=0.0)
    found = explain(model, x_BCHW, target=1, answer=asked, method="random_0", grid=2)
    assert [one["phrase"] for one in found.said] == ["a red dog"] * 2
    tokens = tokenizer("a cat. a red dog.", return_tensors="pt")
    assert tokens["input_ids"].tolist() == [[2, 6, 7, 5, 6, 8, 1, 5, 3]]
    for i, image_CHW in enumerate(x_BCHW):
        with torch.no_grad():
            given = network(pixel_values=image_CHW[None], **tokens)
        surest = float(given.logits[0, :, 4:7].sigmoid().max())
        assert found.curve[i].probability[-1] == pytest.approx(surest, abs=1e-5)


@pytest.mark.thorough
@torch.no_grad()
def test_a_release_in_a_file_computes_what_torchvision_makes_of_it(tmp_path, monkeypatch):
    """Its norms have no epsilon, which no file says."""
    release = RetinaNet_ResNet50_FPN_Weights.COCO_V1
    plain = retinanet_resnet50_fpn(weights=None, weights_backbone=None)
    state = {k: v for k, v in plain.state_dict().items() if "num_batches_tracked" not in k}
    for name in state:
        if name.endswith("running_var"):
            state[name].fill_(1e-4)
        elif name.endswith(("bn1.weight", "bn2.weight", "bn3.weight", "downsample.1.weight")):
            state[name].fill_(1e-2)
    file = tmp_path / release.url.rpartition("/")[2]
    torch.save(state, file)
    monkeypatch.setattr(type(release), "get_state_dict", lambda *_, **__: state)
    theirs = retinanet_resnet50_fpn(weights=release).eval()
    ours: Any = TorchvisionModel(name="retinanet_resnet50_fpn", weights=str(file)).load().module
    mine, wanted = (one.backbone(images(1))["0"] for one in (ours.network, theirs))
    torch.testing.assert_close(mine, wanted, rtol=1e-3, atol=1e-4 * float(wanted.abs().max()))
