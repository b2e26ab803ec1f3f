"""Decide whether a value is a credential, from its name, its form and the environment.

A name such as `password` decides alone. Under a name such as `token` or `key`, which ordinary
arguments have too, the value must also look random.
"""

import os
import re
from itertools import chain

MIN_SECRET_LENGTH = 8
"""Shorter values of environment variables are not searched for."""
MAX_ORDINARY_LENGTH = 20

_PASSWORD_WORD = (
    r"secret|password|passwd|passphrase|credentials?|connection[_-]?string|[._]pwd|(?-i:_PASS)"
    r"|(?:api|access|private|account|secret)[_-]?key(?:[_-]?id)?"
    r"|(?:hf|hub|api|auth|access|secret|session|refresh|bearer|security)[_-]?token|(?-i:_TOKEN)"
)
_TOKEN_WORD = r"token|signature|authorization|cookie"
_KEY_WORD = r"(?<![a-z])(?:key|pat|pass|auth|salt)(?![a-z])"
SECRET_WORD = rf"(?:{_PASSWORD_WORD}|{_TOKEN_WORD}|{_KEY_WORD})"
"""The end of every name for which `is_credential` can be true."""
_PASSWORD_NAME = re.compile(rf"(?:{_PASSWORD_WORD})$", re.IGNORECASE)
_TOKEN_NAME = re.compile(rf"(?:{_TOKEN_WORD})$", re.IGNORECASE)
_KEY_NAME = re.compile(rf"{_KEY_WORD}$", re.IGNORECASE)

ISSUED_TOKEN = re.compile(
    r"(?<![\w-])(?:hf_[A-Za-z\d]{30,}|gh[pousr]_[A-Za-z\d]{30,}|github_pat_\w{30,}|glpat-[\w-]{20,}"
    r"|sk-(?=[\w-]*[A-Za-z\d]{16})[\w-]{20,}|xox[abprs]-[\w-]{20,}|wandb_v1_\w{30,}"
    r"|A[KS]IA[A-Z\d]{16}|AIza[\w-]{35}|eyJ[\w-]{8,}\.eyJ[\w-]+\.[\w-]+)"
)
"""The tokens of common services, which their prefix identifies under any name."""
_WORD = r"(?:(?:[A-Z]{0,5}[a-z]{3,15}(?![a-z])){1,3}|[a-z]{1,2}|[A-Z]{1,12})\d{0,4}[a-z]?|n?\d{1,8}"
"""A word as in the name of a folder, a class or a layer, such as `ResNet50` or `n01440764`."""
_ORDINARY_NAME = re.compile(rf"(?:{_WORD})(?:[_. -](?:{_WORD}))*")
_SWITCH = re.compile(r"true|false|null|none|", re.IGNORECASE)


def is_credential(name: str, value: str) -> bool:
    """Check whether a setting, an entry or a variable with this name and value is a credential."""
    if _PASSWORD_NAME.search(name):
        may_be_secret = not _SWITCH.fullmatch(value)
    elif _TOKEN_NAME.search(name):
        may_be_secret = looks_random(value) or bool(re.fullmatch(r"(?=.*\d)[\w-]{20,}", value))
    else:
        may_be_secret = bool(_KEY_NAME.search(name)) and looks_random(value)
    return may_be_secret and not _names_file(value)


def looks_random(text: str) -> bool:
    """Check whether a text has a long run of letters and digits that is no word."""
    runs = re.findall(rf"[A-Za-z\d]{{{MIN_SECRET_LENGTH},}}", text)
    return not all(re.fullmatch(_WORD, run) for run in runs)


def looks_generated(value: str) -> bool:
    """Recognise a long random key without a name. A checksum or a class's name is not one."""
    if not re.fullmatch(r"(?=.*[a-z])(?=.*[A-Z])(?=.*\d)[\w+%-]{20,200}=*", value):
        return False
    words = re.findall(r"[A-Z]?[a-z]{3,}|\d{3,}|[_-]", value)
    return 2 * len("".join(words)) < len(value)


def is_ordinary_name(value: str) -> bool:
    """Check whether a password could just as well be the name of a folder, a class or a column."""
    return len(value) <= MAX_ORDINARY_LENGTH and _ORDINARY_NAME.fullmatch(value) is not None


def is_secret_variable_name(name: str) -> bool:
    """Check whether an environment variable holds a secret, whatever its value is."""
    return bool(_PASSWORD_NAME.search(name) or _TOKEN_NAME.search(name))


def find_variable(value: str) -> str | None:
    """Return the name of the environment variable from which a credential has come, if any."""
    names = sorted(name for name, own in os.environ.items() if own == value)
    others = names if looks_random(value) else []  # A simple password may equal $USER by chance.
    return next(chain(filter(is_secret_variable_name, names), others), None)


def _names_file(value: str) -> bool:
    return re.search(r"[/.]", value) is not None and os.path.exists(os.path.expanduser(value))
