"""Measure and break text as pdfLaTeX sets it in Computer Modern at 8 points.

Every width is rounded up, so that a line that fits here also fits on the page. The fonts of most
conferences are narrower.
"""

import re
import unicodedata
from collections.abc import Iterator

from .latex import FORMULAS, may_lack_font, spell_substitute

CHARACTERS_BY_WIDTH = {
    2.5: "!',.:;[]`il|",
    3.0: "fj-",
    3.6: " I_()rst",
    4.0: "cez",
    4.3: "$?0123456789*/agoqv†‡↑↓",
    4.8: '"J\\^kxy{}~Sbdhnpu',
    6.0: "ZLFEP",
    6.8: "BCTwADHNRUVXY&+<=>@GKOQ±",
    8.0: "#%mM",
    8.8: "W",
}
WIDTHS = {x: width for width, characters in CHARACTERS_BY_WIDTH.items() for x in characters}
WIDEST_SYMBOL = 11.5
BOLD_FACTOR = 1.2
_WORD_PART = re.compile(r"[^/_,=-]*[/_,=-]+|[^/_,=-]+")


def measure_text(text: str) -> float:
    """Return the width in points of a text's longest line, before the text is escaped."""
    return max(sum(map(_measure_character, line)) for line in text.split("\n"))


def measure_longest_word(text: str) -> float:
    """Return the width in points that a text needs if it is broken only at spaces."""
    return max(map(measure_text, re.split("[ \n]", text)))


def break_line(line: str, width: float) -> list[str]:
    """Break a line into parts that fit a width, inside a word only if that word does not fit.

    The parts keep their spaces, so that joining them gives the line again.
    """
    parts = [""]
    for piece in _iter_unbreakable_pieces(line, width):
        if parts[-1].strip() and measure_text((parts[-1] + piece).rstrip(" ")) > width:
            parts.append("")
        parts[-1] += piece
    return parts


def _iter_unbreakable_pieces(line: str, width: float) -> Iterator[str]:
    """Yield each word with the spaces after it. A long word falls apart, first at separators."""
    for word in re.findall("[^ ]+ *", line):
        is_short = measure_text(word.rstrip(" ")) <= width
        for part in [word] if is_short else _WORD_PART.findall(word):
            yield from [part] if measure_text(part.rstrip(" ")) <= width else part


def _measure_character(character: str) -> float:
    if character in WIDTHS:
        return WIDTHS[character]
    if character in FORMULAS or not may_lack_font(character):
        plain = unicodedata.normalize("NFD", character)[0]
        return WIDTHS.get(plain, WIDEST_SYMBOL)
    return max(WIDEST_SYMBOL, measure_text(spell_substitute(character)))
