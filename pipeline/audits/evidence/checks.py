"""Check that a model, its players and its fills allow a search for evidence."""

from ...errors import UsageError
from ...inference.masking.donors import begin_masking
from ...inference.players import build_blank_view
from ...studies.base.work.checks import WorkChecks
from .work import AuditWork


class EvidenceChecks(WorkChecks[AuditWork]):
    """The checks that must pass before a search for evidence computes any row."""

    def check_settings(self) -> None:
        """Raise UsageError unless the model is a classifier, and the players and fills fit it."""
        work = self.work
        if work.model.output == "scalar":
            raise UsageError(
                "model.output=scalar: An audit needs a model that predicts classes. Use "
                "`pixel-quorum run` to explain a number."
            )
        _ = work.model.n_classes  # This fails with the cause if the model returns no logits.
        view = build_blank_view(work.model.preprocessing)
        regions_HW = work.players(view)
        for masking in (work.masking, work.second_masking):
            begin_masking(masking, work.model, view, regions_HW)
