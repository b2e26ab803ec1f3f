"""What a report says first: which method is the best, by how much, on how many images, and whether
further images would say so (made of rows of comparisons.parquet, as tables are); and how few
players are enough for the model's decision, and what each method takes to find them.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pipeline.evaluation.analysis.comparison_groups import (
    GROUP_LABELS,
    ComparisonGroup,
    ScoredRows,
    build_comparison_groups,
)
from pipeline.evaluation.analysis.comparisons import TOO_FEW_IMAGES, Comparisons
from pipeline.evaluation.analysis.curve_sums import to_float_array
from pipeline.metrics.direction import is_most_important_first
from pipeline.report.tables import choose_number_format, format_interval, format_number
from pipeline.statistics.attributes import read_metric_directions
from pipeline.statistics.certainty import get_min_sample_size
from pipeline.statistics.stored_rows import StoredRows
from pipeline.studies.titles import LABEL_HEADINGS, shorten_title

Row = Mapping[str, Any]
NAMED = 3
"""Methods that a sentence names; of more it says how many."""


@dataclass(frozen=True, kw_only=True)
class Rival:
    """Another method: how far the best is ahead of it, on average, and on how many of n images;
    `low` and `high` are NaN of too few; `tied`: it may be as good, and about so many `more` images
    would probably tell (None: nobody knows)."""

    title: str
    difference: float
    low: float
    high: float
    n_worse: int
    n: int
    tied: bool
    more_images: int | None

    @property
    def difference_text(self) -> str:
        """The difference with its interval."""
        bounds = {"by": self.difference, "by_low": self.low, "by_high": self.high}
        return format_interval(bounds, "by")


@dataclass(frozen=True, kw_only=True)
class BestMethod:
    """The best of a group for one objective; `measure`: what it is the best by, `rivals`, nearest
    first; `sure`: the probability that it is the best, which agrees with `tied`; `few`: what is too
    little to say anything of further images, empty where it is enough; `marks`: "best" or "tie" by
    fingerprint."""

    group_label: str
    objective: str
    measure: str
    more_is_better: bool
    title: str
    mean: float
    n: int
    probability_best: float
    too_few_note: str
    rivals: Sequence[Rival]
    marks: Mapping[str, str]

    @property
    def tied_rivals(self) -> Sequence[Rival]:
        """Those that cannot be told apart from it."""
        return [rival for rival in self.rivals if rival.tied]

    @property
    def equal_rivals_text(self) -> str:
        """Those whose mean on these images is the same."""
        return ", ".join(rival.title for rival in self.rivals if rival.difference == 0)

    @property
    def outcome(self) -> str:
        """What is said of the method that is ahead, in words that follow its name."""
        if self.equal_rivals_text:
            also = ", ".join(rival.title for rival in self.tied_rivals if rival.difference)
            more = self.too_few_note or (also and f"nor can it be told apart from {also}")
            return (
                f"is no better than {self.equal_rivals_text} on these images{more and f'; {more}'}"
            )
        if self.too_few_note:
            return f"is ahead on these images alone; {self.too_few_note}"
        behind = [rival.title for rival in self.rivals if not rival.tied]
        if not self.tied_rivals:
            few = len(behind) <= NAMED
            return f"is better than {_listed(behind) if few else f'all {len(behind)} others'}"
        better = f"is better than {_listed(behind)}" if behind else "is ahead on these images"
        ties = _listed([rival.title for rival in self.tied_rivals])
        return f"{better}, but cannot be told apart from {ties} yet"

    @property
    def more_images_text(self) -> str:
        """What would probably tell it from the next best, where that is open."""
        next = self.rivals[0]
        if not (next.tied and next.difference and next.more_images):
            return ""
        return f"About {round_to_two_digits(next.more_images):,} more images would settle it."

    @property
    def lead_text(self) -> str:
        """How far it is ahead of the next best, if it is."""
        next = self.rivals[0]
        return (
            ""
            if self.equal_rivals_text
            else f"ahead of {next.title}, the next best, by {next.difference_text}"
        )

    @property
    def mean_text(self) -> str:
        """What it reaches."""
        return format_number(self.mean, choose_number_format([self.mean], ".3f"))

    @property
    def context(self) -> str:
        """Where it is the best."""
        measure = "" if self.measure == "auc_probability" else self.measure
        return ", ".join(filter(None, (self.objective, measure, self.group_label)))

    @property
    def text(self) -> str:
        """All of it in a line."""
        sentence = "; ".join(filter(None, (self.outcome, self.lead_text)))
        said = f"{self.context}, {self.rivals[0].n} images: {self.title} {sentence}"
        return f"{said}. {self.more_images_text}" if self.more_images_text else said


def find_best_methods(compared: Comparisons, confidence: float = 0.95) -> list[BestMethod]:
    """Of each group of several methods, and each objective, insertion first."""
    groups: dict[tuple[Any, ...], list[Row]] = {}
    for row in compared.comparisons:
        if row["chosen"]:
            groups.setdefault(tuple(row[c] for c in GROUP_LABELS), []).append(row)
    varying = [
        i
        for i, c in enumerate(GROUP_LABELS)
        if c in LABEL_HEADINGS and len({group[i] for group in groups}) > 1
    ]
    stands = {
        (*(row[c] for c in GROUP_LABELS), row["fingerprint"]): row for row in compared.standings
    }
    best_methods = []
    for group, rows in groups.items():
        where = ", ".join(f"{LABEL_HEADINGS[GROUP_LABELS[i]]} {group[i]}" for i in varying)
        best = stands[*group, rows[0]["against_fingerprint"]]
        varied = [str(group[i]) for i in varying]
        named = [
            dict(row) | {"method": shorten_title(row["method"], varied)} for row in (best, *rows)
        ]
        best_methods.append(_verdict(where, named[0], named[1:], get_min_sample_size(confidence)))
    return sorted(best_methods, key=lambda verdict: verdict.objective != "insertion")


def _verdict(where: str, best: Row, rows: Sequence[Row], least: int) -> BestMethod:
    rivals = sorted(((_rival(row), row) for row in rows), key=lambda pair: pair[0].difference)
    ties = {row["fingerprint"]: "tie" for rival, row in rivals if rival.tied}
    return BestMethod(
        group_label=where,
        objective=best["objective"],
        measure=best["measure"] if best["quantity"] == "value" else best["quantity"],
        more_is_better=best["more_is_better"],
        title=best["method"],
        mean=best["mean"],
        n=best["n"],
        probability_best=best["probability_best"],
        too_few_note=_few(rows, least)
        if all(row["verdict"] == TOO_FEW_IMAGES for row in rows)
        else "",
        rivals=[rival for rival, _ in rivals],
        marks={best["fingerprint"]: "best"} | ties,
    )


def _few(rows: Sequence[Row], least: int) -> str:
    n, clusters = (max(row[name] for row in rows) for name in ("n", "clusters"))
    units = f"{n} are" if clusters == n else f"{clusters} clusters of unequal or few images are"
    return f"{units} too few to speak of further ones, {least} is the least"


def _rival(row: Row) -> Rival:
    ends = (row["difference_low"], row["difference_high"])
    low, high = (-ends[1], -ends[0]) if row["more_is_better"] else ends
    difference = -row["difference"] if row["more_is_better"] else row["difference"]
    return Rival(
        title=row["method"],
        difference=difference,
        low=low,
        high=high,
        n_worse=row["worse"],
        n=row["n"],
        tied=row["verdict"] != "worse",
        more_images=row["more_images"],
    )


def _listed(names: Sequence[str]) -> str:
    """In a sentence."""
    return " and ".join(filter(None, (", ".join(names[:-1]), *names[-1:])))


def round_to_two_digits(count: int) -> int:
    """To two digits."""
    return round(count, 2 - len(str(count))) if count >= 100 else count


@dataclass(frozen=True, kw_only=True)
class MethodCost:
    """A method, or the seeds of one: players that it needs and forwards that it takes, means over
    images; a `control` asks the model nothing; `name`: its title less what its place tells."""

    title: str
    name: str
    fingerprints: Sequence[str]
    players_needed: float
    forwards: float
    is_control: bool


@dataclass(frozen=True, kw_only=True)
class Sufficiency:
    """Of methods judged alike, those that need the fewest players first, by the `common` images
    that all of them saw; the `best` of them needs the fewest and knows the model, if one does.

    With `needed` of `of` players, in the order of the `best`, half of its n images or more are
    decided as they are with all; `where` tells this from what else is judged, `answer` is what the
    model gives.
    """

    group_label: str
    answer_noun: str
    players_noun: str
    players_needed: int
    n_players: int
    n: int
    n_common: int
    methods: Sequence[MethodCost]
    best: MethodCost

    @property
    def text(self) -> str:
        """In a line."""
        said = f"{self.players_needed} of {self.n_players} {self.players_noun} {'is' if self.players_needed == 1 else 'are'}"
        return f"{said if self.players_needed else 'An empty picture is'} enough for the model's {self.answer_noun}"


def measure_sufficiency(judged: ScoredRows, forwards: Mapping[str, float]) -> list[Sufficiency]:
    """Wherever players appear in a method's order until the prediction is there; `forwards`: of an
    image, by fingerprint."""
    needed_N, players_N = _needed(judged.scan)
    declared, groups = read_metric_directions(judged.provenance, judged.plugins), []
    for group in build_comparison_groups(replace(judged, value_N=needed_N)):
        said, measure = declared.get(group.members[0].fingerprints[0]), str(group.labels["measure"])
        # judges that take a step a player, most important first
        steps = not str(group.labels["judge"] or "").startswith("pixel_steps")
        if group.complete_n.any() and steps and is_most_important_first(measure, "insertion", said):
            groups.append(group)
    varying = [
        c for c in GROUP_LABELS if c in LABEL_HEADINGS and len({g.labels[c] for g in groups}) > 1
    ]
    answers = any(made["config"].get("answer") for made in judged.provenance)
    found = []
    for group in groups:
        told = {c: str(group.labels[c]) for c in varying}
        finders = _finders(group, forwards, list(told.values()))
        # the one that needs the fewest and knows the model, if one does
        prices = [(one.is_control, one.players_needed, one.forwards) for one in finders]
        place = prices.index(min(prices))
        value_n = np.sort(group.value_nM[:, place])
        value_n = value_n[np.isfinite(value_n)]
        made_by = group.members[place].fingerprints
        mine = [i for i, key in enumerate(judged.keys) if key["fingerprint"] in made_by]
        grid = str(group.labels["players"]).startswith(("grid", "patch"))
        one = Sufficiency(
            group_label=", ".join(f"{LABEL_HEADINGS[c]} {value}" for c, value in told.items()),
            answer_noun="answer" if answers else "decision",
            players_noun="patches" if grid else "regions",
            players_needed=int(value_n[len(value_n) // 2]),
            n_players=int(np.nanmedian(players_N[np.isin(judged.group_N, mine)])),
            n=len(value_n),
            n_common=int(group.complete_n.sum()),
            methods=sorted(finders, key=lambda one: (one.players_needed, one.forwards)),
            best=finders[place],
        )
        found.append(one)
    return sorted(found, key=lambda one: -len(one.methods))


def _needed(scan: StoredRows) -> tuple[np.ndarray, np.ndarray]:
    """Of each row the players with which the prediction is there, NaN of other rows, and how many
    there are; where a search stopped early, the last step shows all that it left."""
    rows, needed_N = scan.rows, np.full(len(scan), np.nan)
    other = pc.fill_null(pc.not_equal(rows["target"], rows["prediction"]), False)
    inserted = pc.equal(rows["objective"].cast(pa.string()), "insertion")
    mine_N = scan.ok_N & np.asarray(pc.and_not(inserted, other))
    players_N, numbers = needed_N.copy(), np.flatnonzero(mine_N)
    for places, table in scan.select(mine_N).read_batches(("flip", "n_players", "order")):
        flip_n, players_n = to_float_array(table["flip"]), to_float_array(table["n_players"])
        beyond_n = flip_n > to_float_array(pc.list_value_length(table["order"]))
        needed_N[numbers[places]] = np.where(beyond_n, players_n, flip_n)
        players_N[numbers[places]] = players_n
    return needed_N, players_N


def _finders(
    group: ComparisonGroup, forwards: Mapping[str, float], told: Sequence[str]
) -> list[MethodCost]:
    """In the order of the group's methods."""
    return [
        MethodCost(
            title=member.name.title,
            name=shorten_title(member.name.title, told),
            fingerprints=member.fingerprints,
            players_needed=float(group.value_nM[group.complete_n, i].mean()),
            forwards=float(np.mean([forwards[f] for f in member.fingerprints])),
            is_control=member.is_control,
        )
        for i, member in enumerate(group.members)
    ]
