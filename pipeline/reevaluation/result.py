"""All that is said of one re-evaluation, for people and machines, and how it went over the nights.

    <history>/<address>.json

is a record of a night. The address is that of what was held against what, on which images, by which
rule, so that the same night again only moves `last`.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import datetime
from typing import Any
from xml.etree import ElementTree

import matplotlib.dates
import numpy as np
from markupsafe import Markup

from pipeline.components import compute_fingerprint
from pipeline.errors import UsageError
from pipeline.reevaluation.baselines import Baseline
from pipeline.reevaluation.verdicts import (
    INCONCLUSIVE,
    REGRESSION,
    QuantityVerdict,
    Verdict,
    combine_verdicts,
)
from pipeline.report import GroupName, figures
from pipeline.report.tables import Table, format_number
from pipeline.storage import Storage

Record = Mapping[str, Any]


def build_history_record(
    address: Mapping[str, Any], result: Mapping[str, Any], now: str
) -> dict[str, Any]:
    """What is kept of a night; `result`: baseline, checkpoint, verdict, each quantity's numbers."""
    return {"address": compute_fingerprint(address), "first": now, "last": now} | dict(result)


def add_to_history(place: str, night: Record) -> tuple[list[Record], bool]:
    """Write a night down; return all that are there by their first time, and whether it is new.

    Raises UsageError for a file that is no record.
    """
    nights, address = (
        {earlier["address"]: earlier for earlier in read_history(place)},
        night["address"],
    )
    new = address not in nights
    nights[address] = {**night, "first": nights.get(address, night)["first"]}
    folder = Storage(place)
    content = f"{json.dumps(nights[address], indent=1)}\n".encode()
    folder.write(folder.path(f"{address}.json"), content)
    return sorted(nights.values(), key=lambda earlier: earlier["first"]), new


def read_history(place: str) -> list[Record]:
    """Every night."""
    folder = Storage(place)
    paths = [folder.path(name) for name in folder.list_names() if name.endswith(".json")]
    contents: Any = folder.fs.cat(paths) if paths else {}
    nights = []
    for path, content in contents.items():
        try:
            nights.append(json.loads(content))
            _ = [nights[-1][name] for name in ("address", "first", "quantities")]
        except (ValueError, TypeError, KeyError):
            raise UsageError(f"{path} is no record of a night; move it away") from None
    return nights


def verdict_to_dict(verdict: QuantityVerdict) -> dict[str, Any]:
    """A verdict as a record holds it; NaN, which JSON lacks, is null."""
    return {
        k: None if isinstance(v, float) and np.isnan(v) else v for k, v in asdict(verdict).items()
    }


def plot_trend(nights: Sequence[Record]) -> Markup:
    """Means with their intervals over the nights, a panel for each kind of quantity; its tolerance
    is the dotted line. Nothing of a single night."""
    if len(nights) < 2:
        return Markup("")
    kinds = list(dict.fromkeys(q["kind"] for night in nights for q in night["quantities"]))
    figure, panels = figures.create_panels(kinds)
    subjects = list(dict.fromkeys(q["subject"] for night in nights for q in night["quantities"]))
    parted = [subject.partition(", ") for subject in subjects]
    looks = figures.assign_line_styles(
        [GroupName(method=a or "all", variant=c, model="") for a, _, c in parted]
    )
    for panel, kind in zip(panels, kinds, strict=True):
        for subject, look in zip(subjects, looks, strict=True):
            points = [
                (datetime.fromisoformat(night["first"]), q)
                for night in nights
                for q in night["quantities"]
                if (q["kind"], q["subject"]) == (kind, subject) and q["mean"] is not None
            ]
            if not points:
                continue
            times = matplotlib.dates.date2num([time for time, _ in points])
            means, low, high = (
                np.array([q[name] for _, q in points]) for name in ("mean", "low", "high")
            )
            errors = np.clip([means - low, high - means], 0, None)
            style = dict(look) | {"markevery": 1, "marker": look["marker"] or "."}
            panel.errorbar(times, means, errors, lw=1.4, capsize=2, label=subject or "all", **style)
        limits = [q["tolerance"] for n in nights for q in n["quantities"] if q["kind"] == kind]
        panel.axhline(limits[-1], color="#a3262a", linestyle=":", lw=1.2)
        panel.xaxis.set_major_formatter(
            matplotlib.dates.ConciseDateFormatter(panel.xaxis.get_major_locator())
        )
        panel.tick_params(axis="x", labelsize=8)
    panels[0].set_ylabel("worse by")
    figures.add_legend(figure, panels[0])
    return figures.render_svg(figure, "trend", "how much worse, night by night, with intervals")


HEADS = ("quantity", "verdict", "worse by", "interval", "tolerance", "images", "images needed")


