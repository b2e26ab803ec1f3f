"""Write any text so that pdfLaTeX compiles it without further packages.

Greek letters and common symbols become formulas. pdfLaTeX has no font of its own for other scripts,
such as Chinese. Their characters stay as they are, so that a document that can set them does. For
any other document, the table defines a substitute for each of them.
"""

import re
import unicodedata
from collections.abc import Sequence

GREEK_COMMANDS = (
    "alpha beta gamma delta varepsilon zeta eta theta iota kappa lambda mu nu xi pi rho varsigma "
    "sigma tau upsilon varphi chi psi omega epsilon vartheta phi varpi varrho "
    "Gamma Delta Theta Lambda Xi Pi Sigma Upsilon Phi Psi Omega"
)
SYMBOL_COMMANDS = (
    "pm times cdot leq geq neq approx sim infty partial nabla Delta sum surd ell odot otimes in "
    "leftarrow uparrow rightarrow downarrow leftrightarrow"
)
FORMULAS = {
    **dict(zip("αβγδεζηθικλμνξπρςστυφχψωϵϑϕϖϱΓΔΘΛΞΠΣΥΦΨΩ", GREEK_COMMANDS.split(), strict=True)),
    **dict(zip("±×⋅≤≥≠≈∼∞∂∇∆∑√ℓ⊙⊗∈←↑→↓↔", SYMBOL_COMMANDS.split(), strict=True)),  # noqa: RUF001
}
T1_COMMANDS = (
    "DH dh TH th DJ dj NG ng guillemotleft guillemotright guilsinglleft guilsinglright "
    "quotedblbase quotesinglbase"
)
"""LaTeX knows these characters and the ogonek, but stops at them in its default font encoding."""
ESCAPES = {
    "\\": r"\textbackslash{}",
    "~": r"\textasciitilde{}",
    "^": r"\textasciicircum{}",
    "<": r"\textless{}",
    ">": r"\textgreater{}",
    "|": r"\textbar{}",
    "†": r"$\dagger$",
    "‡": r"$\ddagger$",
    "\N{MINUS SIGN}": "$-$",
    "\N{OGONEK}": r"\UseTextAccent{T1}{\k}{}",
    "\N{EN DASH}": "--",
    "\N{EM DASH}": "---",
    "\n": "\n",
    **{character: f"\\{character}" for character in "&%$#_{}"},
    **{character: f"$\\{command}$" for character, command in FORMULAS.items()},
    **dict(zip("ΑΒΕΖΗΙΚΜΝΟΡΤΧο", "ABEZHIKMNOPTXo", strict=True)),  # noqa: RUF001
    **{
        character: rf"\UseTextSymbol{{T1}}{{\{command}}}"
        for character, command in zip("ÐðÞþĐđŊŋ«»‹›„‚", T1_COMMANDS.split(), strict=True)  # noqa: RUF001
    },
}
SCRIPT_COMMANDS = {"<sub>": r"\textsubscript", "<super>": r"\textsuperscript"}
SCRIPT_SIZE = r"\fontsize{7}{7}\selectfont "
"""Many publishers refuse smaller type."""
SUBSTITUTES_COMMENT = "% These substitutes appear only if pdfLaTeX has no font for a character."


def escape_latex(text: str) -> str:
    """Replace the characters that LaTeX would misread, and those that have a command."""
    return "".join(map(_escape_character, unicodedata.normalize("NFC", text)))


def define_substitutes(escaped: str) -> list[str]:
    """Return the lines that must precede some text, in its group. XeLaTeX ignores them."""
    lines = [
        rf"\expandafter\providecommand\csname u8:\detokenize{{{character}}}\endcsname"
        f"{{{_substitute(character)}}}"
        for character in sorted(set(filter(may_lack_font, escaped)))
    ]
    return [SUBSTITUTES_COMMENT, *lines] if lines else []


def format_caption(words: Sequence[Sequence[str]]) -> str:
    """Return a `caption` command, given each word as the parts between which a line may end.

    Its entry in a list of tables needs no defined substitutes.
    """
    escaped = " ".join(r"\allowbreak{}".join(map(escape_latex, word)) for word in words)
    escaped = re.sub(r'(?<![^ (])"([^"]*)"', r"``\1''", escaped)
    entry = "".join(_substitute(x) if may_lack_font(x) else x for x in escaped)
    return r"\caption" + f"[{{{entry}}}]" * (entry != escaped) + f"{{{escaped}}}"


def _escape_character(character: str) -> str:
    if character in ESCAPES:
        return ESCAPES[character]
    if unicodedata.category(character) in ("Cc", "Cs"):  # Control codes, and undecodable bytes.
        return " "
    base, *marks = unicodedata.normalize("NFKD", character)
    if command := SCRIPT_COMMANDS.get(unicodedata.decomposition(character).partition(" ")[0]):
        return f"{command}{{{SCRIPT_SIZE}{escape_latex(''.join([base, *marks]))}}}"
    if marks == ["\N{COMBINING OGONEK}"]:
        return rf"\UseTextAccent{{T1}}{{\k}}{{{base}}}"
    is_greek = unicodedata.name(base, "").startswith("GREEK")
    return ESCAPES.get(base, character) if is_greek else character


def may_lack_font(character: str) -> bool:
    """Check whether pdfLaTeX may need a substitute for a character that it gets unescaped."""
    return character > "\N{LATIN SMALL LETTER Y WITH DIAERESIS}"


def spell_substitute(character: str) -> str:
    """Return a character without its accents if that is ASCII, and otherwise its code point."""
    plain = "".join(
        x for x in unicodedata.normalize("NFKD", character) if not unicodedata.combining(x)
    )
    return plain if plain.isascii() else f"[U+{ord(character):04X}]"


def _substitute(character: str) -> str:
    text = escape_latex(spell_substitute(character))
    return f"{{{text}}}" if text.startswith("[") else text
