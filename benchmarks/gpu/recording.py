"""Record the model's answers to the requests of an image, and read them back."""

import pickle
import zlib
from concurrent.futures import Future, wait
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

from pixel_quorum.curves.run import prepare_run
from pixel_quorum.inference.engine import Engine, Request, Task
from pixel_quorum.inference.engine.tasks import PooledTask
from pixel_quorum.jobs import run
from pixel_quorum.studies.base.registry import build_work
from pixel_quorum.studies.base.work import load_configured_model

IMAGES_IN_FLIGHT = 16
MODELS = {
    "vit_tiny": "model=vit_tiny_patch16_224 model.kwargs.img_size={pixels} masking=token_drop",
    "resnet18": "model=resnet18",
    "resnet50": "model=resnet50",
    "vit_base": "model=vit_base_patch16_224 model.kwargs.img_size={pixels}",
}


class Recording(NamedTuple):
    """The checksum and the answer of each request, and the resulting orders."""

    checksums: list[int | None]
    answers: list[Any]
    orders: list[list[int]]


def list_overrides(data: Path, model: str, pixels: int, n_images: int) -> list[str]:
    """Return the arguments of a run of one of `MODELS` on a random sample of images."""
    return [
        "methods=[moxi_fast,gradcam,random_0]",
        *MODELS[model].format(pixels=pixels).split(),
        f"model.preprocessing.input_size=[3,{pixels},{pixels}]",
        *(f"dataset={data.resolve()}", f"dataset.limit={n_images}", "dataset.seed=0"),
    ]


def compose_settings(overrides: list[str]) -> dict[str, Any]:
    """Return the settings that `pixel-quorum run` gives to its workers."""
    return dict(prepare_run(run.main.settings(overrides)))


def load_work(overrides: list[str], *, imitates_gpu: bool = False) -> Any:
    """Build the computation of a worker."""
    settings = compose_settings(overrides)
    model = replace(load_configured_model(settings, "cpu"), imitates_gpu=imitates_gpu)
    _ = model.has_features  # This probes the network, which cannot be done without arithmetic.
    work: Any = build_work("curves", settings, model=model)
    if work.candidates:  # An image that is repeated must classify its mosaic's partners again.
        work.candidates.recall_class = lambda *_: None
    return work


def start_task(work: Any, ref: Any) -> Task:
    """Decode an image, and return the coroutine that computes its rows."""
    image = work.prepare_image(ref, work.expected_rows, {})
    return _wait_for_futures(work.compute_rows(image, work.expected_rows, {}))


def _wait_for_futures(task: PooledTask) -> Task:
    """Wait for a task's work on other threads, so that it yields only requests."""
    reply = None
    while True:
        try:
            request = task.send(reply)
        except StopIteration as stop:
            return stop.value
        if isinstance(request, Future):
            wait([request])
            reply = None
        else:
            reply = yield request


def compute_checksum(request: Request) -> int | None:
    """Return a checksum of the requested coalitions, or None for a request without any."""
    rows: Any = request.rows
    while isinstance(rows, tuple):  # A probe wraps its coalitions into a single row.
        if hasattr(rows, "coalitions_CN"):
            return zlib.crc32(rows.coalitions_CN.numpy().tobytes())
        rows = rows[0]
    return None


def list_orders(rows: list[dict[str, Any]]) -> list[list[int]]:
    """Return the order of each row. A failed row raises RuntimeError."""
    if errors := [row["error"] for row in rows if row["status"] != "ok"]:
        raise RuntimeError(errors[0])
    return [list(map(int, row["order"])) for row in rows]


def record_images(overrides: list[str], folder: Path) -> None:
    """Record the images that have no file yet, with the batching of a CPU."""
    work = load_work(overrides)
    folder.mkdir(parents=True, exist_ok=True)
    tasks = (
        _record_task(start_task(work, ref), path)
        for index, ref in enumerate(work.data.index())
        if not (path := folder / f"{index}.pickle").exists()
    )
    list(Engine(work.model.with_packed_weights()).run(tasks, in_flight=IMAGES_IN_FLIGHT))


def read_recording(folder: Path, index: int) -> Recording:
    """Read the recording of one image."""
    return Recording(*pickle.loads((folder / f"{index}.pickle").read_bytes()))


def _record_task(task: Task, path: Path) -> Task:
    checksums, answers = [], []
    reply: Any = None
    while True:
        try:
            request = task.send(reply)
        except StopIteration as stop:
            path.write_bytes(pickle.dumps((checksums, answers, list_orders(stop.value))))
            return
        reply = yield request
        checksums.append(compute_checksum(request))
        answers.append(reply.answer)
