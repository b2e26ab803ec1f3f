"""What is computed of each image: made from settings, and what a worker asks of it.

A study's `Work` gives rows of one kind for each image. The model, the data and what the data's
classes are to the model come from settings alike in all studies.
"""

import json
import logging
import platform
from abc import ABC, abstractmethod
from collections.abc import Container, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from difflib import get_close_matches
from importlib.metadata import version
from typing import Any, ClassVar, Literal

from torch import Tensor

from pipeline.answers import Answer
from pipeline.components import build_component, build_from_settings
from pipeline.data import Sample, SampleRef, build_dataset, get_dataset_fingerprint_settings
from pipeline.data.class_matching import (
    ClassMapping,
    ClassSpellings,
    expand_class_spellings,
    load_imagenet_spellings,
    match_class_names,
    remap_sample_label,
)
from pipeline.data.images import read_sample_image
from pipeline.data.members import read_sample_members
from pipeline.data.shards import Shards
from pipeline.engine import Task
from pipeline.errors import UsageError
from pipeline.models import PRECISION_DTYPES, Model
from pipeline.models.questions import LogitsOf
from pipeline.storage import RowKind
from pipeline.system.credentials import redact_secrets
from pipeline.system.error_messages import format_one_line

logger = logging.getLogger(__name__)

SCHEMA_VERSION = 3
"""Part of every fingerprint: raise it when a change alters what any row holds."""

Row = dict[str, Any]
RequestedRows = Sequence[tuple[str, Any]]
"""(method, facet) of each row that is asked for; the kind of rows says what a facet is."""
KnownRows = Mapping[tuple[str, Any], Row]
"""Rows that hold a part of the answer already: for each wanted one, if any."""
MANY = 100
"""Names of which half cannot stand at the model's very numbers by chance."""
SHOWN = 3
LABELS = ("_target_", "name", "weights", "prototypes", "match", "label")
"""Settings of a model that do not say what it is: its weights, prototypes among them, are known by
their hash, its network by `_architecture`."""
WORDS = {"pipeline.models.clip.Clip": ("classes", "templates")}
"""Further ones of a class, which are in its weights' hash too."""
LATER = (("output", "softmax"),)
"""Defaults of settings that came when rows of models were already out there."""


@dataclass(frozen=True)
class ClassMatch:
    """`places`: the model's classes by the data set's, None where both count alike; `names`: the
    model's by index, or else the data set's, where known; `doubt`: which labels count as none, and
    why, in a line."""

    model_indices: ClassMapping | None = None
    names: Sequence[str] = field(default=(), repr=False)
    warning: str = ""


def match_classes(data: Shards, model: Model, *, explains_classes: bool = True) -> ClassMatch:
    """Of a data set to a model; `asked`: whether classes are what it is asked for."""
    try:
        names = data.names() or []
    except UsageError:  # whoever needs the names is told
        names = []
    given = list(model.class_names)
    named = {i: name for i, name in enumerate(names) if name.strip()}
    if not named or not explains_classes or model.output == "scalar":
        return ClassMatch(names=given or names)
    count = len(given) or model.n_classes
    guessed = not given and count == len(load_imagenet_spellings())
    numbers = all(map(str.isdecimal, named.values()))  # which are no names, but for the model's own
    if numbers and not set(named.values()) <= set(given):
        found = {i: (int(name),) if int(name) < count else () for i, name in named.items()}
        return _classes(found if len(names) != count else None, names, given, count)
    if not numbers and not guessed and all(map(str.isdecimal, given)):
        doubt = (
            f"the data set has {len(names):,} classes ({_shown(names)}), the model {count:,} "
            "without names, so labels are taken as its numbers: dataset.class_names=<file> lists "
            "its classes, a name a line"
        )
        return ClassMatch(names=names, warning=doubt if len(names) != count else "")
    return _by_name(
        names, named, load_imagenet_spellings() if guessed else expand_class_spellings(given), given
    )


