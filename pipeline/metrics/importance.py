"""Read the importance of each player or pixel from any kind of explanation."""

import torch
from torch import Tensor

from ..game import Game
from ..methods import Attribution
from ..players import compute_rank_scores, upsample_heatmap


def compute_player_importance(attribution: Attribution, n_players: int) -> Tensor:
    """Return the method's scores, or scores derived from its order if it has none.

    Args:
        attribution: The explanation of one image.
        n_players: The number of players N.

    Returns:
        A float64 tensor of shape (N,). Without scores, the player at position k of the order gets
        N - k, counting from k = 0. The result may be `attribution.scores_N` itself, so do not write
        to it.
    """
    if attribution.scores_N is not None:
        return attribution.scores_N.double()
    return torch.from_numpy(compute_rank_scores(attribution.order, n_players))


def compute_pixel_importance(attribution: Attribution, game: Game) -> Tensor:
    """Return the method's heatmap, or else give each pixel the importance of its player.

    Args:
        attribution: The explanation of one image.
        game: The image's game, which assigns pixels to players.

    Returns:
        A float32 tensor of shape (H, W), at the size of the model's input.

    Raises:
        ValueError: If the game is a plain value function without an image.
    """
    if game.regions_HW is None:
        raise ValueError(
            "This metric scores pixels, but the game has no image. Use a metric that scores "
            "players, such as judge=regions."
        )
    if attribution.heat_hw is not None:
        return upsample_heatmap(attribution.heat_hw, game.regions_HW.shape)
    return compute_player_importance(attribution, game.n_players).float()[game.regions_HW]
