"""Store the images that are suspected of crashing workers, so that the next driver knows them."""

import json
from collections.abc import Iterator, Mapping, Sequence

from ...core.storage import Storage
from ...core.system.retry import call_with_retries
from .reuse.worklist import Worklist
from .schedule import CrashBisection, Image, Span

SUSPECTS_FILE = "suspects.json"
StoredGroup = tuple[list[Sequence[str]], int]
"""The (shard, key) of each suspect in a group, and the deaths that a lone suspect has caused."""


class CrashHistory:
    """Keeps `<out>/suspects.json` in step with the crash bisection of a run."""

    def __init__(self, run: Storage, suspects: CrashBisection, worklist: Worklist):
        self.run = run
        self.suspects = suspects
        self.worklist = worklist
        # The groups of an earlier driver whose shards have not been scanned yet.
        self._inherited: list[StoredGroup] = run.read_optional_json(SUSPECTS_FILE, list)
        self._file_exists = bool(self._inherited)

    def save(self) -> None:
        """Write the suspected images to suspects.json. No file is created if there are none."""
        locate = self.worklist.get_shard_and_key
        deaths = self.suspects.deaths
        groups = [
            ([locate(image) for image in group], 0)
            for group in self.suspects.groups
            if group[0] not in deaths
        ]
        lone_suspects = [([locate(image)], n_deaths) for image, n_deaths in deaths.items()]
        if self._file_exists or groups or lone_suspects:
            content = json.dumps([*groups, *lone_suspects, *self._inherited]).encode()
            call_with_retries(lambda: self.run.write(self.run.path(SUSPECTS_FILE), content))
            self._file_exists = True

    def delete(self) -> None:
        """Remove the file, if there is one. This is for a run that has finished."""
        if self._file_exists:
            self.run.remove(self.run.path(SUSPECTS_FILE))

    def extract_suspects(self, spans: Sequence[Span]) -> list[Span]:
        """Move the images that an earlier driver suspected into this run's crash bisection.

        The spans are returned without those images.
        """
        if not self._inherited:
            return list(spans)
        group_numbers = {
            (shard, key): number
            for number, (group, _) in enumerate(self._inherited)
            for shard, key in group
        }
        suspected_shards = {shard for shard, _ in group_numbers}
        groups: list[list[Image]] = [[] for _ in self._inherited]
        scanned_shards: set[str] = set()
        remaining: list[Span] = []
        for span in spans:
            shard = self.worklist.shards[span.shard].index.shard
            scanned_shards.add(shard)
            if shard in suspected_shards:
                remaining += self._split_at_suspects(span, group_numbers, groups)
            else:
                remaining.append(span)
        for images, (_, n_deaths) in zip(groups, self._inherited, strict=True):
            self.suspects.add(images, n_deaths)
        self._forget_shards(scanned_shards)
        return remaining

    def _split_at_suspects(
        self, span: Span, group_numbers: Mapping[tuple[str, str], int], groups: list[list[Image]]
    ) -> Iterator[Span]:
        """Yield the parts of a span between its suspects, and append each suspect to its group.

        A span is a range of images in one shard. A suspect is an image that may have crashed a
        worker.
        """
        start = span.start
        for image in span.list_images():
            number = group_numbers.get(self.worklist.get_shard_and_key(image))
            if number is None:
                continue
            groups[number].append(image)
            _, position = image
            if position > start:
                yield span._replace(start=start, stop=position)
            start = position + 1
        if span.stop > start:
            yield span._replace(start=start)

    def _forget_shards(self, shards: set[str]) -> None:
        """Remove the inherited suspects in these shards, and the groups that become empty."""
        remaining: list[StoredGroup] = []
        for group, n_deaths in self._inherited:
            if samples := [sample for sample in group if sample[0] not in shards]:
                remaining.append((samples, n_deaths))
        self._inherited = remaining
