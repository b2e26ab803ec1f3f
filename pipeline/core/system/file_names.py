"""Derive file names from keys, shards and methods.

The names stay readable, are valid on every common file system, and never collide.
"""

import re
from hashlib import blake2b
from urllib.parse import quote

MAX_NAME_BYTES = 150
"""File systems allow 255 bytes, which leaves room for a hash and an extension."""
_UNUSUAL_CHARACTERS = re.compile(r"^\.|[^\w.=-]")
_FORBIDDEN_CHARACTERS = re.compile(r"""^[ .]|[ .]$|[%<>:"\\|?*\x00-\x1f\x7f\ud800-\udfff]""")


def escape_name(text: str) -> str:
    """Turn any text into a single file or directory name.

    Everything except letters, digits and `_.=-` is percent-encoded. A long text is truncated and
    ends in its hash.
    """
    return _shorten(_UNUSUAL_CHARACTERS.sub(_percent_encode, text), text)


def key_to_path(key: str) -> str:
    """Turn an image's key into a relative path that resembles the path of the image's file.

    Slashes become directories, and only characters that some system forbids are encoded.
    """
    return "/".join(
        _shorten(_FORBIDDEN_CHARACTERS.sub(_percent_encode, part), part) for part in key.split("/")
    )


def shard_to_name(shard: str) -> str:
    """Turn the name of a shard into a directory name without `.tar`.

    A name without that extension gets a trailing "%", so that "x" and "x.tar" stay distinct.
    """
    if shard.endswith(".tar"):
        return escape_name(shard.removesuffix(".tar"))
    return f"{escape_name(shard)}%"


def _shorten(name: str, original: str) -> str:
    """Truncate a long name and append the hash of its original text. An empty name becomes "%"."""
    encoded = name.encode()
    if len(encoded) <= MAX_NAME_BYTES:
        return name or "%"
    digest = blake2b(original.encode("utf-8", "surrogatepass"), digest_size=8).hexdigest()
    # No percent-encoded character starts with "%-", so the result cannot equal a short name.
    return f"{encoded[:MAX_NAME_BYTES].decode(errors='ignore')}%-{digest}"


def _percent_encode(match: re.Match[str]) -> str:
    """Percent-encode a matched character, including "." and "~", which `quote` leaves alone."""
    character = match[0]
    encoded = quote(character, safe="", errors="surrogatepass")
    return encoded if encoded != character else f"%{ord(character):02X}"
