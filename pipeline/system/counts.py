"""Put counts into messages."""


def format_count(count: int, plural: str) -> str:
    """Return a count with its noun, as in "1 class" or "2 classes".

    Args:
        count: The number of things.
        plural: The regular plural of the noun.

    Returns:
        The text.
    """
    singular = plural.removesuffix("es" if plural.endswith("sses") else "s")
    return f"{count} {singular if count == 1 else plural}"
