"""The document of a result: named texts, tables, charts and pictures, for all of its outputs.

A block says which outputs show it, and its name is the stem of its files and its key in a tracker.
Each output renders the four kinds in one place:

- `Document.to_text` lays out the terminal, and `Document.tables` are the files in `<out>/tables`.
- `Document.to_markdown` is the Markdown file of a command that has one, such as `verdict.md`.
- The macro `blocks` of `macros.html` shows blocks on the page.
- `runtime/tracking/results.py` arranges them for W&B and TensorBoard.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from enum import Flag, auto
from fnmatch import fnmatchcase
from functools import cached_property
from typing import TYPE_CHECKING, Any, ClassVar, Literal

import numpy as np

from ...core.system.markdown_text import escape_markdown
from .grid import Grid, Plot, Series
from .tables import Table, format_wide_table, wrap_text

if TYPE_CHECKING:
    from ..statistics.bootstrap import Band


class Output(Flag):
    """The places that can show a block.

    A tracker with `tracking.private=true` is an output of its own. Its blocks must not name a file,
    an image, a class or a group, nor quote an error.
    """

    NONE = 0
    TERMINAL = auto()
    FILES = auto()
    MARKDOWN = auto()
    PAGE = auto()
    TRACKER = auto()
    PRIVATE_TRACKER = auto()
    ANY_TRACKER = TRACKER | PRIVATE_TRACKER
    SCREENS = TERMINAL | PAGE


@dataclass(frozen=True, kw_only=True)
class Block:
    """What the four kinds of blocks share.

    Attributes:
        heading: The heading in the terminal and on the page.
        is_folded: Whether the page hides the block behind its heading.
    """

    kind: ClassVar[str]
    heading: str = ""
    is_folded: bool = False


@dataclass(frozen=True)
class Text(Block):
    """Sentences. On the page, each line is a paragraph.

    Attributes:
        style: The CSS class of the paragraphs, such as `quiet` or `error`.
        is_wrapped: Whether the terminal breaks long lines.
    """

    kind = "text"
    text: str
    outputs: Output
    _: KW_ONLY
    style: str = ""
    is_wrapped: bool = True

    def to_text(self) -> str:
        """Lay out the block for the terminal."""
        lines = map(wrap_text, self.text.split("\n")) if self.is_wrapped else [self.text]
        return "\n".join([*filter(None, [self.heading]), *lines])


@dataclass(frozen=True)
class TableBlock(Block):
    """A table, whose title and note are its legend.

    A tracker gets `<name>/table` with the cells, `<name>/values` with the records, and
    `<name>/legend`. A table of nothing but records is logged under the block's name.

    Attributes:
        may_continue: Whether the terminal continues a wide table below itself.
        plot: How W&B draws the records. `matrix` needs the columns `Actual`, `Predicted` and
            `nPredictions`, `bars` a name and a value, and `lines` x, y and the name of the line.
        named_columns: The columns of the records that a private tracker does not get. It gets no
            legend either, because a note may quote the error of a failed row.
    """

    kind = "table"
    table: Table
    outputs: Output
    _: KW_ONLY
    may_continue: bool = False
    plot: Literal["", "matrix", "bars", "lines"] = ""
    named_columns: Collection[str] = ()

    @property
    def has_files(self) -> bool:
        """Whether the table is written to `<out>/tables`."""
        return Output.FILES in self.outputs

    def to_text(self) -> str:
        """Lay out the block for the terminal, below its heading or else its title."""
        table = replace(self.table, title=self.heading or self.table.title)
        body = format_wide_table(table) if self.may_continue else table.to_text()
        title = "" if self.table.title == table.title else self.table.title
        return "\n".join([body, *map(wrap_text, filter(None, [title, table.note]))])


@dataclass(frozen=True, kw_only=True)
class Chart(Block):
    """A line chart of mean curves with their confidence intervals.

    Attributes:
        name: The subject of the chart, such as `insertion`.
        quantity: The quantity on the y axis.
        axis: The quantity on the x axis.
        lines: The mean curve of each method, by the method's title. A missing point is NaN.
        legend: The names to display instead of some titles. The names of metrics keep the titles.
        title: The title in the chart, if it differs from the name.
        number: The position among the charts that have the same name and quantity.
    """

    kind = "chart"
    name: str
    quantity: str
    axis: str
    x_G: np.ndarray
    lines: Mapping[str, Band]
    outputs: Output = Output.ANY_TRACKER
    legend: Mapping[str, str] = field(default_factory=dict)
    title: str = ""
    number: int = 1

    @property
    def key(self) -> str:
        """The chart's name in a document, such as `curves/insertion_2/top1`."""
        suffix = f"_{self.number}" if self.number > 1 else ""
        return f"curves/{self.name}{suffix}/{self.quantity}"

    def to_grid(self) -> Grid:
        """Return the chart as the page draws it."""
        series = [
            Series(self.legend.get(name, name), self.x_G, band.mean_G, band.low_G, band.high_G)
            for name, band in self.lines.items()
        ]
        return Grid([[Plot(self.title or self.name, series, self.axis, self.quantity)]])


