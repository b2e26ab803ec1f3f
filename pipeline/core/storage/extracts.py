"""Take the rows of some fingerprints out of their parts, with a provenance that names only them."""

import hashlib
from collections import defaultdict
from collections.abc import Collection, Mapping
from typing import Any

import pyarrow as pa

from . import parts
from .directory import RunDir
from .provenance import select_provenances


def copy_rows(source: RunDir, fingerprints: Collection[str], destination: RunDir) -> None:
    """Copy rows as a view shows them. The new parts are sorted as their provenances were."""
    provenances = [stored.provenance for stored in source.read_stored_settings(fingerprints)]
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
        numbers = sorted({latest[fingerprint][0] for fingerprint in present})
        if numbers:
            own = [name_methods(provenances[x], methods_by_number[x]) for x in numbers]
            content = parts.serialize_table(parts.set_provenances(rows, own))
            name = f"copy-{numbers[-1]:06}-{hashlib.sha256(content).hexdigest()[:24]}.parquet"
            destination.write_with_retries(destination.get_part_path(name), content)

    source.map_part_paths(copy_part, source.list_parts())


def extract_rows(rows: pa.Table, fingerprints: Collection[str]) -> pa.Table:
    """Keep the rows of some fingerprints, with provenances that name only their methods."""
    narrowed = [
        name_methods(
            provenance,
            {
                name: x
                for name, x in provenance.get("fingerprints", {}).items()
                if x in fingerprints
            },
        )
        for provenance in select_provenances(parts.get_provenances(rows), fingerprints)
    ]
    selected = parts.keep_matches(rows, "fingerprint", list(fingerprints))
    return parts.set_provenances(selected, narrowed)


def name_methods(provenance: Mapping[str, Any], fingerprints: Mapping[str, str]) -> dict[str, Any]:
    """Return a provenance that names only some methods, which are given with their fingerprints."""
    updated = {**provenance, "fingerprints": fingerprints}
    if "wanted" in provenance:
        updated["wanted"] = [row for row in provenance["wanted"] if row[0] in fingerprints]
    for key in provenance.keys() & {"player_maps", "explained_outputs"}:
        updated[key] = {name: x for name, x in provenance[key].items() if name in fingerprints}
    if methods := provenance.get("config", {}).get("methods"):
        kept = {name: node for name, node in methods.items() if name in fingerprints}
        updated["config"] = provenance["config"] | {"methods": kept}
    return updated
