"""Give each method one display name and one colour for all outputs of a run directory.

`aggregate` stores them in `<out>/method_styles.parquet`, so that later figures agree with the
report, whichever methods they show. Files for programs keep the names of the settings.

No two methods of a directory share a name. If they would, each gets a qualifier in parentheses, as
in "Saliency (built-in)" and "Saliency (Captum)".
"""

import json
import logging
import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import count, cycle, product
from types import MappingProxyType
from typing import Any, Self

import pyarrow as pa

from ...core.components import suggest_names
from ...core.components.building import PROJECT_PACKAGE
from ...core.storage import RunDir, Storage
from ...core.storage.provenance import StoredSettings
from ...core.system.counts import join_words
from ..statistics.summary_files import load_table
from .content import GroupName
from .paper_names import PAPER_NAMES

logger = logging.getLogger(__name__)

STYLES_FILE_STEM = "method_styles"
COLOURS = (
    *("#0072b2", "#009e73", "#e69f00", "#cc79a7", "#b2182b", "#56b4e9", "#6a3d9a"),
    *("#4b4b4b", "#7f5539", "#e7298a"),
)
"""Colours of Okabe and Ito, which colour-blind readers can distinguish, and a few darker ones."""
DASHES = ("-", "--", ":", "-.")
MARKERS = ("o", "s", "^", "D", "v", "P", "X")
CONTROL_COLOUR = "#8a93a1"
CONTROL_NAMES = ("narrow_center", "pixel_noise", "almost_flat", "sobel_edges")
USUAL_COLOURS: Mapping[str, str] = dict(
    zip(("moxi", "smdl", "gradcam", "rollout"), COLOURS, strict=False)
)
"""The colour of the first method whose name begins with each word, so that runs look alike."""
ORIGINS = {
    "Captum": "Captum",
    "StoredHeatmaps": "stored",
    "FunctionMethod": "custom",
    "MethodObject": "custom",
}
"""The origin of the methods whose classes only wrap something that the user has brought."""
_ORIGINS_KEY = b"origins"
_LOOKALIKES = str.maketrans(
    "АВЕКМНОРСТХаеіорсухΑΒΕΖΗΙΚΜΝΟΡΤΥΧο‐‒–—−_‘’`“”",  # noqa: RUF001
    "ABEKMHOPCTXaeiopcyxABEZHIKMNOPTYXo------'''\"\"",
)
"""Cyrillic and Greek letters, dashes and quotes, with the ASCII characters that they resemble."""
_POOL_SUFFIX = re.compile(r" \(\d+ seeds\)$")


