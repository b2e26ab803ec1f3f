"""The steps that continue from the stored rows of the contexts or the concepts."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property

from ....core.storage import RunDir
from ....inference.game.session import EngineCoroutine
from ....studies.base.work import Row
from ..editing.class_probe import ClassProbe
from ..row_views import RegionRow
from .work import ClassImages, ConceptWork


@dataclass(frozen=True, kw_only=True)
class FollowUpWork(ConceptWork):
    """The base class of the work that reads the rows with the fingerprint `source` from `run`."""

    run: RunDir
    source: str

    @cached_property
    def _tested_rows(self) -> dict[str, dict[str, Row]]:
        """The stored results of the earlier concept or background tests, by class and concept."""
        columns = [*self.run.kind.identity_columns, "finding", "regions", "grid", "cut_object"]
        columns.append("pairs")
        rows: dict[str, dict[str, Row]] = {}
        for row in self.run.read(columns, fingerprint=self.source, status="ok").to_pylist():
            rows.setdefault(row["finding"], {})[row["objective"]] = row
        return rows


@dataclass(frozen=True, kw_only=True)
class PostponedTestWork(FollowUpWork):
    """Runs the tests of the concepts that are the object, for which the verdict does not wait.

    Each group has the key `postponed`, with the `objective` of these concepts.
    """

    def compute_columns(
        self, image: ClassImages, facets: Sequence[str]
    ) -> EngineCoroutine[list[Row]]:
        """Run the postponed reliance tests of a class's concepts that lie on the object.

        Each such concept gets a result row with the outcomes of its edited and control images. The
        rows of the other concepts record only their cost in forward passes.
        """
        rows: list[Row] = []
        for facet in facets:
            probe = ClassProbe(self.model, image.group["predicted"])
            row = RegionRow()
            if facet in image.group["postponed"]:
                planned = RegionRow.read(self._tested_rows[image.group["name"]][facet])
                row = RegionRow(pairs=(yield from self._run_tests(probe, image, planned)))
            rows.append(row.to_columns() | probe.cost)
        return rows
