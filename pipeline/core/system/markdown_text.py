"""Write Markdown in which the names of classes, files and models stay text."""

import re

# A bracket is markup only before a link's target, and an underscore only at the edge of a word.
_MARKUP = re.compile(r"[\\`*|~$]|\](?=[(:\[])|(?<![^\W_])_|_(?![^\W_])")
_ENTITY_START = re.compile(r"&(?=#?\w+;)")


def escape_markdown(text: str) -> str:
    """Return one line that is rendered as the text itself, also in a cell of a table."""
    line = _MARKUP.sub(r"\\\g<0>", " ".join(text.splitlines()))
    return _ENTITY_START.sub("&amp;", line).replace("<", "&lt;")