def _by_name(
    names: Sequence[str], named: Mapping[int, str], known: ClassSpellings, given: Sequence[str]
) -> ClassMatch:
    found = dict(zip(named, match_class_names(list(named.values()), known), strict=True))
    right = sum(i in of for i, of in found.items())
    moved = sum(bool(of) and i not in of for i, of in found.items())
    numbered = len(named) >= MANY and 2 * right >= len(named)  # a list in the model's order
    own = not given and len(names) == len(known) and moved <= right  # 1,000 others
    if own and not right:
        return ClassMatch(names=names)
    for i in range(len(names)):
        if (
            i in found.get(i, ())
            or (not found.get(i) and (numbered or own))
            or (i not in named and right and not moved)
        ):
            found[i] = (i,)
    return _classes(found, names, given or [of[0] for of in known], len(known))


def _classes(
    found: ClassMapping | None, names: Sequence[str], known: Sequence[str], count: int
) -> ClassMatch:
    if found is None or all(found.get(i) == (i,) for i in range(len(names))):
        return ClassMatch(names=known or names)
    lost = [name for i, name in enumerate(names) if name.strip() and not found.get(i)]
    if not lost:
        return ClassMatch(found, known)
    which = "none" if len(lost) == len(names) else f"{len(names) - len(lost):,}"
    return ClassMatch(
        found,
        known,
        f"{which} of the data set's {len(names):,} classes is one of the model's {count:,}; images "
        f"of {_shown(lost)} count as without a label: call them as the model does",
    )


def _shown(names: Sequence[str]) -> str:
    return ", ".join(names[:SHOWN]) + (", ..." if len(names) > SHOWN else "")


def read_image(model: Model, data: Shards, ref: SampleRef) -> tuple[Sample, Tensor]:
    """A sample and its image (C, H, W) as the model reads it. Raises ValueError for a bad one."""
    sample = data.read(ref)
    return sample, preprocess_sample(model, sample)


def preprocess_sample(model: Model, sample: Sample) -> Tensor:
    """A sample's image (C, H, W) as the model reads it."""
    return model.transform(read_sample_image(sample, model.preprocessing["input_size"][0]))