@dataclass(frozen=True, kw_only=True)
class NightlyResult:
    """A checkpoint's verdicts against a baseline; `images`: that both hold; `strict`: what is not
    decided fails; `changed`: images that changed most, as shard/key; `notes`: what was left out."""

    baseline: Baseline
    checkpoint: Baseline
    verdicts: Sequence[QuantityVerdict]
    images: int
    strict: bool
    changed: Sequence[str] = ()
    notes: Sequence[str] = ()

    @property
    def verdict(self) -> Verdict:
        """The verdict on the whole."""
        return combine_verdicts(self.verdicts)

    @property
    def images_needed(self) -> int | None:
        """Images that should decide everything, None where nothing is open or it takes too many."""
        asked = [verdict.needed for verdict in self.verdicts if verdict.word == INCONCLUSIVE]
        return None if None in asked or not asked else max(filter(None, asked))

    def format_summary(self) -> list[str]:
        """The verdict, and why it is not a pass."""
        lines = [
            f"{self.verdict}: {self.checkpoint.model} ({self.checkpoint.weights}) against "
            f"{self.baseline.name}, {self.baseline.model} ({self.baseline.weights}), "
            f"{self.images} images"
        ]
        lines += [
            f"{verdict.title}: {verdict.word}, {verdict.why}"
            for verdict in self.verdicts
            if verdict.word == REGRESSION or verdict.word == INCONCLUSIVE
        ]
        if self.verdict == INCONCLUSIVE and self.images_needed is not None:
            lines.append(
                f"warning: not decided; {self.images_needed - self.images} images more, {self.images_needed} in "
                "all, should decide: pin a baseline of so many"
            )
        elif self.verdict == INCONCLUSIVE:
            lines.append("warning: not decided, and more images will hardly do: see the tolerance")
        if self.verdict == REGRESSION and self.changed:
            lines.append(f"changed most: {', '.join(self.changed)}")
        return lines

    def build_table(self) -> Table:
        """A line a quantity."""
        rows = []
        for v in self.verdicts:
            asked = "-" if v.word != INCONCLUSIVE else "too many" if v.needed is None else v.needed
            rows.append(
                [
                    *(v.title, v.word, format_number(v.mean, "+.4f")),
                    f"[{format_number(v.low, '+.4f')}, {format_number(v.high, '+.4f')}]",
                    f"{'± ' if v.two_sided else ''}{v.tolerance:g}",
                    *(str(v.n), str(asked)),
                ]
            )
        return Table(HEADS, rows)

    def to_dict(self) -> dict[str, Any]:
        """As JSON has it."""
        return {
            "verdict": self.verdict,
            "images": self.images,
            "needed": self.images_needed,
            "strict": self.strict,
            "baseline": vars(self.baseline),
            "checkpoint": vars(self.checkpoint),
            "quantities": [verdict_to_dict(verdict) for verdict in self.verdicts],
            "changed_most": list(self.changed),
            "notes": list(self.notes),
        }

    def to_markdown(self) -> str:
        """For a job's summary."""
        first, *rest = self.format_summary()
        notes = [f"- {note}" for note in (*rest, *self.notes)]
        return "\n".join([f"# {first}", "", self.build_table().to_markdown(), *notes, ""])

    def to_junit(self) -> bytes:
        """A test a quantity: regressions fail, what is not decided is skipped, or fails too."""
        words = [verdict.word for verdict in self.verdicts]
        failing = (REGRESSION, INCONCLUSIVE) if self.strict else (REGRESSION,)
        skipped = 0 if self.strict else words.count(INCONCLUSIVE)
        attributes = {
            "failures": str(sum(map(words.count, failing))),
            "skipped": str(skipped),
            "name": f"re-evaluation against {self.baseline.name}",
            "tests": str(len(words)),
            "errors": "0",
        }
        suite = ElementTree.Element("testsuite", attributes)
        for v in self.verdicts:
            named = {"classname": v.kind, "name": v.subject or v.kind}
            case = ElementTree.SubElement(suite, "testcase", named)
            told = f"worse by {v.mean:+.4f} [{v.low:+.4f}, {v.high:+.4f}], tolerance "
            told += f"{v.tolerance:g}, {v.n} images"
            if v.word in failing:
                ElementTree.SubElement(case, "failure", message=v.why, type=v.word).text = told
            elif v.word == INCONCLUSIVE:
                ElementTree.SubElement(case, "skipped", message=v.why)
            ElementTree.SubElement(case, "system-out").text = told
        ElementTree.indent(suite)
        return ElementTree.tostring(suite, encoding="utf-8", xml_declaration=True)

    def save(self, run: Storage) -> None:
        """verdict.json, verdict.xml (JUnit), verdict.md."""
        run.write(run.path("verdict.json"), f"{json.dumps(self.to_dict(), indent=1)}\n".encode())
        run.write(run.path("verdict.xml"), self.to_junit())
        run.write(run.path("verdict.md"), self.to_markdown().encode())