@dataclass(frozen=True)
class Pictures(Block):
    """Rows of pictures with their captions. A private tracker never gets them.

    Attributes:
        build: Takes a number of images, and draws their rows. A picture is a uint8 array of shape
            (H, W, 3), or a data URI if only the page shows it.
        style: The CSS classes of the page's list.
    """

    kind = "pictures"
    build: Callable[[int], Iterable[Mapping[str, Any]]]
    outputs: Output = Output.TRACKER
    style: str = "cards front"


type AnyBlock = Text | TableBlock | Chart | Pictures


@dataclass(frozen=True)
class LazyBlocks:
    """Costly blocks, which are built only when one of their `outputs` is rendered."""

    build: Callable[[], Mapping[str, AnyBlock]]
    outputs: Output

    @cached_property
    def blocks(self) -> Mapping[str, AnyBlock]:
        """The blocks by their own names."""
        return self.build()


class Document(dict[str, AnyBlock | LazyBlocks]):
    """Blocks by their names, in the order in which they are shown."""

    def select(self, outputs: Output, pattern: str = "*") -> dict[str, AnyBlock]:
        """Return the blocks that any of `outputs` shows, and whose names match a glob pattern.

        Empty texts are left out, and so are tables without rows, except from the files.
        """
        selected: dict[str, AnyBlock] = {}
        for name, entry in self.items():
            if entry.outputs & outputs:
                selected |= entry.blocks if isinstance(entry, LazyBlocks) else {name: entry}
        return {
            name: block
            for name, block in selected.items()
            if block.outputs & outputs and (name == pattern or fnmatchcase(name, pattern))
            if not _is_empty(block) or Output.FILES in block.outputs & outputs
        }

    def list_page_blocks(self, pattern: str) -> list[tuple[str, AnyBlock]]:
        """Return the names and the blocks that the macro `blocks` shows for a pattern."""
        return list(self.select(Output.PAGE, pattern).items())

    @property
    def tables(self) -> dict[str, Table]:
        """The tables that are written to `<out>/tables`, by the stems of their files."""
        blocks = self.select(Output.FILES)
        return {name: x.table for name, x in blocks.items() if isinstance(x, TableBlock)}

    def get_records(self, name: str) -> Sequence[Mapping[str, Any]]:
        """Return the unformatted values of a table, or none if the document has no such table."""
        block = self.get(name)
        return block.table.records if isinstance(block, TableBlock) else ()

    @property
    def texts(self) -> dict[str, str]:
        """The texts of all outputs, except those that are empty or built lazily."""
        return {name: x.text for name, x in self.items() if isinstance(x, Text) and x.text}

    @property
    def charts(self) -> list[Chart]:
        """The charts of all outputs, except those that are built lazily."""
        return [block for block in self.values() if isinstance(block, Chart)]

    def to_text(self, pattern: str = "*") -> str:
        """Lay out the terminal's texts and tables, with an empty line between them."""
        blocks = self.select(Output.TERMINAL, pattern).values()
        return "\n\n".join(x.to_text() for x in blocks if isinstance(x, Text | TableBlock))

    def to_markdown(self) -> str:
        """Lay out the texts and tables of a Markdown file. Each line of a text is a list item."""
        parts = []
        for block in self.select(Output.MARKDOWN).values():
            if isinstance(block, Text):
                parts.append("".join(f"- {escape_markdown(x)}\n" for x in block.text.split("\n")))
            elif isinstance(block, TableBlock):
                parts.append(block.table.to_markdown())
        return "\n".join(parts)


def build_record_block(
    records: Iterable[Mapping[str, Any]], outputs: Output = Output.TRACKER, **options: Any
) -> TableBlock:
    """Return a table of unformatted values for a tracker. `options` are those of `TableBlock`."""
    return TableBlock(Table((), (), records=list(records)), outputs, **options)


def _is_empty(block: AnyBlock) -> bool:
    if isinstance(block, TableBlock):
        return not (block.table.rows or block.table.records)
    return isinstance(block, Text) and not block.text
