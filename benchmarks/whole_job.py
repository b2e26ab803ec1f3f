"""Time the whole job, from tars to AUCs, beside Captum with Quantus, and compare the results.

    pip install --no-deps quantus==0.6.0 cachetools  # Its build of OpenCV would replace ours.
    python -m benchmarks.whole_job /data/imagenet-val --images 100 --out bench

Both sides compute Grad-CAM, saliency and input x gradient for the predicted class of ResNet-18, and
the insertion and the deletion curve of each over 49 patches. Each side is a new process that may
use all cores, so run nothing else meanwhile. Ours is `pixel-quorum run`, including Ray and the
report, at its default settings. The peer is one process, whose network has its batch norms
folded and its channels last, which is its fastest plain form. The ratio of the CPU seconds shows
how much of the lead remains if the peer is split into processes too.
"""

import argparse
import json
import shutil
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import numpy as np
import timm
import torch
import webdataset
from torch import Tensor, nn
from torch.nn.functional import avg_pool2d, interpolate

from benchmarks.commands import Results, measure_command
from benchmarks.turns import describe_machine

ROOT = Path(__file__).resolve().parents[1]
MODEL = "resnet18.a1_in1k"
METHODS = ("gradcam", "saliency", "input_x_gradient")
GRID, PATCH_SIDE = 7, 32
BATCH_SIZE = 10


def read_batches(data: Path, n_images: int, model: nn.Module) -> Iterator[tuple[list[str], Tensor]]:
    """Yield the keys and the preprocessed images of the first samples."""
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(model))
    tars = sorted(map(str, data.glob("*.tar")))
    samples = islice(webdataset.WebDataset(tars, shardshuffle=False).decode("pil"), n_images)
    while batch := list(islice(samples, BATCH_SIZE)):
        images = [transform(sample.get("jpg") or sample["jpeg"]) for sample in batch]
        yield [sample["__key__"] for sample in batch], torch.stack(images)


def compute_heatmaps(model: nn.Module, x_BCHW: Tensor, target_B: Tensor) -> dict[str, Tensor]:
    """Return Captum's heatmaps (B, 1, H, W) by the name of our method."""
    from captum.attr import InputXGradient, LayerGradCam, Saliency

    x_BCHW = x_BCHW.clone().requires_grad_()
    layer = model.get_submodule("layer4")
    cam_B1hw = LayerGradCam(model, layer).attribute(x_BCHW, target_B, relu_attributions=True)
    return {
        "gradcam": interpolate(cam_B1hw, x_BCHW.shape[2:], mode="bilinear"),
        "saliency": Saliency(model).attribute(x_BCHW, target_B).amax(1, keepdim=True),
        "input_x_gradient": InputXGradient(model).attribute(x_BCHW, target_B).sum(1, keepdim=True),
    }


def run_peer(data: Path, n_images: int, result: Path) -> None:
    """Write the AUC of each image, method and objective, as Captum and Quantus give it."""
    import quantus
    from torch.fx.experimental.optimization import fuse

    class PatchFlipping(quantus.PixelFlipping):
        def custom_preprocess(self, x_batch: np.ndarray, **kwargs: object) -> None:
            """Skip a check of the step size that forgets the channels, which the metric counts."""

    plain = timm.create_model(MODEL, pretrained=True).eval().to(memory_format=torch.channels_last)
    fused = fuse(plain).eval().to(memory_format=torch.channels_last)
    metric = PatchFlipping(
        features_in_step=3 * PATCH_SIDE**2,
        perturb_baseline=0.0,
        normalise=False,
        disable_warnings=True,
    )
    aucs = {}
    for keys, x_BCHW in read_batches(data, n_images, plain):
        with torch.no_grad():
            whole_B, target_B = fused(x_BCHW).softmax(1).max(1)
        for method, heat_B1HW in compute_heatmaps(plain, x_BCHW, target_B).items():
            order_BN = (-avg_pool2d(heat_B1HW.detach(), PATCH_SIDE).flatten(1)).argsort(stable=True)
            rank_B1hw = order_BN.argsort().view(-1, 1, GRID, GRID).float()
            rank_B1HW = interpolate(rank_B1hw, scale_factor=PATCH_SIDE).numpy()
            # Quantus only deletes. Deleting the least important first gives insertion backwards.
            for objective, a_B1HW in (("deletion", -rank_B1HW), ("insertion", rank_B1HW + 1)):
                points = metric(fused, x_BCHW.numpy(), target_B.numpy(), a_B1HW, device="cpu")
                curves_BG = np.column_stack([whole_B.numpy(), points])
                for key, auc in zip(keys, np.trapezoid(curves_BG, dx=1 / GRID**2), strict=True):
                    aucs[f"{key} {method} {objective}"] = float(auc)
    result.write_text(json.dumps(aucs), encoding="utf-8")


def compare_aucs(run: Path, peer_result: Path) -> list[str]:
    """Return a line on the agreement for each method and objective."""
    from pixel_quorum.core.storage import RunDir
    from pixel_quorum.curves.rows import CURVES

    peer = json.loads(peer_result.read_bytes())
    pairs: dict[str, list[tuple[float, float]]] = {}
    columns = ["key", "method", "objective", "auc_probability"]
    for row in RunDir(str(run), CURVES).read(columns, status="ok").to_pylist():
        name = f"{row['method']} {row['objective']}"
        pairs.setdefault(name, []).append((row["auc_probability"], peer[f"{row['key']} {name}"]))
    lines = []
    for name, values in sorted(pairs.items()):
        ours_n, peer_n = np.array(values).T
        difference_n = np.abs(ours_n - peer_n)
        lines.append(
            f"{name}: mean AUC {ours_n.mean():.4f} against {peer_n.mean():.4f}; "
            f"{(difference_n < 1e-4).sum()} of {len(values)} differ by less than 0.0001, and the "
            f"largest difference is {difference_n.max():.4f}"
        )
    return lines


def main() -> None:
    """Print the time of each side, their ratio, and the agreement of their AUCs."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="A directory of tars.")
    parser.add_argument("--images", type=int, default=100, help="The number of images.")
    parser.add_argument("--out", type=Path, default=Path("runs/whole-job"))
    parser.add_argument("--set", nargs="*", default=[], help="Further settings of our run.")
    parser.add_argument("--peer", action="store_true", help="Run only the peer, in this process.")
    options = parser.parse_args()
    data, out = options.data.resolve(), options.out.resolve()
    out.mkdir(parents=True, exist_ok=True)
    if options.peer:
        run_peer(data, options.images, out / "peer.json")
        return
    ours = ["jobs.run", str(data), "model=resnet18", f"methods=[{','.join(METHODS)}]", *options.set]
    commands = {
        "ours": [*ours, f"dataset.limit={options.images}", f"out={out / 'run'}"],
        "peer": [__spec__.name, str(data), f"--images={options.images}", f"--out={out}", "--peer"],
    }
    print(describe_machine(torch.device("cpu")))
    results = Results(out / "benchmark.json")
    if "ours" not in results:
        shutil.rmtree(out / "run", ignore_errors=True)
    for name, command in commands.items():
        result = results.compute_once(name, measure_command, ROOT, command, out / f"{name}.log")
        print(f"{name}: {result['wall_s']['end']:.0f} s, {result['cpu_s']['end']:.0f} CPU s")
    for clock in ("wall_s", "cpu_s"):
        ratio = results["peer"][clock]["end"] / results["ours"][clock]["end"]
        print(f"The peer takes {ratio:.2f} times our {clock}.")
    print("\n".join(compare_aucs(out / "run", out / "peer.json")))


if __name__ == "__main__":
    main()
