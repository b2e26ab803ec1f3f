"""The studies and the commands that the audit adds to the library's catalogue.

The main job imports this module too, so it must import no other module of the audit.
"""

from ..core.file_patterns import RECORD_FILES, REPORT_FILES, TABLE_SUFFIXES
from ..studies.base.catalogue import Guest, GuestCommand, StudyEntry

_STUDIES = (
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
_SEARCH_FILES = (
    "shards-evidence.json",
    "findings/{setup,trials,subjects,siblings,duplicates}.json",
    "report/verdict.json",
)
_VERDICT_FILES = (
    *REPORT_FILES,
    "report/verdict.json",
    "{audit,findings,failure_groups}.{csv,parquet}",
    "concepts.parquet",
    f"tables/{{audit,evidence_maps,findings,context,concepts,outside}}.{TABLE_SUFFIXES}",
    f"tables/{{accuracy,metrics,mistakes,label_errors}}.{TABLE_SUFFIXES}",
    f"tables/{{duplicates,leaks,suspected_leaks}}.{TABLE_SUFFIXES}",
)
_AUDIT_FILES = (
    *RECORD_FILES,
    *_SEARCH_FILES,
    *_VERDICT_FILES,
    "{shards-audit,fill_trial}.json",
    "split_by_unit.csv",
    "clean_images.txt",
)

GUEST = Guest(
    studies=_STUDIES,
    commands={
        "audit": GuestCommand(
            files_in_out=_AUDIT_FILES, first_study="findings", names_all_inputs=True
        ),
        "findings": GuestCommand(
            files_in_out=_SEARCH_FILES,
            exported_files=("findings.{csv,parquet}", "{samples,labels,data}.json"),
        ),
    },
    reports_by_row_folder={"evidence": _VERDICT_FILES},
)
