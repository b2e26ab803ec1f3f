"""Read all result rows of a single image, without loading the whole run into memory."""

from typing import Any

from ...core.storage import RunDir
from ...errors import UsageError


def read_image_rows(run: RunDir, key: str, shard: str | None = None) -> list[dict[str, Any]]:
    """Read all rows of one image, including failed rows, or raise `UsageError`.

    `shard` is needed only if several shards contain the key.
    """
    found = run.read(["dataset", "shard"], key=key).to_pylist()
    rows = [row for row in found if shard in (None, row["shard"])]
    if not rows:
        scope = "" if shard is None else f" in shard={shard}"
        raise UsageError(
            f"key={key}: The run has no such image{scope}. Use a key that the run's report lists."
        )
    if len(shards := sorted({f"{row['dataset']}/{row['shard']}" for row in rows})) > 1:
        raise UsageError(
            f"key={key}: Several images have this key, in {', '.join(shards)}. Choose one with "
            "shard=<name>."
        )
    return run.read(shard=rows[0]["shard"], key=key).to_pylist()
