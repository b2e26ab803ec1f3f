"""Take the rows of some fingerprints out of their parts, with a provenance that names only them."""

import hashlib
from collections import defaultdict
from collections.abc import Collection, Mapping
from functools import partial
from typing import Any

import pyarrow as pa

from ..compat.old_rows import METADATA_KEY
from ..system.retry import call_with_retries
from . import parts
from .directory import RunDir


def copy_rows(source: RunDir, fingerprints: Collection[str], destination: RunDir) -> None:
    """Copy rows as a view shows them. The new parts are sorted as their provenances were."""
    provenances = source.select_provenance(fingerprints)
    latest = {
        fingerprint: (number, method)
        for number, provenance in enumerate(provenances)
        for method, fingerprint in provenance["fingerprints"].items()
    }
    methods_by_number: dict[int, dict[str, str]] = defaultdict(dict)
    for fingerprint in fingerprints:
        number, method = latest[fingerprint]
        methods_by_number[number][method] = fingerprint

    def copy_part(path: str) -> None:
        rows = source.read_part(path, where={"fingerprint": list(fingerprints)})
        present = set(rows["fingerprint"].unique().to_pylist())
        for number, methods in methods_by_number.items():
            if present.intersection(methods.values()):
                selected = select_methods(rows, provenances[number], methods)
                content = parts.serialize_table(selected)
                name = f"copy-{number:06}-{hashlib.sha256(content).hexdigest()[:24]}.parquet"
                call_with_retries(
                    partial(destination.write, destination.get_part_path(name), content)
                )

    source.map_part_paths(copy_part, source.list_parts())


def select_methods(
    rows: pa.Table, metadata: Mapping[str, Any], fingerprints: Mapping[str, str]
) -> pa.Table:
    """Keep the rows of some methods, which are given with their fingerprints."""
    selected = parts.keep_matches(rows, "fingerprint", list(fingerprints.values()))
    return describe_rows(selected, metadata, fingerprints)


def describe_rows(
    rows: pa.Table, metadata: Mapping[str, Any], fingerprints: Mapping[str, str]
) -> pa.Table:
    """Give rows a provenance that names only some of the methods."""
    updated = {**metadata, "fingerprints": fingerprints}
    if "wanted" in metadata:
        updated["wanted"] = [row for row in metadata["wanted"] if row[0] in fingerprints]
    if "player_maps" in metadata:
        maps = metadata["player_maps"].items()
        updated["player_maps"] = {name: value for name, value in maps if name in fingerprints}
    if methods := metadata.get("config", {}).get("methods"):
        kept = {name: node for name, node in methods.items() if name in fingerprints}
        updated["config"] = metadata["config"] | {"methods": kept}
    encoded = {METADATA_KEY: parts.encode_metadata(updated)}
    return rows.replace_schema_metadata((rows.schema.metadata or {}) | encoded)
