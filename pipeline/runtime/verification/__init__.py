"""Check that a run directory contains exactly the rows that its commands have requested.

No model is loaded, because the recorded requests hold the fingerprints and the images.

- `survey` reads each result file completely and counts its rows.
- `expectations` reads the requests.
- `row_check` compares the existing rows with the expected rows.
- `default_directory` checks before a run that the stored rows belong to the same images.
"""

from .expectations import read_last_accepted_settings
from .row_check import RowCheck, verify_run

__all__ = ["RowCheck", "read_last_accepted_settings", "verify_run"]
