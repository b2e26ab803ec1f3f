"""Where a command that a Python call has started finds the caller's own inputs and outputs.

The location is not a setting, because stored settings are used again with other weights and images.
"""

import os

REFERENCE_VARIABLE = "PIXEL_QUORUM_REFERENCE"


def get_reference_location() -> str | None:
    """Return the path or URL of the reference, or None if this command has none."""
    return os.environ.get(REFERENCE_VARIABLE) or None
