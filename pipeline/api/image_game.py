"""The game of one image as a plain function of coalitions, for use with other packages."""

from dataclasses import dataclass

import numpy as np
import torch
from torch import Tensor

from ..attribution.methods.sampling import check_read
from ..errors import UsageError
from ..inference.engine import Engine
from ..inference.game import Coalitions, Read
from ..inference.game.session import EngineCoroutine, ImageSession
from ..inference.masking import Masking
from ..inference.players import Players
from ..inference.players.patch_grid import choose_patch_grid
from ..models import OutputKind
from .borrowing import borrow_module
from .images import Images, collect_images, iterate_images
from .inputs import get_input_channels, prepare_model_and_stream, resolve_model
from .model_argument import ModelLike, unpack_model_arguments
from .presets import resolve_component
from .runner import open_image_game
from .targets import find_class_names, parse_targets, resolve_target_names
from .transforms import Transform


@dataclass(frozen=True, eq=False, repr=False)
class ValueFunction:
    """A callable that returns the model's output when only some players of an image are visible.

    Create it with `value_function`.

    Attributes:
        n_players: The number of players, N.
        target: The index of the class whose output is returned.
        regions_HW: The player of each pixel of the model's input.
    """

    n_players: int
    target: int
    regions_HW: np.ndarray
    _engine: Engine
    _session: ImageSession
    _masking: Masking
    _read: Read

    def __call__(self, coalitions_CN: np.ndarray | Tensor) -> np.ndarray:
        """Evaluate any number of coalitions, in batches that fit the device.

        Args:
            coalitions_CN: One boolean row for each coalition. True means that the player is
                visible.

        Returns:
            The value of each coalition, as a float64 array of shape (C,).

        Raises:
            ValueError: If the shape of `coalitions_CN` is not (C, `n_players`).
        """
        if isinstance(coalitions_CN, Tensor):
            coalitions_CN = coalitions_CN.numpy(force=True)
        visible_CN = torch.from_numpy(np.array(coalitions_CN, dtype=bool))
        if visible_CN.ndim != 2 or visible_CN.shape[1] != self.n_players:
            raise ValueError(
                f"coalitions_CN: The shape is {tuple(visible_CN.shape)}, but the game has "
                f"{self.n_players} players. Pass an array of shape (C, {self.n_players})."
            )
        if not len(visible_CN):
            return np.zeros(0)
        model = self._engine.model
        with borrow_module(model.module):
            (value_C,) = self._engine.run([self._evaluate(visible_CN)], in_flight=1)
        return value_C.numpy()

    def __repr__(self) -> str:
        return f"<ValueFunction of {self.n_players} players for class {self.target}>"

    def _evaluate(self, coalitions_CN: Tensor) -> EngineCoroutine[Tensor]:
        """Request the coalitions from the engine, and return their values."""
        reply = yield self._session.get_context(self._masking).request(Coalitions(coalitions_CN))
        return reply.answer.reading(self._read)


def value_function(
    model: ModelLike,
    image: Images,
    target: int | str | None = None,
    grid: int | None = None,
    *,
    players: Players | None = None,
    masking: str | Masking = "zero",
    read: Read = "log_odds",
    transform: Transform | None = None,
    output: OutputKind | None = None,
) -> ValueFunction:
    """Build the value function of the cooperative game that `explain` uses for one image.

    Use it with packages for game theory, such as shapiq. `docs/extending.md` has a full example.

    Args:
        model: The model, in any form that `explain` accepts.
        image: A single image, in any form that `explain` accepts.
        target: The class whose output is the value, as an index or a name. None uses the class
            that the model predicts for the unmasked image.
        grid: The number of patches along each side of the image. None chooses 7, or the nearest
            number from 4 to 14 that divides the model's input size if there is such a number.
        players: Another way to divide the image, such as superpixels. It replaces `grid`.
        masking: The rule that fills in hidden players, as a name from `conf/masking` or as a
            masking object.
        read: The output of the target class that is the value of a coalition: `"log_odds"`,
            `"probability"` or `"logit"`.
        transform: A function from a PIL image to a normalised tensor (C, H, W). See `explain`.
        output: The meaning of the model's output: `"softmax"`, `"sigmoid"` or `"scalar"`. None
            detects it.

    Returns:
        A callable from boolean coalitions (C, N) to their values (C,).

    Raises:
        UsageError: If `image` holds several images, or if another argument is invalid.

    Example:
        >>> value = value_function("resnet18", "cat.jpg", grid=2, read="probability")
        >>> value.n_players
        4
        >>> top_half, whole_image = value(np.array([[1, 1, 0, 0], [1, 1, 1, 1]], dtype=bool))
    """
    check_read("value_function", read)
    image_source, n_images = collect_images(image)
    _check_single_image(n_images or 1)
    model, transform, output = unpack_model_arguments(model, transform, output)
    network, borrow_context = resolve_model(model, transform)
    with borrow_context:
        input_images = iterate_images(image_source, get_input_channels(network))
        prepared_model, tensors = prepare_model_and_stream(network, input_images, transform, output)
        image_CHW, *extra_images = tensors
        _check_single_image(1 + len(extra_images))
        targets = parse_targets(target, 1)
        (target_index,) = resolve_target_names(targets, find_class_names(model, prepared_model))
        players = players or choose_patch_grid(prepared_model.input_hw, grid)
        game_masking = resolve_component("masking", masking)
        engine = Engine(prepared_model)
        task = open_image_game(prepared_model, players, game_masking, image_CHW, target_index, "0")
        ((session, game, _),) = engine.run([task], in_flight=1)
    regions_HW = session.regions_HW.numpy()
    return ValueFunction(
        game.n_players, game.target, regions_HW, engine, session, game_masking, read
    )


def _check_single_image(n_images: int) -> None:
    """Raise a `UsageError` unless the caller passed exactly one image."""
    if n_images != 1:
        raise UsageError(
            f"image: There are {n_images} images, but a game belongs to one image. Call "
            "value_function once for each image."
        )
