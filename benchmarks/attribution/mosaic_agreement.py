"""Compare the recommended metrics with a plain loop, and the mosaic's energy with Quantus' Focus.

    python -m benchmarks.mosaic_agreement imagenette/images

The folder has a subfolder of JPEGs for each class. The loop uses timm, SciPy and the raw files, and
takes from our rows only the cell and the partners of each mosaic, whose predictions it checks. Its
imputation solves ROAD's linear system exactly. Install Quantus with
`pip install --no-deps quantus cachetools`.
"""

import argparse
from importlib import import_module
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import timm
import timm.data
import torch
from PIL import Image
from scipy import ndimage, sparse, stats
from scipy.sparse.linalg import spsolve

from pixel_quorum.jobs import run

MODEL, SIDE, GRID = "mobilenetv3_small_100", 224, 4
SETTINGS = (
    *(f"model={MODEL}", "dataset.limit=3", "dataset.seed=0", f"players.grid={GRID}"),
    *("methods=[input_x_gradient]", "metrics=[recommended,mosaic_energy]", "cluster.actors=0"),
    *("metrics.imputed.masking.noise=0", "tracking=disabled"),
)


def explain(network: torch.nn.Module, image_CHW: torch.Tensor, target: int) -> np.ndarray:
    """Return Input x Gradient (H, W), which has both signs."""
    images = image_CHW[None].clone().requires_grad_()
    (gradient,) = torch.autograd.grad(network(images)[0, target], images)
    return (gradient[0] * image_CHW).sum(0).numpy()


def impute(image_CHW: torch.Tensor, hidden_HW: np.ndarray) -> torch.Tensor:
    """Make each hidden pixel the weighted mean of its neighbours, or 0 if all are hidden."""
    if hidden_HW.all() or not hidden_HW.any():
        return image_CHW * (not hidden_HW.all())
    band, same = sparse.eye(SIDE, k=1) + sparse.eye(SIDE, k=-1), sparse.eye(SIDE)
    direct = sparse.kron(band, same) + sparse.kron(same, band)
    weights = sparse.csr_array(direct / 6 + sparse.kron(band, band) / 12)
    system = sparse.csr_array(sparse.diags(weights.sum(1)) - weights)
    hidden_P, values_PC = hidden_HW.ravel(), image_CHW.flatten(1).T.double().numpy()
    known = -system[hidden_P][:, ~hidden_P] @ values_PC[~hidden_P]
    values_PC[hidden_P] = spsolve(system[hidden_P][:, hidden_P], known)
    return torch.from_numpy(values_PC.T).float().reshape(image_CHW.shape)


def compute_auc(network: torch.nn.Module, image_CHW: torch.Tensor, row: dict) -> float:
    """Return the area under the curve of the patches, ordered by their pixels' mean rank."""
    patch_HW = np.kron(np.arange(GRID**2).reshape(GRID, GRID), np.ones((SIDE // GRID,) * 2, int))
    rank_HW = stats.rankdata(explain(network, image_CHW, row["target"])).reshape(SIDE, SIDE)
    order = np.argsort(-ndimage.mean(rank_HW, patch_HW, range(GRID**2)))
    picked = [np.isin(patch_HW, order[:count]) for count in range(GRID**2 + 1)]
    images = [impute(image_CHW, ~x if row["objective"] == "insertion" else x) for x in picked]
    curve = network(torch.stack(images)).softmax(1)[:, row["target"]].detach()
    return float(np.trapezoid(curve, dx=1 / GRID**2))


def score_mosaic(network: torch.nn.Module, images: list[torch.Tensor], row: dict) -> float:
    """Return the top tenth's share by sorting, or the energy by Quantus."""
    target, cell, half = row["target"], row["mosaic_cell"], SIDE // 2
    assert (network(torch.stack(images[1:])).argmax(1) != target).all()
    ordered = [*images[1 : cell + 1], images[0], *images[cell + 1 :]]
    a, b, c, d = (image.reshape(3, half, 2, half, 2).mean((2, 4)) for image in ordered)
    mosaic_CHW = torch.cat([torch.cat([a, b], 2), torch.cat([c, d], 2)], 1)
    heat_HW = explain(network, mosaic_CHW, target)
    if row["measure"] == "mosaic":
        rows, columns = np.divmod(np.argsort(-heat_HW.ravel())[: round(SIDE**2 / 10)], SIDE)
        return float(np.mean(2 * (rows // half) + columns // half == cell))
    focus = import_module("quantus").Focus(abs=False, normalise=False, disable_warnings=True)
    (value,) = focus(
        model=network,
        x_batch=mosaic_CHW[None].numpy(),
        y_batch=np.array([target]),
        a_batch=heat_HW[None, None],
        custom_batch=[tuple(int(number == cell) for number in range(4))],
    )
    return float(value)


def main() -> None:
    """Print the largest difference of each measure."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("images", type=Path)
    parser.add_argument("--out", default="runs/mosaic-agreement")
    options = parser.parse_args()
    assert not run.main.run([str(options.images), *SETTINGS, f"out={options.out}"])
    network = timm.create_model(MODEL, pretrained=True).eval()
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(network))
    differences: dict[str, list[float]] = {}
    for row in pq.read_table(f"{options.out}/results").to_pylist():
        keys = [row["key"], *(row["mosaic_keys"] or ())]
        paths = [next(options.images.glob(f"{key}.*")) for key in keys]
        images = [transform(Image.open(path).convert("RGB")) for path in paths]
        if row["mosaic_keys"]:
            value = score_mosaic(network, images, row)
        else:
            value = compute_auc(network, images[0], row)
        differences.setdefault(row["measure"], []).append(abs(value - row["value"]))
    for measure, values in differences.items():
        print(f"{measure}: {max(values):.1e} at most, in {len(values)} rows")


if __name__ == "__main__":
    main()
