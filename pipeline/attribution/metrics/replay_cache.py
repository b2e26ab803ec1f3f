"""Share an expensive computation of a metric between the rows of one image."""

from collections.abc import Callable, Generator, Hashable
from typing import Any
from weakref import WeakKeyDictionary

from ...inference.game import Query
from ...inference.players import View

_LAST_KEY_AND_RESULT: WeakKeyDictionary[View, tuple[Any, Any]] = WeakKeyDictionary()
_RESULTS: WeakKeyDictionary[View, dict[Hashable, Any]] = WeakKeyDictionary()


def compute_once[Result](view: View, key: Hashable, compute: Callable[[], Result]) -> Result:
    """Compute what all methods need of an image, such as its mask. It is freed with the image."""
    results = _RESULTS.setdefault(view, {})
    if key not in results:
        results[key] = compute()
    return results[key]


def play_once(
    view: View, key: Any, play: Callable[[], Generator[Query, Any, Any]]
) -> Generator[Query, Any, Any]:
    """Run a coroutine, unless the previous call for this image had the same key.

    One entry per image is enough, because the objectives of a method are scored one after the
    other. The entry is freed together with the image. `key` identifies the computation, such as
    (metric, method, target).
    """
    cached = _LAST_KEY_AND_RESULT.get(view)
    if cached is not None and cached[0] == key:
        return cached[1]
    result = yield from play()
    _LAST_KEY_AND_RESULT[view] = (key, result)
    return result
