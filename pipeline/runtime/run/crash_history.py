"""Store the images that are suspected of crashing workers, so that the next driver knows them."""

import json
from collections.abc import Sequence

from ...core.storage import Storage
from .reuse.worklist import Worklist
from .schedule import CrashBisection, Image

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
            self.run.write_with_retries(self.run.path(SUSPECTS_FILE), content)
            self._file_exists = True

    def delete(self) -> None:
        """Remove the file, if there is one. This is for a run that has finished."""
        if self._file_exists:
            self.run.remove(self.run.path(SUSPECTS_FILE))

    def extract_suspects(self) -> set[Image]:
        """Move the images that an earlier driver suspected into this run's crash bisection.

        The result holds these images. Suspects in shards without missing rows stay inherited.
        """
        if not self._inherited:
            return set()
        images = {self.worklist.get_shard_and_key(image): image for image in self.worklist.images}
        shards = {shard for shard, _ in images}
        extracted: set[Image] = set()
        remaining: list[StoredGroup] = []
        for group, n_deaths in self._inherited:
            suspects = [images[shard, key] for shard, key in group if (shard, key) in images]
            self.suspects.add(suspects, n_deaths)
            extracted.update(suspects)
            if samples := [sample for sample in group if sample[0] not in shards]:
                remaining.append((samples, n_deaths))
        self._inherited = remaining
        return extracted
