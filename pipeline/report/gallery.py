"""The gallery: photographs found again as models saw them, and what is drawn over them. Where no
class was explained, what it was is said for people and outlined.
"""

import hashlib
import io
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import groupby, islice
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from PIL import Image

from pipeline.components import build_component
from pipeline.data import SampleRef
from pipeline.data.class_matching import load_imagenet_spellings
from pipeline.data.images import read_sample_image
from pipeline.data.labels import split_at_phrase
from pipeline.data.tar_index import ShardIndex
from pipeline.errors import UsageError
from pipeline.models import ImagePreprocessor
from pipeline.players import View as Seen
from pipeline.players.png import decode_regions
from pipeline.report import GalleryEntry, GroupName, ImageView, encoding
from pipeline.statistics.attributes import read_metric_directions
from pipeline.storage import RunDir, parts

COLUMNS = ("answer", "box", "region", "prompt", "reply", "phrase", "span")
"""Of a row; rows that differ here answer different questions."""
KINDS = {"box": "box", "mask": "region", "words": "words", "similarity": "similarity"}
"""Plain words for `answer`."""
GalleryRow = dict[str, Any]
"""A row; `title` and `model` are those of its group's name, `declared` is what its judge says of
directions."""
CLASSES = {"predicted": "prediction", "target": "target", "label": "label"}
"""What a view says of classes, by the column that holds it."""
PLACE = ["dataset", "shard", "key"]
LEFT_OUT = "heat"
"""A column that takes much memory and is not drawn."""
Place = tuple[str, ...]


def get_question_key(row: Mapping[str, Any]) -> tuple[Any, ...]:
    """Equal for rows about the same question; one of classes is all None."""
    found = (row.get(name) for name in COLUMNS)
    return tuple(tuple(one) if isinstance(one, list) else one for one in found)


def describe_answer(
    row: Mapping[str, Any], target: str, size_hw: tuple[int, int]
) -> dict[str, Any]:
    """What a page needs to show it; nothing of a class. `target`: its class in words, or empty;
    `size_hw`: of the image as the model reads it, in whose pixels a box is told.

    `title` says it in a line; `box`: left, top, right, bottom; `inside`: the region, white on
    black; `parts`: the reply, of which every second one is explained.
    """
    if row.get("answer") is None:
        return {}
    kind = KINDS.get(row["answer"], row["answer"])
    found: dict[str, Any] = {"kind": kind, "title": f"{kind}: {target}" if target else kind}
    if row["box"]:
        found["box"] = [round(float(side), 1) for side in row["box"]]
    if row["region"]:
        found["inside"] = encoding.encode_grey_image(_region(row["region"], size_hw))
    if row["prompt"]:
        found["prompt"] = row["prompt"]
    if row["reply"]:
        phrase = row["phrase"] or row["reply"]
        found["parts"] = pieces = split_at_phrase(row["reply"], phrase)
        found["title"] = f"“{phrase}”" + (f" in “{row['reply']}”" if any(pieces[::2]) else "")
    return found


def _region(content: bytes, size_hw: tuple[int, int]) -> np.ndarray:
    """Where it lies, 0 or 1 (H, W), whatever level the file gives it."""
    with Image.open(io.BytesIO(content), formats=["PNG"]) as picture:
        inside = Image.fromarray(np.asarray(picture) > 0)
    return np.asarray(inside.resize((size_hw[1], size_hw[0]), Image.Resampling.NEAREST), np.float64)


