"""Check that a run directory contains exactly the rows that its settings request.

Each result file stores the settings that produced it, so every evaluation with at least one row is
known. `<out>/config.yaml` adds the settings of the latest command. No model is loaded, because the
fingerprints are taken from the result files.

- `survey` reads each result file completely and counts its rows.
- `expectations` derives the rows that should exist.
- `row_check` compares the existing rows with the expected rows.
- `default_directory` checks before a run that the stored rows belong to the same images.
"""

from .expectations import read_last_accepted_settings
from .row_check import RowCheck, Tally, verify_run

__all__ = ["RowCheck", "Tally", "read_last_accepted_settings", "verify_run"]
