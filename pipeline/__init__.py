"""The source of the library. `pipeline` is a second name for the package `pixel_quorum`.

The modules in this folder are loaded as `pixel_quorum.<module>`, because many projects have a
`pipeline` package of their own. `import pipeline.api` gives the same module as
`import pixel_quorum.api`; see `core/compat/imports.py`.

Terms:
    player: One region of an image, such as a patch or a superpixel.
    coalition: A boolean vector over the players. True means that the player is visible.
    masking: The rule that fills in the players that are not visible.
    order: A ranking of the players, the most important player first.
    heatmap: An importance value for each pixel.
    metric: The way an order or a heatmap is scored. The setting `metrics` lists them.
    row: One line of a result table, such as one (image, method, objective).
    fingerprint: A hash of everything that determines the values of a row.

Suffixes of tensor names give the shape, as in `image_CHW` and `coalitions_CN`:
    B: The samples of a device batch.
    C: The coalitions of one query, or the colour channels where H and W follow.
    N: The players.
    H, W: The height and width in pixels.
    K: The classes of the model.
    T: The classes whose outputs are read.
    L, D: The tokens and the width of a token.
    G: The points of a curve.
    R: The bootstrap resamples.
"""

import sys
from typing import TYPE_CHECKING

import pixel_quorum

if TYPE_CHECKING:
    from .errors import RunError as RunError
    from .errors import UsageError as UsageError

sys.modules[__name__] = pixel_quorum