@dataclass(frozen=True, kw_only=True)
class MethodStyles:
    """The display names and the colours of methods, by their names in the settings.

    Attributes:
        chosen_names: The display names that the user has set.
        colours: The colour of every known method.
        origins: Where each method comes from, such as "built-in" or "Captum", if that is known.
    """

    chosen_names: Mapping[str, str] = field(default_factory=dict)
    colours: Mapping[str, str] = field(default_factory=dict)
    origins: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def load(
        cls,
        run: Storage,
        methods: Iterable[str],
        display_names: Mapping[str, Any] = MappingProxyType({}),
        commands: Iterable[StoredSettings] = (),
    ) -> Self:
        """Read a run's stored styles, give new methods a colour, and apply `display_names`.

        A display name of None restores the default. `commands` say where the methods come from.
        """
        stored, origins = _read_stored_styles(run)
        for command in commands:
            origins |= {name: _describe_origin(x) for name, x in command.methods.items() if x}
        colours = {row["method"]: row["colour"] for row in stored}
        new_methods = sorted(set(methods) - colours.keys())
        for method in sorted(new_methods, key=_rank_for_colour):
            colours[method] = _choose_colour(method, Counter(colours.values()))
        known = [_POOL_SUFFIX.sub("", method) for method in colours]
        for method in display_names.keys() - set(known):
            suggestion = suggest_names(method, known)
            logger.info("display_names.%s: The run has no such method. %s", method, suggestion)
        names = {_POOL_SUFFIX.sub("", row["method"]): row["chosen_name"] for row in stored}
        names |= display_names
        chosen_names = {method: str(name) for method, name in names.items() if name is not None}
        styles = cls(chosen_names=chosen_names, colours=colours, origins=origins)
        styles._warn_of_shared_names(display_names)
        return styles

    @classmethod
    def load_for_runs(cls, runs: Sequence[RunDir]) -> Self:
        """Name all stored methods of some runs together. The first run's choices take priority."""
        commands = [command for run in reversed(runs) for command in run.read_stored_settings()]
        stored = [cls.load(run, ()) for run in reversed(runs)]
        methods = [name for command in commands for name in command.fingerprints]
        chosen_names = {x: name for styles in stored for x, name in styles.chosen_names.items()}
        return replace(cls.load(runs[0], methods, commands=commands), chosen_names=chosen_names)

    @cached_property
    def names(self) -> dict[str, str]:
        """The display name of every known method. A reader can tell any two of them apart.

        Methods that would share a name get the first of these that differs: their origins, their
        names in the settings, or numbers. A method keeps its name if the user chose it only there.
        """
        wanted = {method: self._find_wanted_name(method) for method in self.colours}
        names = dict(wanted)
        for qualifiers in (self.origins, {x: _POOL_SUFFIX.sub("", x) for x in wanted}):
            for twins in _find_twins(names):
                uses = Counter(_reduce_to_reading(qualifiers.get(method, "")) for method in twins)
                for method in self._select_renamable(twins):
                    qualifier = qualifiers.get(method)
                    if qualifier and uses[_reduce_to_reading(qualifier)] == 1:
                        names[method] = f"{wanted[method]} ({qualifier})"
        for twins in _find_twins(names):
            for method in self._select_renamable(twins):
                taken = set(map(_reduce_to_reading, names.values()))
                numbered = (f"{wanted[method]} ({number})" for number in count(1))
                names[method] = next(x for x in numbered if _reduce_to_reading(x) not in taken)
        return names

    def _find_wanted_name(self, method: str) -> str:
        """Return the name that a method or a pool of seeds would have if it were alone."""
        stem = _POOL_SUFFIX.sub("", method)
        if chosen := self._get_chosen_name(method):
            return chosen + method.removeprefix(stem)
        if stem == method:
            return PAPER_NAMES.get(method, method)
        members = " and ".join(map(self._name_pool_member, stem.split(" and ")))
        return members + method.removeprefix(stem)

    def _name_pool_member(self, stem: str) -> str:
        """Name a method in a pool's name, which lacks the number at the end of `hsic_grid8`."""
        pattern = re.compile(rf"{re.escape(stem)}_?\d+")
        numbered = list(filter(pattern.fullmatch, self.colours))
        is_shortened = len(numbered) == 1 and stem not in {*self.colours, *PAPER_NAMES}
        return self._find_wanted_name(numbered[0] if is_shortened else stem)

    def _get_chosen_name(self, method: str) -> str:
        return self.chosen_names.get(_POOL_SUFFIX.sub("", method), "").strip()

    def _select_renamable(self, twins: Sequence[str]) -> Sequence[str]:
        """Leave out the method whose name the user has chosen, unless there are several."""
        unnamed = [method for method in twins if not self._get_chosen_name(method)]
        return unnamed if len(unnamed) == len(twins) - 1 else twins

    def _warn_of_shared_names(self, display_names: Mapping[str, Any]) -> None:
        """Warn of each entry of `display_names` that repeats the name of another method."""
        for twins in _find_twins({x: self._find_wanted_name(x) for x in self.colours}):
            if entry := next((x for x in twins if display_names.get(x) is not None), None):
                logger.info(
                    "display_names.%s: The methods %s would share a name, so they are shown as %s.",
                    entry,
                    join_words(twins),
                    join_words([f'"{self.names[method]}"' for method in twins]),
                )

    def to_table(self) -> pa.Table:
        """Return the content of the stored file, with one row for each method."""
        stems = [_POOL_SUFFIX.sub("", method) for method in self.colours]
        columns = {
            "method": list(self.colours),
            "chosen_name": [self.chosen_names.get(stem) for stem in stems],
            "colour": list(self.colours.values()),
        }
        metadata = {_ORIGINS_KEY: json.dumps(dict(self.origins), sort_keys=True)}
        return pa.table(columns, pa.schema(dict.fromkeys(columns, pa.string()), metadata))

    def format_title(self, title: str) -> str:
        """Replace the method in a title such as `gradcam, blur` by its display name."""
        method = title.partition(", ")[0]
        name = self.names.get(method) or self._find_wanted_name(method)
        return name + title.removeprefix(method)

    def assign_line_styles(self, names: Sequence[GroupName]) -> list[dict[str, Any]]:
        """Return the style of each group's line. Variants differ by dashes, and then by markers."""
        methods = list(dict.fromkeys(name.method for name in names))
        colours = dict(zip(methods, cycle(COLOURS))) | dict(self.colours)
        variants = dict.fromkeys(name.variant for name in names)
        patterns = dict(zip(variants, cycle(product(("", *MARKERS), DASHES))))
        return [
            {"color": colours[name.method], "linestyle": dashes, "marker": marker, "markevery": 0.1}
            for name in names
            for marker, dashes in [patterns[name.variant]]
        ]


