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

from pixel_quorum.api import explain
from pixel_quorum.errors import UsageError
from pixel_quorum.inference.answers.box import Box
from pixel_quorum.models.tasks.detectors import BoxQuestion, Detector, TransformersDetector
from pixel_quorum.models.tasks.torchvision_detectors import TorchvisionDetector
from pixel_quorum.models.torchvision import TorchvisionModel, read_detector_preprocessing
from pixel_quorum.models.transformers import TransformersModel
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


def draw_images(count: int = 3) -> Tensor:
    """Draw random images, of which the last is half black."""
    x_BCHW = torch.rand(count, 3, SIZE, SIZE, generator=torch.Generator().manual_seed(1))
    x_BCHW[-1, :, : SIZE // 2] = 0
    return x_BCHW


def build_detector(kind: str) -> tuple[nn.Module, Detector]:
    """Return a plain network and the `Detector` that wraps it."""
    if kind in TORCHVISION:
        network = build_torchvision_detector(kind)
        return network, TorchvisionDetector(network)
    network = build_transformers_detector(kind)
    return network, TransformersDetector(network)


def compute_reference_value(network: Any, image_CHW: Tensor, question: BoxQuestion) -> float:
    """Compute a box's value from the detections of the plain network."""
    (detections,) = (
        detect_with_processor(network, image_CHW)
        if hasattr(network, "config")
        else network([image_CHW])
    )
    has_label = detections["labels"] == question.label
    iou_P = box_iou(detections["boxes"][has_label], question.box_4[None])[:, 0]
    return float((iou_P * detections["scores"][has_label]).max()) if has_label.any() else 0.0


def detect_with_processor(network: Any, image_CHW: Tensor) -> Any:
    """Decode boxes with transformers, one class at a time because it keeps only the top boxes."""
    name = type(network).__name__.removesuffix("ForObjectDetection")
    name = "RTDetr" if name == "DFine" else name  # D-FINE uses the processor of RT-DETR.
    processor = getattr(transformers, f"{name}ImageProcessor")()
    outputs, parts = network(pixel_values=image_CHW[None]), []
    logits_BQK = outputs.logits
    for label in range(CLASSES):
        own_BQ1 = outputs.logits = logits_BQK[..., label, None]
        if name in ("Detr", "Yolos"):  # Their last class means that there is no object.
            rest_BQ = torch.cat([logits_BQK[..., :label], logits_BQK[..., label + 1 :]], 2)
            outputs.logits = torch.cat([own_BQ1, rest_BQ.logsumexp(2, keepdim=True)], 2)
        (part,) = processor.post_process_object_detection(outputs, 0, [(SIZE, SIZE)])
        parts.append(part | {"labels": part["labels"] + label})
    return [{name: torch.cat([part[name] for part in parts]) for name in parts[0]}]


@pytest.mark.parametrize("kind", KINDS)
@torch.no_grad()
def test_box_value_matches_the_plain_network(kind):
    network, detector = build_detector(kind)
    x_BCHW = draw_images()
    questions = []
    for detections in detector.detect(x_BCHW, 0.01):
        sides_P2 = detections.box_P4[:, 2:] - detections.box_P4[:, :2]
        largest = int(sides_P2.clamp_min(0).prod(1).argmax())
        box_4 = detections.box_P4[largest] + 0.1 * sides_P2[largest].repeat(2)
        questions.append(BoxQuestion(box_4=box_4, label=int(detections.label_P[largest])))
    with detector.use_questions(questions):
        value_B = detector(x_BCHW).softmax(1)[:, 1]
    expected = [
        compute_reference_value(network, *pair) for pair in zip(x_BCHW, questions, strict=True)
    ]
    assert min(expected) > 0.01 and len(set(expected)) == 3
    np.testing.assert_allclose(value_B, expected, atol=1e-5)


@pytest.mark.parametrize("dtype", [torch.bfloat16, torch.float16])
@pytest.mark.parametrize("kind", TORCHVISION)
@torch.no_grad()
def test_half_precision_detects_the_boxes_of_fp32(kind, dtype):
    """The run or the user may convert the network. A user's network keeps its dtype."""
    network, x_BCHW = build_torchvision_detector(kind), draw_images()
    detections = TorchvisionDetector(network).detect(x_BCHW, 0.01)
    questions = [
        BoxQuestion(box_4=boxes.box_P4[0], label=int(boxes.label_P[0])) for boxes in detections
    ]
    converted_detector = TorchvisionDetector(copy.deepcopy(network)).to(dtype)
    user_network = copy.deepcopy(network).to(dtype)
    for detector in (converted_detector, TorchvisionDetector(user_network)):
        value_B = detector.compute_values(x_BCHW.to(dtype), questions)
        np.testing.assert_allclose(
            value_B, [float(boxes.probability_P[0]) for boxes in detections], atol=0.03
        )
    assert {weight.dtype for weight in user_network.parameters()} == {dtype}


@pytest.mark.parametrize(
    ("settings", "size"),
    [
        ({"fixed_size": (64, 32), "min_size": 32, "max_size": 64}, (32, 64)),
        ({"min_size": (96, 48), "max_size": 200}, (48, 48)),
        ({"min_size": 96, "max_size": 64}, (64, 64)),
    ],
)
def test_input_size_is_not_changed_by_the_detectors_resizing(settings, size):
    resizing = GeneralizedRCNNTransform(
        **settings, image_mean=[0.0] * 3, image_std=[1.0] * 3, size_divisible=1
    ).eval()
    assert read_detector_preprocessing(SimpleNamespace(transform=resizing))["input_size"] == (
        3,
        *size,
    )
    resized, _ = resizing([torch.zeros(3, *size)])
    assert resized.tensors.shape[2:] == size


@pytest.mark.parametrize("kind", ["faster_rcnn", "ssd", "retinanet", "fcos"])
def test_image_without_detections_has_zero_value_and_gradient(kind):
    network = build_torchvision_detector(kind, threshold=0.05)
    head = network.roi_heads.box_predictor if kind == "faster_rcnn" else network.head
    background = 30.0 if kind in ("faster_rcnn", "ssd") else -30.0  # Their class 0 is no object.

    def suppress_detections(_: nn.Module, __: Any, outputs: Any) -> Any:
        logits, others = (outputs["cls_logits"], outputs) if isinstance(outputs, dict) else outputs
        low_logits = torch.full_like(logits, -30.0)
        low_logits[..., 0] = background
        return (
            {**others, "cls_logits": low_logits}
            if isinstance(outputs, dict)
            else (low_logits, others)
        )

    head.register_forward_hook(suppress_detections)
    detector, x_BCHW = TorchvisionDetector(network), draw_images(2)
    with torch.no_grad():
        assert all(
            len(detections.probability_P) == 0 for detections in detector.detect(x_BCHW, 0.01)
        )
        question = BoxQuestion(box_4=torch.tensor([0.0, 0.0, 90.0, 90.0]), label=1)
        assert detector.compute_values(x_BCHW, [question, question]).tolist() == [0, 0]
    x_BCHW.requires_grad_(True)
    detector.compute_values(x_BCHW, [question, question]).sum().backward()
    assert x_BCHW.grad is not None and not x_BCHW.grad.any()


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ["retinanet", "Yolos"])
def test_batched_box_curves_equal_single_image_curves(kind):
    """The images share batches, and the network is passed as a plain module."""
    network = (
        build_torchvision_detector(kind, 0.05)
        if kind in TORCHVISION
        else build_transformers_detector(kind)
    )
    x_BCHW = draw_images()
    settings: dict[str, Any] = {"method": "moxi_insertion", "grid": 2, "answer": Box(least=0.1)}
    together = explain(network, x_BCHW, **settings)
    for i, x_CHW in enumerate(x_BCHW):
        alone = explain(network, x_CHW, **settings)
        assert alone.order[0] == together.order[i]
        assert alone.answer_details[0]["box"] == pytest.approx(
            together.answer_details[i]["box"], abs=1e-3
        )
        single_curve, batched_curve = alone.curve[0].probability, together.curve[i].probability
        np.testing.assert_allclose(single_curve, batched_curve, atol=1e-5)


