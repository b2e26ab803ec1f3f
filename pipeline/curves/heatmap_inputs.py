"""Supply the samples of a run with the stored heatmaps that its methods read."""

from collections.abc import Iterator, Mapping
from functools import cached_property
from itertools import islice

from ..attribution.methods import Method
from ..attribution.methods.heatmap_alignment import UnclearCoverageError
from ..attribution.methods.heatmap_files import InputLayout
from ..attribution.methods.stored_heatmaps import StoredHeatmaps, find_stored_heatmaps
from ..data import Sample
from ..data.content import keep_own_heatmaps
from ..data.file_matching import FileMatcher
from ..data.shards import Shards
from ..errors import UsageError
from ..models import Model
from ..studies.base.work.base import Row
from ..studies.base.work.checks import ModelFiles

READER_VERSION = 4
"""Increase it to have stored rows compared with their heatmaps once more."""
N_INSPECTED_HEATMAPS = 32


class HeatmapInputs:
    """The stored heatmaps of some methods, matched with the images of a dataset."""

    def __init__(self, methods: Mapping[str, Method], data: Shards, model: Model):
        self._data = data
        self._preprocessing = model.preprocessing
        self._by_method = {name: find_stored_heatmaps(method) for name, method in methods.items()}
        self._matchers = {
            stored: FileMatcher(stored.files, data)
            for of_method in self._by_method.values()
            for stored in of_method
        }
        self._layout = InputLayout.of_model(model) if self._matchers else InputLayout()

    @cached_property
    def stamps(self) -> dict[str, str]:
        """For each set of heatmaps, by its `input_name`, a text that changes with its files."""
        return {
            stored.input_name: f"{READER_VERSION} {stored.files.compute_stamp()}"
            for stored in self._matchers
        }

    def attach(self, sample: Sample) -> Sample:
        """Add all heatmaps of a sample to its members and its content."""
        for stored, matcher in self._matchers.items():
            sample = stored.attach_heatmap(sample, matcher, self._preprocessing, self._layout)
        return sample

    def keep_own_inputs(self, row: Row) -> Row:
        """Remove the heatmaps of other methods from a row's `content`, which it does not use."""
        if not self._matchers:
            return row
        own_names = [stored.input_name for stored in self._by_method[row["method"]]]
        return row | {"content": keep_own_heatmaps(row["content"], own_names)}

    def check(self) -> Iterator[ModelFiles]:
        """Match each set of heatmaps with the images, or raise UsageError."""
        for name, of_method in self._by_method.items():
            for stored in of_method:
                try:
                    summary = self._matchers[stored].check()
                except UsageError as error:
                    raise UsageError(f"methods.{name}: {error}") from None
                if stored.covers == "auto":
                    self._check_coverage(name, stored)
                identity = f"{stored.input_name} {self.stamps[stored.input_name]}"
                yield ModelFiles(f"methods.{name}", identity, summary)

    def _check_coverage(self, method_name: str, stored: StoredHeatmaps) -> None:
        """Ask what the heatmaps show, if one of the first images leaves that open."""
        for ref in islice(self._data.index(), N_INSPECTED_HEATMAPS):
            try:
                content = self._matchers[stored].read(ref.shard, ref.key)
                stored.read_heatmap(
                    content, self._data.read(ref), self._preprocessing, self._layout
                )
            except UnclearCoverageError as error:
                raise UsageError(f"methods.{method_name}.covers: {error}") from None
            except ValueError:  # The row of the image reports the cause.
                continue
