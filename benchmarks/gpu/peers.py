"""Heatmaps and their curves without the library: Captum with a plain loop, or with Quantus."""

import time
from collections.abc import Callable
from pathlib import Path

import numpy as np
import timm
import torch
import webdataset
from torch import Tensor, nn
from torch.nn.functional import avg_pool2d, interpolate

from benchmarks.whole_job import peer

N_STEPS = peer.WHOLE_STEPS["regions"]
DECODING_PROCESSES = 6
WARM_UP_BATCHES = 2
type CurveScorer = Callable[[nn.Module, Tensor, Tensor, Tensor], Tensor]
"""Takes a network, images, targets and each pixel's rank, and returns deletion curves (B, 49)."""


@torch.inference_mode()
def score_in_loop(
    network: nn.Module, x_BCHW: Tensor, target_B: Tensor, rank_B1HW: Tensor
) -> Tensor:
    """Evaluate all points of all curves in one batch, which is masked on the device."""
    n_hidden_S = torch.arange(1, N_STEPS + 1, device=x_BCHW.device)
    visible_BS1HW = rank_B1HW[:, None] >= n_hidden_S[:, None, None, None]
    masked = (x_BCHW[:, None] * visible_BS1HW).flatten(0, 1)
    logits = network(masked.contiguous(memory_format=torch.channels_last))
    probability_BSK = logits.softmax(1).unflatten(0, (-1, N_STEPS))
    return probability_BSK.take_along_dim(target_B[:, None, None], 2)[..., 0]


def score_with_quantus(
    network: nn.Module, x_BCHW: Tensor, target_B: Tensor, rank_B1HW: Tensor
) -> Tensor:
    """Let Quantus evaluate the curves, which masks on the host."""
    arrays = (tensor.contiguous().cpu().numpy() for tensor in (x_BCHW, target_B, -rank_B1HW))
    metric = peer.build_metric(peer.PATCH_SIDE**2, None)
    points = metric(network, *arrays, device=str(x_BCHW.device), batch_size=len(x_BCHW))
    return torch.from_numpy(np.array(points))


PEERS: dict[str, tuple[CurveScorer, int]] = {
    "loop": (score_in_loop, 16),
    "quantus": (score_with_quantus, 64),
}
"""The scoring of each peer, and the images in one of its batches."""


def measure_peer_rate(
    name: str, data: Path, model: str, device: torch.device, seconds: float
) -> float:
    """Return the images per second of a warm peer, which runs for about so many seconds."""
    score, batch_size = PEERS[name]
    plain = timm.create_model(model, pretrained=True).eval().to(memory_format=torch.channels_last)
    fused = peer.fold_batch_norms(plain).to(device)
    plain.to(device)
    started_at, n_images = 0.0, 0
    for number, (x_BCHW,) in enumerate(_load_batches(data, plain, batch_size, device), start=1):
        x_BCHW = x_BCHW.to(device, non_blocking=True, memory_format=torch.channels_last)
        torch.cat(_compute_curves(score, plain, fused, x_BCHW)).cpu()
        if number <= WARM_UP_BATCHES:
            started_at = time.perf_counter()
            continue
        n_images += len(x_BCHW)
        if time.perf_counter() - started_at > seconds:
            break
    return n_images / (time.perf_counter() - started_at)


def _load_batches(
    data: Path, network: nn.Module, batch_size: int, device: torch.device
) -> torch.utils.data.DataLoader:
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(network))
    tars = sorted(map(str, data.glob("*.tar")))
    samples = webdataset.WebDataset(tars, shardshuffle=False, empty_check=False).decode("pil")
    return torch.utils.data.DataLoader(
        samples.to_tuple("jpg;jpeg").map_tuple(transform),
        batch_size,
        num_workers=DECODING_PROCESSES,
        pin_memory=device.type == "cuda",
        multiprocessing_context="fork" if DECODING_PROCESSES else None,
    )


def _compute_curves(
    score: CurveScorer, plain: nn.Module, fused: nn.Module, x_BCHW: Tensor
) -> list[Tensor]:
    """Return the deletion curves of each method, and its insertion curves backwards."""
    with torch.no_grad():
        target_B = fused(x_BCHW).argmax(1)
    curves = []
    for method in peer.METHODS:
        heat_B1HW = peer.compute_heatmap(method, plain, x_BCHW, target_B).detach()
        mean_B1hw = avg_pool2d(heat_B1HW, peer.PATCH_SIDE)
        rank_BN = (-mean_B1hw.flatten(1)).argsort(stable=True).argsort()
        rank_B1HW = interpolate(rank_BN.view_as(mean_B1hw).float(), scale_factor=peer.PATCH_SIDE)
        curves += [score(fused, x_BCHW, target_B, x) for x in (rank_B1HW, N_STEPS - 1 - rank_B1HW)]
    return curves
