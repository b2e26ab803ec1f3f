"""Rows as durable Parquet: staged by workers as images are done, sealed into parts for readers.

<out>/staging/<kind>/<writer>/...               groups of rows and claims to them (see `writer`)
<out>/<kind>/<dataset>-<writer>-<n>.parquet     parts, which a writer seals from its own groups
"""

from pipeline.compat.old_rows import METADATA_KEY
from pipeline.storage.committed import CommittedIndex, PartRef
from pipeline.storage.directory import RowKind, RunDir, Storage
from pipeline.storage.writer import Writer

__all__ = ["METADATA_KEY", "CommittedIndex", "PartRef", "RowKind", "RunDir", "Storage", "Writer"]
