"""The rows of the trial. They have the columns of an audit's rows, but no removal sets."""

from dataclasses import replace

from ..evidence import rows as audit_rows

FILL_TRIAL = replace(audit_rows.AUDIT, study="fill_trial", folder="fill_trial_rows")
