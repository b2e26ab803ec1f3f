"""Say with which windows the DICOM files of a dataset are rendered."""

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress

import numpy as np

from ..errors import UsageError
from .decoding.dicom import DicomImage, UnsupportedDicomError
from .description import join_examples
from .file_types import EXTENSIONS_BY_FORMAT, is_dicom
from .shard_index import ShardIndex
from .shards import Shards

MAX_SAMPLED_FILES = 16


def describe_dicom_windows(data: Shards, index: ShardIndex) -> Iterator[str]:
    """Yield a line about a sample of a shard's files, if it has DICOM files.

    Raises:
        UsageError: If all sampled files are volumes, or need pydicom and it is missing.
    """
    if set(index.extensions).isdisjoint(EXTENSIONS_BY_FORMAT["DICOM"]):
        return
    positions = np.unique(np.linspace(0, len(index) - 1, MAX_SAMPLED_FILES).astype(int))
    windows, refusals = Counter[str](), []
    for ref in index.iter_refs(positions):
        with suppress(OSError, ValueError):  # The row of a damaged file reports the cause.
            try:
                if is_dicom(encoded := data.read(ref).encoded):
                    windows[DicomImage(encoded).describe_window(data.window)] += 1
            except UnsupportedDicomError as error:
                refusals.append(f"{ref.key}: {error}")
    if len(refusals) == len(positions):
        raise UsageError(f"dataset: {refusals[0]}")
    if windows:
        counts = join_examples(f"{text} for {count}" for text, count in windows.most_common())
        advice = "" if data.window else "; dataset.window=[level,width] sets the training's window"
        yield f"{counts} of {windows.total()} sampled files{advice}"
