"""Put counts, lists and names into messages."""

import re
from collections.abc import Sequence


def format_count(count: int, plural: str) -> str:
    """Return a count with its noun, as in "1 class" or "2 classes".

    The noun must have a regular plural.
    """
    singular = plural.removesuffix("es" if plural.endswith("sses") else "s")
    return f"{count} {singular if count == 1 else plural}"


def join_words(words: Sequence[str], conjunction: str = "and") -> str:
    """Return "a, b and c", with each word once."""
    words = list(dict.fromkeys(words))
    return f" {conjunction} ".join(filter(None, [", ".join(words[:-1]), *words[-1:]]))


def format_subject(count: int, plural: str, verb: str) -> str:
    """Return a count with its noun and a verb that agrees with it, as in "1 row is".

    The noun must have a regular plural, and `verb` is "are" or "have".
    """
    singular_verb = {"are": "is", "have": "has"}[verb]
    return f"{format_count(count, plural)} {singular_verb if count == 1 else verb}"


def quote_class_name(name: str) -> str:
    """Quote a name such as "goldfish (1)" without its index, which would read as a count."""
    return "“" + re.sub(r" \(\d+\)$", "", name) + "”"
