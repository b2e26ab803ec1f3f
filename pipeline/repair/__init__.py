"""Remove a shortcut from a model by refitting its last layer, and test findings on new weights.

The terms of the package `findings` apply, and these:
    pair: An edited image and its control, for one test of one finding.
    counter-example: A pair that is used to fit the layer. The edited image should get the outputs
        of its control.
    role: The only use of an image and of everything that is made from it. `fit` images determine
        the new layer, and `report` images measure it.
    view: An image as it is, mirrored or cropped. The layer should keep its outputs for all views.

`steps` runs a repair. `plan` assigns the roles, `edits` builds the pairs, and `work` computes their
features on the workers. On the driver, `features` reads them, and `fit` chooses among the layers of
`cue_fit` and `region_fit`. `measure` compares the new layer with the original, and `weights` or
`export` writes the outcome, which `result` describes. `retests` repeats the stored tests of
findings for `pixel-quorum reevaluate`.

In shape suffixes, N counts images, V views, M pairs, Q cues, K classes and D features. E is
D + 1, the features with a constant for the bias.
"""

import inspect
import sys
from importlib import import_module
from types import ModuleType
from typing import Any


class _CallablePackage(ModuleType):
    """Lets `pixel_quorum.repair` be both this package and the function `api.repair`.

    Python binds a package to its parent when it is imported, which would replace a plain function.
    """

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return import_module("..api", __name__).repair(*args, **kwargs)

    @property
    def __signature__(self) -> inspect.Signature:
        return inspect.signature(import_module("..api", __name__).repair)

    def __getattr__(self, name: str) -> ModuleType:
        """Import the documented module `result` on first use."""
        if name != "result":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return import_module(".result", __name__)


sys.modules[__name__].__class__ = _CallablePackage
