"""Find, select and read the images of a dataset.

A dataset is either a set of WebDataset tars (`shards.Shards`) or images that were never packed
(`unpacked.Images`). Both first locate their samples, and read the bytes of a sample only when a
worker needs them. `packers` reads the layouts of published datasets, and `packing` writes tars.

Terms:
    sample: One image together with its label and other annotations.
    member: One file of a sample, named by its extension, such as `jpg`, `cls` or `mask.png`.
    key: The name of a sample, which is unique within its shard.
    shard: One tar or table file. A directory or list of image files counts as a single shard.
    position: The number of a sample within its shard, starting at 0.
    stamp: A short text, such as size and modification time, that changes when a file changes.
"""

from .dataset_settings import build_dataset, get_dataset_fingerprint_settings
from .file_types import EXTENSIONS_BY_FORMAT, IMAGE_EXTENSIONS, JUNK_NAMES, is_junk
from .samples import Sample, SampleRef, StorageUnavailableError

__all__ = [
    "EXTENSIONS_BY_FORMAT",
    "IMAGE_EXTENSIONS",
    "JUNK_NAMES",
    "Sample",
    "SampleRef",
    "StorageUnavailableError",
    "build_dataset",
    "get_dataset_fingerprint_settings",
    "is_junk",
]
