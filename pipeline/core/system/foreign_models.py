"""Recognise model files that we cannot open, and say how to convert them."""

import zipfile
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from shlex import quote

from .torch_files import checkpoint_names_module, detect_torch_file_kind

_TORCHSCRIPT = """\
This is a TorchScript file, which PyTorch can no longer load. Export the original network instead:
    import torch
    images = torch.zeros(2, 3, 224, 224)  # Give the size of your input.
    shapes = [{{0: torch.export.Dim.DYNAMIC}}]
    program = torch.export.export(network.eval(), (images,), dynamic_shapes=shapes)
    torch.export.save(program, {pt2!r})
Then give model={quoted_pt2}. If you lack the network, get the program with PyTorch 2.15:
    from torch._export.converter import TS2EPConverter
    program = TS2EPConverter(torch.jit.load({path!r}).eval(), (images,)).convert()"""

_ULTRALYTICS = """\
This is a checkpoint of Ultralytics, which runs code when it is opened. If you trust it, export it \
where Ultralytics is installed:
    from ultralytics import YOLO
    YOLO({path!r}).export(format="onnx", dynamic=True)
Then audit the export, which records its classes and its preprocessing:
    pixel-quorum audit <images> model={quoted_onnx}"""

_FASTAI_LEARNER = """\
This is a Learner of fastai, which runs code when it is opened. If you trust it, run these lines \
where fastai and Pixel Quorum are installed and your labelling function is defined:
    import pixel_quorum
    from fastai.vision.all import get_image_files, load_learner
    learn = load_learner({path!r})
    loader = learn.dls.test_dl(get_image_files("<images>"), with_labels=True)
    pixel_quorum.audit(learn.model, loader, out="runs/fastai")"""

FASTAI_WEIGHTS_ADVICE = """\
These are weights of fastai, whose networks have a head of their own. Give a function that builds \
the network with model=module and model.name, or load the weights into your Learner and run \
`pixel_quorum.audit(learn.model, learn.dls.valid, out="runs/fastai")`."""

_KERAS = """\
This is a model of Keras. Where Keras 3 and tf2onnx are installed, export it to ONNX, and save \
the images as TensorFlow decodes them:
    import keras, numpy, pathlib
    model = keras.saving.load_model({path!r}, compile=False)
    _, *size, channels = model.input_shape
    model(numpy.zeros((1, *size, channels), "float32"))
    model.export({onnx!r}, format="onnx")
    images = keras.utils.image_dataset_from_directory("<images>", image_size=size, shuffle=False)
    for (pixels, _), path in zip(images.unbatch(), images.file_paths):
        file = "keras_inputs" / pathlib.Path(path).relative_to("<images>")
        file.parent.mkdir(parents=True, exist_ok=True)
        numpy.save(file, pixels.numpy().clip(0, 255) / 255)
Then audit the export, with pixels from 0 to 255:
    pixel-quorum audit keras_inputs/ model={quoted_onnx} \
'model.preprocessing={{mean:[0],std:[0.003921569],crop_pct:1.0,crop_mode:squash}}'
If your code scales the pixels before the model, give mean:[0],std:[1] for values from 0 to 1, or \
mean:[0.5],std:[0.5] for values from -1 to 1. If the file holds only weights, build the model and \
call load_weights instead of load_model."""

_TENSORFLOW = """\
This is a model of TensorFlow. Convert it to ONNX where tf2onnx is installed:
    python -m tf2onnx.convert {option} {quoted} --output {quoted_onnx}
Then audit the export, and give the preprocessing of its training with model.preprocessing:
    pixel-quorum audit <images> model={quoted_onnx}"""

_HDF5_SIGNATURE = b"\x89HDF\r\n\x1a\n"
_TFLITE_SIGNATURE = b"TFL3"


def explain_trainer_file(path: str) -> str:
    """Name the format and the next steps, or return "" for any other path. No code is run."""
    file = Path(path)
    if file.name == "saved_model.pb":
        file = file.parent
    if not (template := _choose_template(file)):
        return ""
    file = file if file.name else file.absolute()
    onnx, pt2 = str(file.with_suffix(".onnx")), str(file.with_suffix(".pt2"))
    return template.format(
        path=str(file),
        quoted=quote(str(file)),
        onnx=onnx,
        quoted_onnx=quote(onnx),
        pt2=pt2,
        quoted_pt2=quote(pt2),
        option="--saved-model" if file.is_dir() else "--tflite",
    )


def are_fastai_weights(names: Collection[str]) -> bool:
    """Check whether the names of tensors include those of the head that `vision_learner` adds."""
    return {"1.2.running_mean", "1.4.weight", "1.6.running_mean", "1.8.weight"}.issubset(names)


def _choose_template(path: Path) -> str:
    """Tell the format by the content of a file or directory."""
    with suppress(OSError, zipfile.BadZipFile):
        if not path.is_file():
            return _TENSORFLOW if (path / "saved_model.pb").is_file() else ""
        if detect_torch_file_kind(str(path)) == "torchscript":
            return _TORCHSCRIPT
        if checkpoint_names_module(str(path), "ultralytics.nn.tasks"):
            return _ULTRALYTICS
        if checkpoint_names_module(str(path), "fastai.learner"):
            return _FASTAI_LEARNER
        with path.open("rb") as file:
            start = file.read(len(_HDF5_SIGNATURE))
        if start == _HDF5_SIGNATURE:
            return _KERAS
        if start.endswith(_TFLITE_SIGNATURE):
            return _TENSORFLOW
        with zipfile.ZipFile(path) as archive:
            return _KERAS if "model.weights.h5" in archive.namelist() else ""
    return ""