@pytest.mark.slow
def test_gradient_methods_point_at_the_detected_box():
    """The image has a bright square, and a grey square that the detector does not report."""
    network = build_bright_square_detector()
    image_CHW = torch.zeros(3, SIZE, SIZE)
    image_CHW[:, 24:36, 60:72], image_CHW[:, 72:84, 12:24] = 0.9, 0.2
    for method in ["saliency", "integrated_gradients", "gradcam", "hirescam", "eigencam"]:
        result = explain(network, image_CHW, method=method, grid=4)
        assert result.answer_details[0]["box"] == pytest.approx([60, 24, 72, 36])
        assert result.order[0][0] == 1 * 4 + 2, method


def test_box_can_be_given_by_its_corners():
    image_CHW = torch.zeros(3, SIZE, SIZE)
    image_CHW[:, 24:36, 60:72] = 0.9
    network, corners = build_bright_square_detector(), (56, 20, 76, 40)
    result = explain(network, image_CHW, box=corners, method="moxi_insertion", grid=4)
    assert (
        result.answer_details[0]["box"] == pytest.approx(corners)
        and result.order[0][0] == 1 * 4 + 2
    )
    with pytest.raises(ValueError, match=r"detects nothing in the box .* Give the class"):
        explain(network, image_CHW, box=(0, 60, 20, 90), grid=4)
    with pytest.raises(UsageError, match="Give left, top, right, bottom"):
        explain(network, image_CHW, box=(20, 60, 20, 90), grid=4)
    with pytest.raises(UsageError, match="A box belongs to a single image"):
        explain(network, draw_images(), box=corners, grid=4)


