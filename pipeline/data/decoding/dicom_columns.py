"""Read the few elements of a DICOM header that become columns. No other element is ever stored."""

import hashlib
import os
import re
from functools import lru_cache

from ..file_types import is_dicom
from .dicom import DicomError, read_dicom_header

ELEMENTS_BY_COLUMN = {"manufacturer": "Manufacturer", "view": "ViewPosition"}
_PLACEHOLDER_ID = re.compile(
    rb"[-_*?x0 ]*|anon(ymous|ymi[sz]ed)?|de-?identified|removed|redacted|unknown|none|n/?a",
    re.IGNORECASE,
)
"""Matches what anonymisers write for every patient."""
_HASH_ITERATIONS = 20_000
SALT_VARIABLE = "PIXEL_QUORUM_SALT"
"""The environment variable with a secret, without which nobody can try which ID a pseudonym is."""


def read_dicom_columns(encoded: bytes) -> dict[str, str]:
    """Return `manufacturer`, `view` and a pseudonym as `patient_id`, as far as a file has them."""
    if not is_dicom(encoded):
        return {}
    try:
        dataset = read_dicom_header(encoded)
    except DicomError:  # Decoding the image reports the cause.
        return {}
    if "Rows" not in dataset:  # The header ends early, perhaps within one of the values.
        return {}
    columns = {column: str(dataset.get(name) or "") for column, name in ELEMENTS_BY_COLUMN.items()}
    # The raw bytes are used, because pydicom would quote a malformed ID in a warning.
    patient = (getattr(dataset.get_item("PatientID"), "value", None) or b"").strip(b" \0")
    if not _PLACEHOLDER_ID.fullmatch(patient):
        columns["patient_id"] = _derive_pseudonym(patient, os.environ.get(SALT_VARIABLE, ""))
    return {column: text for column, text in columns.items() if text}


@lru_cache(maxsize=1 << 16)
def _derive_pseudonym(patient: bytes, secret: str) -> str:
    """Hash an ID alike on every machine. The hash is slow, so that trying all IDs is expensive."""
    salt = b"pixel-quorum" + os.fsencode(secret)
    digest = hashlib.pbkdf2_hmac("sha256", patient, salt, _HASH_ITERATIONS, 8)
    return f"patient-{digest.hex()}"
