"""An ONNX file is a model for the methods that need no gradients."""

import numpy as np
import onnx
import pytest
import torch
from onnx import TensorProto, helper, numpy_helper

from pixel_quorum.api import explain
from pixel_quorum.api.presets import build_model_component
from pixel_quorum.errors import UsageError

WEIGHT_PK = np.random.default_rng(0).normal(size=(3 * 12 * 12, 5)).astype(np.float32) / 10


def write_linear_model(path, shape, weight_PK=WEIGHT_PK, **save_options):
    nodes = [
        helper.make_node("Flatten", ["x"], ["pixels"]),
        helper.make_node("MatMul", ["pixels", "weight"], ["logits"]),
    ]
    x = helper.make_tensor_value_info("x", TensorProto.FLOAT, shape)
    y = helper.make_tensor_value_info("logits", TensorProto.FLOAT, (shape[0], 5))
    graph = helper.make_graph(
        nodes, "net", [x], [y], [numpy_helper.from_array(weight_PK, "weight")]
    )
    model = helper.make_model_gen_version(graph, opset_imports=[helper.make_opsetid("", 13)])
    onnx.save(model, path, **save_options)
    return str(path)


def draw_images(count):
    return torch.randn(count, 3, 12, 12, generator=torch.Generator().manual_seed(0))


@pytest.mark.parametrize("batch_size", ["any", 1, 4])
@pytest.mark.parametrize("is_channels_last", [False, True])
def test_any_batch_gets_the_logits_of_the_file(tmp_path, batch_size, is_channels_last):
    shape = (batch_size, 12, 12, 3) if is_channels_last else (batch_size, 3, 12, 12)
    model = build_model_component(write_linear_model(tmp_path / "net.onnx", shape)).load()
    x_BCHW = draw_images(7)
    pixels_BP = (x_BCHW.permute(0, 2, 3, 1) if is_channels_last else x_BCHW).flatten(1)
    assert model.input_hw == (12, 12) and model.name.startswith("net@")
    torch.testing.assert_close(model.logits(x_BCHW), pixels_BP @ torch.from_numpy(WEIGHT_PK))


@pytest.mark.filterwarnings("ignore:images. The normalisation of these tensors is unknown")
def test_a_search_works_and_a_gradient_method_is_refused(tmp_path):
    path = write_linear_model(tmp_path / "net.onnx", (1, 3, 12, 12))
    layer = torch.nn.Linear(3 * 12 * 12, 5, bias=False)
    layer.weight.data = torch.from_numpy(WEIGHT_PK.T.copy())
    module = torch.nn.Sequential(torch.nn.Flatten(), layer)
    results = [explain(model, draw_images(1), grid=3, output="softmax") for model in (path, module)]
    orders = [result.attributions[0]["insertion"].order for result in results]
    assert orders[0] == orders[1]
    with pytest.raises(UsageError, match="needs gradients"):
        explain(path, draw_images(1), method="saliency", grid=3, output="softmax")


@pytest.mark.filterwarnings("ignore:images. The normalisation of these tensors is unknown")
def test_a_function_may_run_forward_passes(tmp_path):
    def keep_single_pixels(model, images, targets):
        masks = torch.eye(144).view(144, 1, 12, 12)
        return model(images * masks)[:, targets[0]].view(1, 12, 12)

    path, image = write_linear_model(tmp_path / "net.onnx", ("any", 3, 12, 12)), draw_images(1)
    result = explain(path, image, method=keep_single_pixels, grid=3, target=2, output="softmax")
    heat = (image.flatten() * torch.from_numpy(WEIGHT_PK[:, 2])).view(3, 12, 12).sum(0)
    expected = heat.view(3, 4, 3, 4).mean((1, 3)).flatten()
    torch.testing.assert_close(result.attributions[0]["insertion"].scores_N.float(), expected)


def test_the_hash_covers_external_weights(tmp_path):
    hashes = set()
    for factor in (1, 2):
        (directory := tmp_path / str(factor)).mkdir()
        external = {"save_as_external_data": True, "location": "net.data"}
        path = write_linear_model(
            directory / "net.onnx", (1, 3, 12, 12), factor * WEIGHT_PK, **external
        )
        hashes.add(build_model_component(path).load().weights_hash)
    assert len(hashes) == 2


def test_other_files_are_refused_with_their_cause(tmp_path):
    (tmp_path / "text.onnx").write_text("not a network")
    write_linear_model(tmp_path / "flat.onnx", (1, 3 * 12 * 12))
    causes = {"missing": "no such file", "text": "cannot load", "flat": "must have one input"}
    for name, cause in causes.items():
        with pytest.raises(UsageError, match=cause):
            build_model_component(f"{tmp_path}/{name}.onnx").load()