def _describe_origin(settings: Mapping[str, Any]) -> str:
    """Say in one word where a method with these settings comes from."""
    path = str(settings.get("_target_")).split(".")
    return ORIGINS.get(path[-1], "built-in") if path[0] == PROJECT_PACKAGE else "custom"


def _reduce_to_reading(name: str) -> str:
    """Normalise a name, so that look-alikes such as "Grad-CAM" and "gradCam" become equal.

    A separator counts only between digits and at the end of a word, as in "v1_0" and "Ours-".
    """
    letters = unicodedata.normalize("NFKC", name).translate(_LOOKALIKES).casefold()
    visible = "".join(letter for letter in letters if unicodedata.category(letter) != "Cf")
    text = re.sub("-+", "-", " ".join(visible.split()))
    text = re.sub(r"(?<=[^\W\d])[- ](?=\w)|(?<=\w)[- ](?=[^\W\d])", "", text)
    return re.sub(r"(?<=\d) (?=\d)", "-", text).replace(" ", "")


def _find_twins(names: Mapping[str, str]) -> list[list[str]]:
    """Return the groups of methods whose display names a reader could confuse."""
    methods_by_reading: dict[str, list[str]] = {}
    for method, name in names.items():
        methods_by_reading.setdefault(_reduce_to_reading(name), []).append(method)
    return [methods for methods in methods_by_reading.values() if len(methods) > 1]


def _get_usual_colour(method: str) -> str | None:
    """Return the colour that is reserved for a method's family, if there is one."""
    return USUAL_COLOURS.get(method.partition("_")[0])


def _rank_for_colour(method: str) -> tuple[bool, bool]:
    """Let the methods take the most distinct colours before the controls do."""
    return not _get_usual_colour(method), method in CONTROL_NAMES


def _choose_colour(method: str, uses: Counter[str]) -> str:
    """Return grey for a random order, and else the usual or the least used colour."""
    if re.match(r"random(_\d+$| \()", method):
        return CONTROL_COLOUR
    usual_colour = _get_usual_colour(method)
    if usual_colour and not uses[usual_colour]:
        return usual_colour
    return min(COLOURS, key=lambda colour: (uses[colour], colour in USUAL_COLOURS.values()))


def _read_stored_styles(run: Storage) -> tuple[list[dict[str, Any]], dict[str, str]]:
    """Return the rows and the origins of the stored file. A missing or damaged file has none."""
    try:
        table = load_table(run, STYLES_FILE_STEM)
        return table.to_pylist(), json.loads((table.schema.metadata or {}).get(_ORIGINS_KEY, "{}"))
    except FileNotFoundError, json.JSONDecodeError, pa.ArrowException:
        return [], {}
