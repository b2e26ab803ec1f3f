"""Read the few elements of a DICOM header that become columns. No other element is ever stored."""

import hashlib
import os
import re
from contextlib import suppress
from functools import cache, lru_cache
from pathlib import Path

from ...core.system.cache_directory import get_cache_directory
from ...core.system.files import write_atomically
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
"""The environment variable that replaces the user's own salt, so that hosts can share one."""
_PROCESS_SALT = os.urandom(16).hex()


def read_salt() -> str:
    """Return the secret without which nobody can try which ID a pseudonym stands for."""
    return os.environ.get(SALT_VARIABLE) or _load_or_create_salt(get_cache_directory("salt"))


@cache
def _load_or_create_salt(directory: Path) -> str:
    """Keep a random salt in a private folder. If that fails, the salt lasts for this process."""
    with suppress(OSError):
        directory.mkdir(0o700, parents=True, exist_ok=True)
        if not (directory / "salt").exists():
            write_atomically(str(directory / "salt"), os.urandom(16).hex().encode(), exclusive=True)
    with suppress(OSError, ValueError):
        return (directory / "salt").read_text("ascii") or _PROCESS_SALT
    return _PROCESS_SALT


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
        columns["patient_id"] = _derive_pseudonym(patient, read_salt())
    return {column: text for column, text in columns.items() if text}


@lru_cache(maxsize=1 << 16)
def _derive_pseudonym(patient: bytes, secret: str) -> str:
    """Hash an ID slowly, so that trying all IDs is expensive even with a weak salt."""
    salt = b"pixel-quorum" + os.fsencode(secret)
    digest = hashlib.pbkdf2_hmac("sha256", patient, salt, _HASH_ITERATIONS, 8)
    return f"patient-{digest.hex()}"
