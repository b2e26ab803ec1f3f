"""Group the cells of feature maps into concepts by non-negative matrix factorisation.

This follows CRAFT (Fel et al., CVPR 2023), with two changes. Each cell's features are scaled to
length 1, because the object would otherwise take all components. Their positive and negative parts
become separate features, so that transformers work too.
"""

import warnings

import numpy as np
import torch
from torch import Tensor
from torch.nn.functional import normalize

TYPICAL_QUANTILE = 0.98
"""Components are scaled so that this quantile of their strengths is 1."""
MIN_STRENGTH = 0.35
"""A cell belongs to its strongest concept if that has at least this strength, or else to none."""
MIN_CELL_FRACTION = 0.05
"""An image has a concept if the concept has at least this fraction of its cells."""


def fit_components(maps_IDhw: Tensor, n_concepts: int) -> np.ndarray:
    """Find concepts by non-negative matrix factorisation of the images' feature maps.

    Returns:
        A component for each concept, (Q, 2 D). If the features have too few dimensions, the last
        components are zero and match no cell.
    """
    cells_nD = _prepare_cells(maps_IDhw)
    components_QD = np.zeros((n_concepts, cells_nD.shape[1]), np.float32)
    is_used_D = cells_nD.any(0)
    rank = min(n_concepts, len(cells_nD), int(is_used_D.sum()))
    if rank:
        strength_nQ, used_QD = _factorise(cells_nD[:, is_used_D], rank, None)
        scale_Q1 = np.quantile(strength_nQ, TYPICAL_QUANTILE, axis=0)[:, None]
        components_QD[:rank, is_used_D] = np.nan_to_num(used_QD * scale_Q1)
    return components_QD


def measure_strengths(map_Dhw: Tensor, components_QD: np.ndarray) -> Tensor:
    """Assign each position of one image's feature map to its strongest concept, if any.

    Returns:
        The strength of each concept in the cells that belong to it, and 0 elsewhere, (Q, h, w). A
        concept that the image does not have is 0 everywhere.
    """
    n_concepts = len(components_QD)
    if not components_QD.any():
        return torch.zeros(n_concepts, *map_Dhw.shape[1:])
    strength_nQ, _ = _factorise(_prepare_cells(map_Dhw[None]), n_concepts, components_QD)
    is_strongest_nQ = strength_nQ.argmax(1, keepdims=True) == np.arange(n_concepts)
    belongs_nQ = is_strongest_nQ & (strength_nQ >= MIN_STRENGTH)
    belongs_nQ &= belongs_nQ.mean(0) >= MIN_CELL_FRACTION
    return torch.from_numpy(strength_nQ * belongs_nQ).T.unflatten(1, map_Dhw.shape[1:])


def _prepare_cells(maps_IDhw: Tensor) -> np.ndarray:
    """Turn each feature-map position into a non-negative unit vector, as the input of NMF."""
    cells_nD = normalize(maps_IDhw.float().permute(0, 2, 3, 1).flatten(0, 2))
    return torch.cat([cells_nD.relu(), (-cells_nD).relu()], 1).numpy()


def _factorise(
    cells_nD: np.ndarray, rank: int, components_QD: np.ndarray | None
) -> tuple[np.ndarray, np.ndarray]:
    """Run NMF, and return the coefficients (n, Q) and the components, fitted unless given."""
    # The driver never factorises, so it need not wait for this import.
    from sklearn.decomposition import non_negative_factorization
    from sklearn.exceptions import ConvergenceWarning

    # The tests need fixed concepts, not the best ones. `catch_warnings` is not thread-safe.
    warnings.filterwarnings("ignore", category=ConvergenceWarning, module=r"sklearn\..*\._nmf")
    strength_nQ, components, _ = non_negative_factorization(
        cells_nD,
        H=components_QD,
        n_components=rank,  # type: ignore[arg-type]
        init="nndsvda",
        update_H=components_QD is None,
        random_state=0,
    )
    return strength_nQ, components