@dataclass(frozen=True, kw_only=True)
class Work(ABC):
    """Everything that decides a row. `fingerprints`: the content address of each method's rows;
    `order_fingerprints`: of the part of them that others with the same one can use again; `target`:
    the class explained; `answer`: what is explained instead of a class; `lender`: another run
    directory, whose rows may hold such parts; `holder`: their kind, None for `kind`; `classes`:
    what the data set's are to the model."""

    kind: ClassVar[RowKind]
    source_kind: ClassVar[RowKind | None] = None
    data: Shards
    model: Model
    fingerprints: Mapping[str, str]
    order_fingerprints: Mapping[str, str] = field(default_factory=dict)
    target: Literal["prediction", "label"] | int = "prediction"
    answer: Answer | None = None
    source_run: str = ""
    classes: ClassMatch = field(default_factory=ClassMatch)

    @property
    @abstractmethod
    def expected_rows(self) -> list[tuple[str, Any]]:
        """The rows of one image."""

    @abstractmethod
    def check_settings(self) -> None:
        """Raise UsageError where settings do not fit each other, before work begins."""

    @abstractmethod
    def estimate_forwards(self, wanted: RequestedRows, known: Container[Any]) -> int:
        """Forwards that one image will need for `wanted`, `known` in part."""

    @abstractmethod
    def measure_smallest_request(self) -> tuple[int, int]:
        """Rows and tokens a row of the smallest request: how many images it takes to fill a batch.
        Runs the model."""

    @abstractmethod
    def prepare_image(self, ref: SampleRef, wanted: RequestedRows, known: KnownRows) -> Any:
        """What can be made of an image without the model, on any thread: decoded, cut, masked.

        Raises ValueError for a bad sample.
        """

    @abstractmethod
    def compute_rows(self, ready: Any, wanted: RequestedRows, known: KnownRows) -> Task:
        """Coroutine for the engine: the rows of one image, of which `read` has made `ready`;
        failures included; never raises."""

    @abstractmethod
    def build_row(self, shard: str, key: str, name: str, facet: Any) -> Row:
        """Columns that are known before anything is computed."""

    def read_sample(self, ref: SampleRef, *members: Sequence[str]) -> Sample:
        """Bytes that the rows of an image stand on, `members` as `Shards.read` takes them, its
        class by the model's count. Raises ValueError for a bad sample."""
        sample = self.data.read(ref, *members)
        return (
            sample if (of := self.classes.model_indices) is None else remap_sample_label(sample, of)
        )

    def load_image(self, ref: SampleRef) -> tuple[Sample, Tensor]:
        """Bytes to a normalised image (C, H, W). Raises ValueError for a bad sample."""
        sample = self.read_sample(ref)
        return sample, preprocess_sample(self.model, sample)

    def check_labels(self, refs: Iterable[SampleRef]) -> None:
        """Hold the data set's classes against the model's; look at these samples
        where labels are wanted, or looked for somewhere.

        Raises UsageError where labels that are to be explained are none of the model's classes, or
        none of the samples has one.
        """
        if doubt := self.classes.warning:
            places = self.classes.model_indices
            if self.target == "label" and places is not None and not any(places.values()):
                raise UsageError(f"target=label: {doubt}")
            logger.warning("labels: %s", doubt)
        if self.answer is not None or (self.target != "label" and self.data.label == "cls"):
            return
        member, said = self.data.label.partition(".")[0], ""
        there = [ref for ref in refs if ref.error is None]
        for ref in there:
            try:
                if self.data.read(ref).label is not None:
                    return
                said = f"samples hold {', '.join(ref.members)}"
            except Exception as error:
                said = format_one_line(error)
            if member == "json" and member in ref.members:
                fields: Any = None
                with suppress(Exception):  # the reason is the label's, and told as such
                    fields = json.loads(read_sample_members(ref, ["json"])["json"])
                said = (
                    f"fields are {', '.join(fields if isinstance(fields, dict) else ()) or 'none'}"
                )
        if there:
            raise UsageError(
                f"dataset.label={self.data.label}: the first {len(there)} samples have no label "
                f"there ({said}); give 'cls' or 'json.<field>' as they have it"
            )

    def get_requested_class(self, sample: Sample) -> int | None:
        """The class that is to be explained, None for the prediction. Raises ValueError where the
        sample does not say."""
        if self.target == "prediction":
            return None
        target = sample.label if self.target == "label" else self.target
        if target is None:
            raise ValueError("sample has no label to explain; use target=prediction")
        if self.target == "label" and sample.same_name_labels:
            both = " and ".join(map(str, (sample.label, *sample.same_name_labels)))
            raise ValueError(f"its label is the name of the classes {both}; use target=prediction")
        if target < 0:
            raise ValueError(f"class {target} is not one of the model's")
        return target

    def select_target(self, asked: int | None, prediction: int, n_classes: int) -> int:
        """The target. Raises ValueError where the model has no such class."""
        target = prediction if asked is None else asked
        if target >= n_classes:
            raise ValueError(f"class {target} is not one of the model's {n_classes}")
        return target

    def build_failed_rows(
        self,
        shard: str,
        key: str,
        wanted: RequestedRows,
        error: Exception | str,
        **said: Any,
    ) -> list[Row]:
        """A row with status 'failed' and the reason for each of `wanted`; `said`: what is known
        besides (label, prediction, target, content)."""
        plain = isinstance(error, str) or type(error) in (ValueError, UsageError)
        reason = str(error) if plain else f"{type(error).__name__}: {error}"
        return [
            self.build_row(shard, key, name, facet) | said | {"status": "failed", "error": reason}
            for name, facet in wanted
        ]


