"""The studies that the audit adds to the library's catalogue.

The main job imports this module too, so it must import no other module of the audit.
"""

from ..studies.base.catalogue import StudyEntry

STUDIES = (
    StudyEntry(
        name="audit",
        package="audits.evidence",
        stage="Sufficient subsets",
        own_setting="second_masking",
        only_method="evidence",  # This is `ROW_NAME` of `evidence.rows`.
        settings_module="audits.evidence.ranking",
        judges_model=True,
    ),
    StudyEntry(name="findings", package="audits.findings", judges_model=True),
    StudyEntry(
        name="fill_trial",
        package="audits.fill_trial",
        is_intermediate=True,
        settings_module="audits.evidence.ranking",
    ),
    StudyEntry(name="repair", package="audits.repair", is_intermediate=True),
    StudyEntry(name="similarity", package="audits.similarity", is_intermediate=True),
)
