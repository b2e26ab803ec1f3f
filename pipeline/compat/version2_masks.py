"""Rows of masks that version 2 wrote, as today's: see `pipeline.compat.version2`."""

from functools import lru_cache

from pipeline.compat import version2
from pipeline.compat.rows import Renamed
from pipeline.errors import UsageError
from pipeline.studies.work import methods
from pipeline.undesirable.image import addresses


@lru_cache(maxsize=256)
def renamed(said: bytes) -> Renamed | None:
    """By a part's metadata; None where its settings can be built no more."""
    made = version2.made_before(said)
    try:
        name, shared = version2.shared(made)
        prints = addresses(shared, made["config"], methods(made["config"]), version2.content_then)
    except UsageError:
        return None
    then = made["fingerprints"]
    return Renamed(
        made=made | {"fingerprints": prints},
        prints={then[method]: print_ for method, print_ in prints.items()},
        columns={"model": name},
    )