def build_methods(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Methods by the names that the settings give them."""
    return {
        name: build_component(node, f"methods.{name}", settings.get("plugins", ()))
        for name, node in settings["methods"].items()
    }


def load_configured_model(settings: Mapping[str, Any], device: str) -> Model:
    """The model. Raises UsageError for one that cannot be loaded."""
    precision = settings["engine"]["precision"]
    if precision not in PRECISION_DTYPES:
        raise UsageError(f"engine.precision={precision!r}: use one of {list(PRECISION_DTYPES)}")
    model = build_from_settings(settings, "model").load(
        device, precision, settings.get("plugins", ())
    )
    _ = model.transform  # refused now where no image can be read, not at each of them
    return model


def open_dataset_for_model(
    settings: Mapping[str, Any], model: Model
) -> tuple[Shards, ClassMatch, dict[str, Any]]:
    """The data, what their classes are to the model, which is loaded, and what every content
    address says of both.

    Raises UsageError for whatever does not fit together.
    """
    if not settings["methods"]:
        raise UsageError("methods is empty: choose some, such as methods=[moxi_insertion,gradcam]")
    data = build_dataset(settings)
    found = match_classes(data, model, explains_classes=not settings.get("answer"))
    if model.class_names and found.model_indices is None:  # labels may be these names
        data = data.with_model_class_names(found.names)
    shared = {
        "schema": SCHEMA_VERSION,
        "weights": model.weights_hash,
        "preprocessing": model.preprocessing,
        "architecture": get_architecture_name(model, settings["model"]),
        "model": select_model_identity(settings["model"]),
        "dataset": get_dataset_fingerprint_settings(settings["dataset"]),
        "target": resolve_target_setting(
            settings, found.names
        ),  # the index of a class that is named
        "precision": settings["engine"]["precision"],
    }
    return data, found, shared


def select_model_identity(node: Mapping[str, Any]) -> dict[str, Any]:
    """What of a model's settings addresses depend on, beside its weights and its network."""
    labels = LABELS + WORDS.get(node["_target_"], ())
    return {k: value for k, value in node.items() if k not in labels and (k, value) not in LATER}


def get_architecture_name(model: Model, node: Mapping[str, Any]) -> str:
    """What computes: one network under several names, or in several folders, is the same."""
    module: Any = model.module
    if isinstance(module, LogitsOf) and not hasattr(module, "pretrained_cfg"):
        module = module.network
    known = getattr(module, "pretrained_cfg", None) or {}
    return str(known.get("architecture") or node.get("name") or type(module).__name__)


def resolve_target_setting(settings: Mapping[str, Any], names: Sequence[str]) -> Any:
    """`prediction`, `label`, or the index of the class that is named, one of the model's."""
    given = settings["target"]
    if given in ("prediction", "label"):
        return given
    if given.isdigit():
        return int(given)
    (found,) = match_class_names([given], expand_class_spellings(names))
    if len(found) == 1:
        return found[0]
    if found:
        hint = f"; it is the name of the classes {' and '.join(map(str, found))}"
    else:
        word = given.casefold()
        close = [name for name in names if word in name.casefold().split()][:5]
        close = close or get_close_matches(given, names, 3, 0.5)
        hint = f"; close: {', '.join(close)}" if close else ""
        hint = hint or ("" if names else "; set dataset.class_names")
    raise UsageError(
        f"target={given!r}: use 'prediction' or 'label', a class index or a class name{hint}"
    )


def build_provenance(settings: Mapping[str, Any], work: Work) -> dict[str, Any]:
    """What every result file says of how it was made: JSON-like, complete, without secrets."""
    packages = ("pixel-quorum", "torch", "torchvision", "timm", "torchcam", "ray", "pyarrow")
    judge = getattr(work, "judge", None)
    names: Any = list(work.classes.names)
    says_so = work.model.name.endswith((".in1k", "_in1k"))  # timm's word for ImageNet's classes
    if not names and says_so and work.model.n_classes == len(load_imagenet_spellings()):
        names = "imagenet"
    elif not names or names == work.data.names():
        names = None  # the data set's own
    elif names == [same[0] for same in load_imagenet_spellings()]:
        names = "imagenet"
    return {
        "schema_version": SCHEMA_VERSION,
        "config": redact_secrets(json.loads(json.dumps(settings))),
        "fingerprints": dict(work.fingerprints),
        "wanted": [list(pair) for pair in work.expected_rows],
        "more_is_better": dict(getattr(judge, "more_is_better", {})),
        "class_names": names,
        "weights_hash": work.model.weights_hash,
        "preprocessing": json.loads(json.dumps(work.model.preprocessing)),
        "versions": {"python": platform.python_version()} | {p: version(p) for p in packages},
    }