class RunImageReader:
    """Images of a data set as one model saw them, found again through what the rows' files say.

    `made`: provenance by fingerprint, whose classes are ours or of `plugins`. `view`, `pixels_HWC`,
    in 0..1, and `maps`, regions by name, are those of the image last read; `trouble` says why
    there are none.
    """

    def __init__(
        self, fingerprint: str, made: Mapping[str, Mapping[str, Any]], plugins: Sequence[str]
    ):
        self._made, self._plugins, self._parts = made, plugins, dict[str, Any]()
        self._shards: dict[str, ShardIndex] = {}
        self.open_error: str | None = None
        self._names: list[str] | None = None
        self.preprocessing = made[fingerprint]["preprocessing"]
        self.transform = ImagePreprocessor(self.preprocessing)
        self.data = self._part(made[fingerprint]["config"]["dataset"])
        try:
            self._shards = {index.shard: index for index, _ in self.data.select_samples()}
            config = made[fingerprint]["config"]
            noted = made[fingerprint].get("class_names")
            if noted == "imagenet":
                noted = [same[0] for same in load_imagenet_spellings()]
            if config.get("answer"):  # boxes and regions are of the model's own classes
                self._names = noted or self._given(config["model"]) or self.data.names()
            else:
                self._names = noted or self.data.names() or self._given(config["model"])
        except (UsageError, OSError) as error:
            self.open_error = str(error)

    def find_sample(self, shard: str, key: str) -> SampleRef | None:
        """Where an image lies, None where it is not there."""
        index = self._shards.get(shard)
        place = -1 if index is None else pc.index(index.keys, key).as_py()
        return None if index is None or place < 0 else index.get_ref(place)

    def read(self, shard: str, key: str, members: Sequence[str] = ()) -> None:
        """Find an image, with such members beside it; ValueError or OSError says why that fails."""
        if self.open_error:
            raise ValueError(self.open_error)
        ref = self.find_sample(shard, key)
        if ref is None:
            raise ValueError(f"{shard} holds no {key}")
        self._ref = ref
        sample = self.data.read(self._ref, members)
        image_CHW = self.transform(read_sample_image(sample, self.preprocessing["input_size"][0]))
        self.view = Seen(image_CHW, self.preprocessing, sample)
        self.pixels_HWC = self.view.pixels_HWC / 255
        self.encoded_regions = dict[str, str]()

    def compute_regions(self, record: GalleryRow) -> np.ndarray:
        """Which player each pixel belongs to, (H, W), as the rows' games were cut.

        Raises ValueError for players cut by a model's heat of which the row keeps no regions.
        """
        if record.get("regions") is not None:
            return decode_regions(record["regions"]).numpy()
        players = self._part(self._made[record["fingerprint"]]["config"]["players"])
        if getattr(players, "prior", None) is not None:
            raise ValueError("its players were cut by heat, which is not kept")
        view, members = self.view, getattr(players, "members", ())
        if members:
            sample = self.data.read(self._ref, members)
            view = Seen(view.image_CHW, self.preprocessing, sample)
        return players(view).numpy()

    def register_regions(self, regions_HW: np.ndarray) -> str:
        """The name under which the page keeps these regions, once."""
        name = hashlib.sha256(regions_HW.astype("<i8").tobytes()).hexdigest()[:12]
        if name not in self.encoded_regions:
            self.encoded_regions[name] = encoding.encode_regions(regions_HW)
        return name

    def build_method(self, record: GalleryRow) -> Any:
        """The method that made the row, which a later run may have called otherwise."""
        mine, made = record["fingerprint"], self._made[record["fingerprint"]]
        name = next(name for name, other in made["fingerprints"].items() if other == mine)
        return self._part(made["config"]["methods"][name])

    def format_class(self, index: int) -> str:
        """Name and index of a class."""
        if self._names is None or index >= len(self._names):
            return f"class {index}"
        return f"{self._names[index]} ({index})"

    def format_row_classes(self, record: GalleryRow) -> dict[str, str]:
        """Names of the prediction, the class explained and the label, as far as they are known."""
        known = {word: record[column] for word, column in CLASSES.items()}
        return {word: self.format_class(i) for word, i in known.items() if i is not None}

    def _given(self, model: Mapping[str, Any]) -> list[str] | None:
        """Names of classes that a model was given, as far as they are still there."""
        try:
            return getattr(self._part(model), "class_names", list)() or None
        except UsageError:
            return None

    def _part(self, node: Mapping[str, Any]) -> Any:
        """A component that provenance names, built once."""
        text = json.dumps(node, sort_keys=True)
        if text not in self._parts:
            self._parts[text] = build_component(node, allowed=self._plugins)
        return self._parts[text]


DrawItems = Callable[[list[GalleryRow], RunImageReader], Iterable[Mapping[str, Any]]]


