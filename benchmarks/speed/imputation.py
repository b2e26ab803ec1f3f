"""Time whole imputed curves beside a loop with pytorch-grad-cam's imputer, and compare their AUCs.

    python -m benchmarks.imputation imagenette/images --images 4

Both sides take turns on one thread, and score the same Grad-CAM heatmaps by insertion and deletion.
The peer's imputer is an exact sparse solver. Neither side adds noise, so their AUCs should be
equal. The peer's networks have folded batch norms and the channels-last format. Its imputed images
do not depend on the network, so they are computed once, and their time counts for each network.

The times leave out the start and the heatmaps.
"""

import argparse
from collections import defaultdict
from functools import partial
from pathlib import Path

import numpy as np
import timm
import torch
from PIL import Image
from pytorch_grad_cam.metrics.road import NoisyLinearImputer
from timm.data import create_transform, resolve_model_data_config
from torch import Tensor, nn

from benchmarks.support.turns import describe_machine, time_call
from benchmarks.whole_job.peer import BATCH_SIZE, fold_batch_norms
from pixel_quorum import evaluate_heatmaps, explain
from pixel_quorum.attribution.metrics.regions import Regions
from pixel_quorum.inference.engine.memory import keep_freed_memory
from pixel_quorum.inference.masking.linear_imputation import LinearImputation
from pixel_quorum.models.timm import TimmModel

MODELS = ("resnet18", "mobilenetv3_small_100")
OBJECTIVES = ("insertion", "deletion")
CPU = torch.device("cpu")


def impute_curves(x_CHW: Tensor, taken_GHW: Tensor) -> Tensor:
    """Return the peer's images of the insertion and then the deletion curve, (2 G, C, H, W)."""
    imputer = NoisyLinearImputer(noise=0)
    images = [
        imputer(x_CHW, visible.float()) if 0 < visible.sum() < visible.numel() else x_CHW * visible
        for visible in torch.cat([taken_GHW, ~taken_GHW])
    ]
    return torch.stack(images).contiguous(memory_format=torch.channels_last)


@torch.inference_mode()
def score_curves(network: nn.Module, x_BCHW: Tensor, target: int, fraction_G: Tensor) -> Tensor:
    """Return the peer's two AUCs."""
    logits_BK = torch.cat([network(batch) for batch in x_BCHW.split(BATCH_SIZE)])
    return torch.trapezoid(logits_BK.softmax(1)[:, target].view(2, -1), fraction_G)


def main() -> None:
    """Print each model's CPU time on both sides, and the largest difference of an AUC."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, help="A folder with JPEG files below it.")
    parser.add_argument("--images", type=int, default=4)
    parser.add_argument("--grid", type=int, default=7)
    options = parser.parse_args()
    files = sorted(path for path in options.data.rglob("*") if path.suffix.lower()[:3] == ".jp")
    files = files[:: len(files) // options.images][: options.images]
    torch.set_num_threads(1)
    print(describe_machine(CPU))
    plain = {name: timm.create_model(name, pretrained=True).eval() for name in MODELS}
    peers = {name: fold_batch_norms(network) for name, network in plain.items()}
    models = {name: TimmModel(name=name).load() for name in MODELS}
    transform = create_transform(**resolve_model_data_config(plain[MODELS[0]]))
    metric = Regions(pooling="rank", masking=LinearImputation(noise=0))
    ours_s, peer_s, errors = defaultdict(float), defaultdict(float), defaultdict(list)
    for file in files:
        x_CHW = transform(Image.open(file).convert("RGB"))
        heat_1HW = explain(models[MODELS[0]], x_CHW, method="gradcam", grid=2).heatmaps_BHW
        score = partial(evaluate_heatmaps, heat_1HW, images=x_CHW, metric=metric)
        results = {}
        for name, model in models.items():
            score(model, grid=2)  # The first call prepares the model.
            timing = time_call(partial(score, model, grid=options.grid), CPU)
            ours_s[name] += timing.cpu
            results[name] = timing.result
        first = results[MODELS[0]]
        step_HW = torch.tensor(np.argsort(first.curve[0].order)[first.regions[0]])
        taken_GHW = step_HW < torch.arange(options.grid**2 + 1)[:, None, None]
        fraction_G = taken_GHW.float().mean((1, 2))
        with keep_freed_memory():
            imputed = time_call(partial(impute_curves, x_CHW, taken_GHW), CPU)
            for name, result in results.items():
                arguments = (peers[name], imputed.result, result.target[0], fraction_G)
                scored = time_call(partial(score_curves, *arguments), CPU)
                peer_s[name] += imputed.cpu + scored.cpu
                aucs = [result.curves[0][objective].auc_probability for objective in OBJECTIVES]
                errors[name] += np.abs(aucs - scored.result.numpy()).tolist()
    for name in MODELS:
        print(
            f"{name}: the peer takes {peer_s[name] / len(files):.2f} CPU s per image, and we take "
            f"{ours_s[name] / len(files):.2f}, a speed-up of {peer_s[name] / ours_s[name]:.1f}. "
            f"The AUCs differ by at most {max(errors[name]):.6f}."
        )


if __name__ == "__main__":
    main()