@pytest.mark.filterwarnings("ignore:images")
def test_owlvit_explains_the_selected_phrase_of_its_prompt(tmp_path):
    """The model is loaded from a folder that includes its tokenizer."""
    layer_sizes = {"hidden_size": 32, "num_hidden_layers": 1, "num_attention_heads": 2}
    layer_sizes |= {"intermediate_size": 32}
    words = [
        "<|startoftext|>",
        "<|endoftext|>",
        *"abcdefghijklmnopqrstuvwxyz",
        *(f"{entry}</w>" for entry in "abcdefghijklmnopqrstuvwxyz"),
    ]
    text_config = {
        **layer_sizes,
        "vocab_size": len(words),
        "bos_token_id": 0,
        "eos_token_id": 1,
        "pad_token_id": 1,
    }
    config = transformers.OwlViTConfig(
        text_config=text_config,
        vision_config={**layer_sizes, "image_size": SIZE, "patch_size": 16},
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
    x_BCHW = 2 * draw_images(2) - 1
    settings: dict[str, Any] = {"method": "random_0", "grid": 2}
    with pytest.raises(UsageError, match=r"answer.prompt: .* needs a prompt\. Name the objects"):
        explain(model, x_BCHW, **settings)
    answer = Box(prompt="a cat. a dog.", least=0.0)
    result = explain(model, x_BCHW, target=1, answer=answer, **settings)
    assert [entry["phrase"] for entry in result.answer_details] == ["a dog"] * 2
    tokens = tokenizer(["a cat", "a dog"], padding="max_length", return_tensors="pt")
    for i, image_CHW in enumerate(x_BCHW):
        with torch.no_grad():
            outputs = network(pixel_values=image_CHW[None], **tokens)
        assert result.curve[i].probability[-1] == pytest.approx(
            float(outputs.logits[0, :, 1].sigmoid().max()), abs=1e-5
        )


@pytest.mark.slow
def test_grounding_dino_scores_a_phrase_within_the_joined_prompt(tmp_path):
    """The phrase includes a word that is not in the vocabulary."""
    words = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "[MASK]", ".", "a", "cat", "red"]
    tokenizer = transformers.BertTokenizerFast(vocab={word: i for i, word in enumerate(words)})
    layer_sizes = {"num_attention_heads": 2, "num_hidden_layers": 1, "intermediate_size": 32}
    swin = {"depths": [1, 1, 1, 1], "num_heads": [1, 2, 2, 2], "out_indices": [2, 3, 4]}
    config = transformers.GroundingDinoConfig(
        backbone_config=transformers.SwinConfig(image_size=64, embed_dim=16, window_size=4, **swin),
        text_config=transformers.BertConfig(vocab_size=len(words), hidden_size=32, **layer_sizes),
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
    answer = Box(prompt="a cat. a red dog", least=0.0)
    result = explain(model, x_BCHW, target=1, answer=answer, method="random_0", grid=2)
    assert [columns["phrase"] for columns in result.answer_details] == ["a red dog"] * 2
    tokens = tokenizer("a cat. a red dog.", return_tensors="pt")
    assert tokens["input_ids"].tolist() == [[2, 6, 7, 5, 6, 8, 1, 5, 3]]
    for i, image_CHW in enumerate(x_BCHW):
        with torch.no_grad():
            outputs = network(pixel_values=image_CHW[None], **tokens)
        expected = float(outputs.logits[0, :, 4:7].sigmoid().max())
        assert result.curve[i].probability[-1] == pytest.approx(expected, abs=1e-5)


@pytest.mark.slow
@torch.no_grad()
def test_released_weights_from_a_file_match_torchvision(tmp_path, monkeypatch):
    """The batch norms of this release have an epsilon of 0, which the file does not record."""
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
    reference = retinanet_resnet50_fpn(weights=release).eval()
    detector: Any = TorchvisionModel(name="retinanet_resnet50_fpn", weights=str(file)).load().module
    actual, expected = (
        network.backbone(draw_images(1))["0"] for network in (detector.network, reference)
    )
    torch.testing.assert_close(actual, expected, rtol=1e-3, atol=1e-4 * float(expected.abs().max()))