class Gallery:
    """A run's photographs, opened once for each data set and way to prepare it."""

    def __init__(self, run: RunDir, names: Mapping[str, GroupName], plugins: Sequence[str]):
        self._run, self._names, self._plugins = run, names, plugins
        self._made = {
            p: entry for entry in run.read_all_metadata() for p in entry["fingerprints"].values()
        }
        self._declared = read_metric_directions(run.read_all_metadata(), plugins)
        self._opened: dict[str, RunImageReader] = {}

    def iter_entries(self, rows: pa.Table, draw: DrawItems, limit: int) -> Iterator[GalleryEntry]:
        """The first images of rows that are in the order of images, with what `draw` makes of the
        rows of each."""
        places = list(zip(*(rows[column].to_pylist() for column in PLACE), strict=True))
        for _, numbers in islice(groupby(range(len(rows)), key=places.__getitem__), limit):
            mine = list(numbers)
            yield self.build_entry(rows.slice(mine[0], len(mine)).to_pylist(), draw)

    def build_entry(self, rows: Sequence[GalleryRow], draw: DrawItems) -> GalleryEntry:
        """What models see differently, or explain for different classes, is shown apart."""
        records = []
        for row in rows:
            name = self._names[row["fingerprint"]]
            declared = self._declared.get(row["fingerprint"])
            records.append(row | {"title": name.title, "model": name.model, "declared": declared})
        good = [r for r in records if r["status"] == "ok"]
        errors = sorted({f"{r['title']}: {r['error']}" for r in records if r["status"] != "ok"})
        shown, maps = list[ImageView](), dict[str, str]()
        views: dict[Any, list[GalleryRow]] = {}
        for record in good or records[:1]:
            seen = (
                self.get_image_reader(record),
                *(record[c] for c in ("model", "prediction", "target")),
            )
            views.setdefault(seen + get_question_key(record), []).append(record)
        for (photographs, model, *_), mine in views.items():
            try:
                photographs.read(mine[0]["shard"], mine[0]["key"])
            except (ValueError, OSError) as error:
                errors.append(f"photograph not shown: {error}")
                continue
            items = list[Mapping[str, Any]]()
            try:
                items += draw([r for r in mine if r["status"] == "ok"], photographs)
            except UsageError:
                raise
            except (ValueError, OSError) as error:
                errors.append(f"not drawn: {error}")
            maps |= photographs.encoded_regions
            classes = photographs.format_row_classes(mine[0])
            height, width = photographs.pixels_HWC.shape[:2]
            shown.append(
                ImageView(
                    model=model,
                    photo=encoding.encode_rgb_image(photographs.pixels_HWC),
                    classes=classes,
                    answer=describe_answer(mine[0], classes.get("target", ""), (height, width)),
                    mistaken=mine[0]["target"] != mine[0]["prediction"],
                    items=items,
                )
            )
        where = {name: records[0][name] for name in ("dataset", "shard", "key")}
        return GalleryEntry(**where, views=shown, errors=errors, regions=maps)

    def get_image_reader(self, record: GalleryRow) -> RunImageReader:
        """Those of a row's data set as its model saw them."""
        made = self._made[record["fingerprint"]]
        config = made["config"]  # the model, since it may be what names the classes
        how = json.dumps(
            [config["dataset"], made["preprocessing"], config.get("model")], sort_keys=True
        )
        if how not in self._opened:
            self._opened[how] = RunImageReader(record["fingerprint"], self._made, self._plugins)
        return self._opened[how]


def read_image_rows(run: RunDir, key: str, shard: str | None = None) -> list[dict[str, Any]]:
    """Rows of one image. Raises UsageError for a key that the run lacks, or of several images."""

    def of_part(name: str, table: pa.Table) -> tuple[str, set[Place]]:
        return name, _places(table.filter(pc.equal(table["key"], key)))

    found = run.map_part_tables(PLACE, of_part)
    if not found:
        raise UsageError(f"out={run.out}: no rows there; run {run.kind.job} first")
    places = {p for _, every in found for p in every if shard in (None, p[1])}
    if not places:
        where = "" if shard is None else f" in shard={shard}"
        raise UsageError(f"key={key}: the run has no such image{where}; its report lists keys")
    if len(places) > 1:
        shards = ", ".join(sorted(f"{dataset}/{name}" for dataset, name, _ in places))
        raise UsageError(f"key={key}: several images have it, in {shards}; give shard=<one>")
    return _rows(run, [name for name, every in found if places & every], places)


def _places(table: pa.Table) -> set[Place]:
    every = table.select(PLACE).group_by(PLACE).aggregate([])
    return set(zip(*(map(str, every[column].to_pylist()) for column in PLACE), strict=True))


def _rows(run: RunDir, names: list[str], wanted: set[Place]) -> list[dict[str, Any]]:
    columns = [name for name in run.kind.schema.names if name != LEFT_OUT]
    keys = pa.array(sorted({place[2] for place in wanted}))

    def of_part(_: str, table: pa.Table) -> pa.Table:
        return table.filter(pc.is_in(table["key"], value_set=keys))

    every = parts.drop_duplicate_rows(
        pa.concat_tables(run.map_part_tables(columns, of_part, names)), run.kind.identity_columns
    )
    rows = every.sort_by([(name, "ascending") for name in PLACE]).to_pylist()
    return [row for row in rows if tuple(str(row[c]) for c in PLACE) in wanted]
