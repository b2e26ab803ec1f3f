"""A snapshot of a run's progress. The field names of actors and cells appear in progress.json."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from ...core.counters import Counters


@dataclass(frozen=True, kw_only=True)
class ActorStatus:
    """The progress of one worker.

    Attributes:
        node: The name of its host.
        busy: The fraction of its wall time that its engine has spent on batches.
        state: `starting`, `working`, `draining`, or `silent` if its reports are overdue.
    """

    name: str
    node: str = ""
    images: int = 0
    in_flight: int = 0
    images_per_s: float = 0.0
    busy: float = 0.0
    state: str = "working"


@dataclass(frozen=True, kw_only=True)
class CellStatus:
    """The progress of one cell of a sweep.

    Attributes:
        name: The cell's swept options.
        rows: The number of rows to compute for it.
        done: The number of those rows that are durable.
        failed: The number of durable rows that failed.
    """

    name: str
    rows: int = 0
    done: int = 0
    failed: int = 0


@dataclass(frozen=True, kw_only=True)
class Status:
    """The progress of a run. Rows that were stored before the run started are not counted.

    Attributes:
        images: The number of images to compute.
        total_is_known: Whether `images` and `rows` are final, or may still grow.
        done: The number of finished images.
        rows_done: The number of durable rows.
        failures: The number of failed rows for each error message.
        forwards: The estimated number of forward passes of the whole run.
        slowest: `<shard>/<key>` and the seconds of the image that has been in flight longest.
        cells: In a sweep, the progress of each cell that has started.
        pending_cells: In a sweep, the number of cells that have not started.
    """

    images: int
    total_is_known: bool = True
    done: int = 0
    rows: int = 0
    rows_done: int = 0
    failures: Mapping[str, int] = field(default_factory=dict)
    in_flight: int = 0
    forwards: int = 0
    counters: Counters = field(default_factory=Counters)
    actors: Sequence[ActorStatus] = ()
    slowest: tuple[str, float] | None = None
    cells: Sequence[CellStatus] = ()
    pending_cells: int = 0

    @property
    def is_complete(self) -> bool:
        """Whether the total is known and every image is done."""
        return self.total_is_known and self.done >= self.images

    def add_previous(self, previous: Status, cell_name: str, *, pending_cells: int) -> Status:
        """Combine this run's progress with that of the earlier runs of the same command.

        `cell_name` is empty outside a sweep. `pending_cells` counts the runs that will follow.
        """
        n_failed = sum(self.failures.values())
        cell = CellStatus(name=cell_name, rows=self.rows, done=self.rows_done, failed=n_failed)
        return replace(
            self,
            images=previous.images + self.images,
            total_is_known=self.total_is_known and not pending_cells,
            done=previous.done + self.done,
            rows=previous.rows + self.rows,
            rows_done=previous.rows_done + self.rows_done,
            failures=Counter(previous.failures) + Counter(self.failures),
            forwards=previous.forwards + self.forwards,
            counters=previous.counters + self.counters,
            actors=self.actors or previous.actors,
            cells=[*previous.cells, cell] if cell_name else (),
            pending_cells=pending_cells,
        )

    def scale_to(self, images: int) -> Status:
        """Extend the totals to more images, assuming the same forward passes per image.

        A status without images, or with at least that many, is returned unchanged.
        """
        if not 0 < self.images < images:
            return self
        return replace(self, images=images, forwards=round(self.forwards * images / self.images))
