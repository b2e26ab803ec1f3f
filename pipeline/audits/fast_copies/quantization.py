"""Quantise an ONNX model to int8 so that the output for a row does not depend on its batch.

Convolutions get fixed activation scales, from ONNX Runtime's static quantiser. Linear layers get
one scale for each token, computed while the model runs, because the activations of a transformer
differ too much between tokens for a fixed scale. ONNX Runtime's dynamic quantiser cannot be used
for them: it takes one scale over the whole batch.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np
import onnx
from onnx import helper, numpy_helper

from ...models.onnx_runtime import import_onnx_runtime

INT8_MAX = 127
CONVOLUTIONAL_OPERATIONS = (
    *("Conv", "Relu", "Clip", "LeakyRelu", "Sigmoid", "Add", "Mul", "Concat"),
    *("MaxPool", "AveragePool", "Pad"),
)
"""The operations that run on int8 activations. The final pooling is left out to keep it exact."""
RUNTIME_DOMAIN = "com.microsoft"
"""The domain of ONNX Runtime's own operators."""


def quantize_convolutions(source: Path, destination: Path, images: Iterable[np.ndarray]) -> None:
    """Write a copy of an ONNX model whose convolutions and the layers between them use int8.

    The source is in fp32 and has one input. The range of each activation is measured on `images`.
    """
    import_onnx_runtime()
    from onnxruntime.quantization import CalibrationDataReader, QuantType, quantize_static

    input_name = onnx.load(source, load_external_data=False).graph.input[0].name
    feeds = ({input_name: image} for image in images)

    class ImageReader(CalibrationDataReader):
        """Hands the images to the quantiser."""

        def get_next(self) -> Any:
            """Return the next input, or None after the last."""
            return next(feeds, None)

    quantize_static(
        source,
        destination,
        ImageReader(),
        op_types_to_quantize=list(CONVOLUTIONAL_OPERATIONS),
        per_channel=True,
        activation_type=QuantType.QUInt8,
        weight_type=QuantType.QInt8,
    )


def quantize_linear_layers(source: Path) -> bytes:
    """Convert every product with a constant matrix to int8, with one scale for each input row.

    Args:
        source: An ONNX model with opset 18 or later. If its weights are in a separate file, only
            one fp32 matrix is in memory at a time.

    Returns:
        The content of an ONNX file with all its weights.
    """
    model = onnx.load(source, load_external_data=False)
    rewriter = _LinearRewriter(model.graph, source.parent)
    for node in model.graph.node:
        rewriter.add(node)
    del model.graph.node[:]
    model.graph.node.extend(rewriter.nodes)
    used_names = {name for node in _iter_nodes(model.graph) for name in node.input}
    for tensor in list(model.graph.initializer):
        if tensor.name not in used_names:
            model.graph.initializer.remove(tensor)
    onnx.load_external_data_for_model(model, str(source.parent))
    if all(opset.domain != RUNTIME_DOMAIN for opset in model.opset_import):
        model.opset_import.append(helper.make_opsetid(RUNTIME_DOMAIN, 1))
    return model.SerializeToString()


def _iter_nodes(graph: onnx.GraphProto) -> Iterable[onnx.NodeProto]:
    """Yield the nodes of a graph, and those of the branches and loops inside it."""
    for node in graph.node:
        yield node
        for attribute in node.attribute:
            yield from _iter_nodes(attribute.g)


class _LinearRewriter:
    """Collects the nodes of a graph, and replaces its linear layers with int8 nodes.

    New constants are added to the graph. `directory` holds the external weights.
    """

    def __init__(self, graph: onnx.GraphProto, directory: Path):
        self.nodes: list[onnx.NodeProto] = []
        self._graph = graph
        self._directory = directory
        self._matrices = {
            tensor.name: tensor
            for tensor in graph.initializer
            if len(tensor.dims) == 2 and tensor.data_type == onnx.TensorProto.FLOAT
        }
        self._quantized_inputs: dict[str, tuple[str, str]] = {}
        self._one = self._add_constant(np.float32(1))
        self._zero_point = self._add_constant(np.uint8(INT8_MAX + 1))

    def add(self, node: onnx.NodeProto) -> None:
        """Append a copy of a node, or its int8 form if it is a linear layer."""
        options = {option.name: helper.get_attribute_value(option) for option in node.attribute}
        is_linear = node.op_type in ("MatMul", "Gemm") and node.input[1] in self._matrices
        is_scaled = options.get("alpha", 1) != 1 or options.get("beta", 1) != 1
        if not is_linear or is_scaled or options.get("transA"):
            self.nodes.append(onnx.NodeProto.FromString(node.SerializeToString()))
            return
        x, row_scale = self._quantize_rows(node.input[0])
        weight, column_scale = self._quantize_columns(node.input[1], bool(options.get("transB")))
        operands = (x, weight, self._one, column_scale, self._zero_point)
        product = self._add_node("MatMulIntegerToFloat", *operands, domain=RUNTIME_DOMAIN)
        result = self._add_node("Mul", product, row_scale)
        for bias in filter(None, node.input[2:]):
            self._add_node("Add", result, bias)
        self.nodes[-1].output[0] = node.output[0]

    def _quantize_rows(self, name: str) -> tuple[str, str]:
        """Return the names of an activation's uint8 form and of the scale of each of its rows."""
        if name not in self._quantized_inputs:
            last_axis = self._add_constant(np.array([-1], np.int64))
            peak = self._add_node("ReduceMax", self._add_node("Abs", name), last_axis)
            scale = self._add_node("Mul", peak, self._add_constant(np.float32(1 / INT8_MAX)))
            # A row of zeros must not be divided by zero.
            scale = self._add_node("Max", scale, self._add_constant(np.finfo(np.float32).tiny))
            scaled = self._add_node("Div", name, scale)
            quantized = self._add_node("QuantizeLinear", scaled, self._one, self._zero_point)
            self._quantized_inputs[name] = quantized, scale
        return self._quantized_inputs[name]

    def _quantize_columns(self, name: str, is_transposed: bool) -> tuple[str, str]:
        """Return the names of a weight matrix's int8 form and of the scale of each output."""
        tensor = onnx.TensorProto()
        tensor.CopyFrom(self._matrices[name])  # Reading external data would keep it in the graph.
        weight_IO = numpy_helper.to_array(tensor, str(self._directory))
        if is_transposed:
            weight_IO = weight_IO.T
        scale_O = np.maximum(np.abs(weight_IO).max(0) / INT8_MAX, np.finfo(np.float32).tiny)
        quantized_IO = np.round(weight_IO / scale_O).astype(np.int8)
        return self._add_constant(quantized_IO), self._add_constant(scale_O)

    def _add_node(self, operation: str, *inputs: str, domain: str = "") -> str:
        """Append a node with one output, and return the name of that output."""
        name = f"int8_value_{len(self.nodes)}"
        self.nodes.append(helper.make_node(operation, inputs, [name], name, domain=domain))
        return name

    def _add_constant(self, value: Any) -> str:
        """Add an array to the graph, and return its name."""
        name = f"int8_constant_{len(self._graph.initializer)}"
        self._graph.initializer.append(numpy_helper.from_array(np.asarray(value), name))
        return name
