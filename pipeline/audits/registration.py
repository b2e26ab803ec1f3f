"""The studies that the audit adds to the library's catalogue. Every command imports this file."""

from ..studies.base.catalogue import StudyEntry
from .evidence.rows import ROW_NAME

STUDIES = (
    StudyEntry(
        name="audit",
        package="audits.evidence",
        stage="Sufficient subsets",
        own_setting="second_masking",
        only_method=ROW_NAME,
        settled_by="audits.evidence.ranking",
        judges_model=True,
    ),
    StudyEntry(name="findings", package="audits.findings", judges_model=True),
    StudyEntry(
        name="fill_trial",
        package="audits.fill_trial",
        is_intermediate=True,
        settled_by="audits.evidence.ranking",
    ),
    StudyEntry(name="repair", package="audits.repair", is_intermediate=True),
    StudyEntry(name="similarity", package="audits.similarity", is_intermediate=True),
)
