"""Describe the copied parts of a joined run directory as those of one data set.

Each part keeps the settings of its own run, such as one slice, or a path on a colleague's machine.
`<out>/scope/joined-datasets.json` pairs these with settings that find all joined images.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from .files import Storage

DATASETS_FILE = "scope/joined-datasets.json"


class JoinedDatasets:
    """Pairs of stored settings of a data set, and the settings that replace them."""

    def __init__(self, pairs: Sequence[Sequence[Mapping[str, Any]]]):
        self._pairs = pairs
        self._joined = {json.dumps(stored, sort_keys=True): joined for stored, joined in pairs}

    @classmethod
    def load(cls, directory: Storage) -> JoinedDatasets:
        """Read the record, which is empty in a directory that was not joined."""
        return cls(directory.read_optional_json(DATASETS_FILE, list))

    def save(self, directory: Storage) -> None:
        """Write the record."""
        content = json.dumps(self._pairs).encode()
        directory.write_with_retries(directory.path(DATASETS_FILE), content)

    def get(self, stored: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return the joined settings of a data set, which may be its stored ones."""
        return self._joined.get(json.dumps(stored, sort_keys=True), stored)

    def update_provenance(self, provenance: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return a provenance with the joined data set in place of its own."""
        if not (self._joined and "dataset" in (config := provenance.get("config") or {})):
            return provenance
        return {**provenance, "config": {**config, "dataset": self.get(config["dataset"])}}
