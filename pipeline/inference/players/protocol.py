"""The interface of the components that cut an image into players."""

from collections.abc import Callable, Sequence
from typing import Any, Protocol

from torch import Tensor

from ...core.components.traits import Trait, Traits
from .view import View


class Players(Protocol):
    """A rule that assigns every pixel of an image to a player.

    An implementation may also have these attributes:

    - `prior`: A heatmap method, whose heatmap is passed to the call. The regions are then stored
      in the result rows, because computing them again would need the model.
    - `members`: The extensions of the tar members that `View.sample` must hold beside the image.
    - `read_external_file(sample)` and `stamp_external_files()`: For players that are read from
      files outside the dataset, as in `LabelMaps`. A row goes stale when its file changes.
    - `check_external_files(data)`: Raises UsageError before a run if those files do not fit the
      dataset.
    - `kept`: True if the regions must be stored in the result rows, because computing them again
      would need a model.
    - `alike`: True if the regions do not depend on the content of the image. An order then also
      fits a model with another input size.
    """

    def __call__(self, view: View, heat_HW: Tensor | None = None) -> Tensor:
        """Cut one image into players.

        Args:
            view: The image.
            heat_HW: The heatmap of `prior`, or None if the implementation has no `prior`.

        Returns:
            The player of each pixel, int64 (H, W). Players are numbered from 0 to n - 1, and each
            has at least one pixel. n may differ from image to image.
        """
        ...


class PlayersTraits(Traits):
    """Reads the optional attributes of a division of images into regions, with their defaults."""

    prior = Trait[Any](None)
    members = Trait[Sequence[str]](())
    read_external_file = Trait[Callable[[Any], bytes | None] | None](None)
    stamp_external_files = Trait[Callable[[], str] | None](None)
    kept = Trait(False)
    alike = Trait(False)
