"""The base class of the computation that a study performs for one image.

A worker handles each image in two steps. `Work.prepare_image` runs on a reader thread and does not
use the model. `Work.compute_rows` is a coroutine that the engine drives, so that the forward passes
of many images share a batch.
"""

import logging
import math
from collections.abc import Collection, Container, Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import islice
from typing import Any, ClassVar, NamedTuple, Self

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import torch
from torch import Tensor

from ....attribution.metrics.protocol import MetricTraits
from ....core.class_ranks import parse_rank
from ....core.components import compute_fingerprint
from ....core.components.plugin_errors import locate_plugin_error
from ....core.components.user_code.debugging import notice_error
from ....core.storage import RowKind, RunDir
from ....data import Sample, SampleRef
from ....data.annotations.box_settings import renumber_box_classes
from ....data.classes.class_matching import remap_sample_label
from ....data.content import CLASSES_INPUT, add_inputs, split_content
from ....data.shards import Shards
from ....errors import UsageError
from ....inference.answers import Answer
from ....inference.engine import ObjectRows, Request, Task
from ....inference.game.session import EngineCoroutine
from ....inference.masking import count_image_tokens
from ....inference.players import View
from ....models import Model
from ....models.outputs import describe_non_finite_logits
from ..result import Result
from .candidates import Candidates
from .class_matching import ClassMatch
from .draws import Draw, ImageDraws
from .forward import ForwardProgram, find_class_of_rank
from .loading import load_configured_model, open_dataset_for_model, preprocess_sample
from .missing_labels import check_samples_have_labels
from .trials import Subject, TrialImage

logger = logging.getLogger(__name__)

Row = dict[str, Any]
"""The values of one result row, by column name."""
RequestedRows = Sequence[tuple[str, Any]]
"""The key of the result and the facet of each row to compute for an image.

The key is the method's name, unless a method has several results. The facet distinguishes the rows
of one result. Its meaning depends on the study: it is the
objective in `curves`, and the trial in `undesirable`.
"""
KnownRows = Mapping[tuple[str, Any], Row]
"""Stored rows that hold a reusable part of a requested row, such as its order.

The keys are (method name, facet). A requested row with nothing to reuse has no entry.
"""


class ModelFiles(NamedTuple):
    """Files that another program has computed from a model, such as heatmaps.

    Attributes:
        setting: The setting that reads them.
        identity: A text that changes with their location and their content.
        summary: Sentences on how they were matched with the images.
    """

    setting: str
    identity: str
    summary: str


@dataclass(frozen=True, kw_only=True)
class Work:
    """The computation of a study's rows for one image, with everything that determines them.

    By default, an image has one row, and a subclass defines only `kind` and `compute_columns`.

    Attributes:
        kind: The schema and location of the rows that this work produces.
        version: A part of the fingerprint in `from_settings`. Increase it when the results change.
        source_kind: The kind of the stored rows that this work reuses. None means `kind`.
        adapts_to_load: Whether the numbers of workers and of images in flight may grow with the
            run. An image in flight must then need only a few times the memory of its pixels.
        has_heavy_host_steps: Whether `compute_rows` edits or encodes images between its requests.
            It then runs on a pool of threads, and may use the model only through requests.
        forwards_per_row: A rough number of forward passes for one row, for the progress display.
        data: The dataset.
        model: The model that is explained.
        fingerprints: The fingerprint of each result's rows, by its key.
        order_fingerprints: The fingerprint of the reusable part of each method's rows. A stored
            row with the same order fingerprint is passed in as a known row.
        target: The class to explain: `prediction`, `label`, a rank such as `rank2`, or an index.
        answer: The output to explain if it is not a class, such as a box or generated text.
        source_run: Another run directory from which known rows are read, or an empty string.
        classes: The correspondence between the dataset's classes and the model's classes.
        names: Further columns that are the same in all rows, such as the name of the masking.
        draws: The other images that its rows show, by their names in the column `content`.
        candidates: The images from which the rows draw, if any of them does.
    """

    kind: ClassVar[RowKind]
    version: ClassVar[int] = 1
    source_kind: ClassVar[RowKind | None] = None
    adapts_to_load: ClassVar[bool] = False
    has_heavy_host_steps: ClassVar[bool] = False
    forwards_per_row: ClassVar[int] = 1
    data: Shards
    model: Model
    fingerprints: Mapping[str, str]
    order_fingerprints: Mapping[str, str] = field(default_factory=dict)
    target: str | int = "prediction"
    answer: Answer | None = None
    source_run: str = ""
    classes: ClassMatch = field(default_factory=ClassMatch)
    names: Mapping[str, str] = field(default_factory=dict)
    draws: Mapping[str, Draw] = field(default_factory=dict)
    candidates: Candidates | None = None

    @classmethod
    def from_settings(
        cls, settings: Mapping[str, Any], device: str = "cpu", model: Model | None = None
    ) -> Self:
        """Build a work that has no settings of its own.

        Args:
            settings: The complete settings of the run.
            device: The device on which the model is loaded if `model` is None.
            model: The model of these settings, if it is already loaded.

        Returns:
            A work whose fingerprint covers the model, the dataset, the columns and `version`.
        """
        model = model or load_configured_model(settings, device)
        settings = {**settings, "target": "prediction"}
        data, classes, identity = open_dataset_for_model(settings, model)
        columns = {column.name: str(column.type) for column in cls.kind.schema}
        identity |= {"study": cls.kind.study, "version": cls.version, "columns": columns}
        fingerprints = {cls.kind.study: compute_fingerprint(identity)}
        return cls(data=data, model=model, classes=classes, fingerprints=fingerprints)

    @property
    def expected_rows(self) -> list[tuple[str, Any]]:
        """The (method name, facet) of every row that a finished image has."""
        return [(method_name, "image") for method_name in self.fingerprints]

    def list_results(self) -> list[Result]:
        """Describe the rows of each entry of `fingerprints`, in the order of `expected_rows`."""
        return [
            Result(
                key=key,
                name=key,
                method=key,
                fingerprint=fingerprint,
                order_fingerprint=self.order_fingerprints.get(key, ""),
                variants=tuple(
                    variant for own_key, variant in self.expected_rows if own_key == key
                ),
                reading_stamp=self._stamp_reading(has_draws=bool(self.draws)),
                draws=tuple(self.draws),
            )
            for key, fingerprint in self.fingerprints.items()
        ]

    @property
    def metrics(self) -> Mapping[str, Any]:
        """The metrics that score the rows, by their names. Only the main job has any."""
        return {}

    def _stamp_reading(self, *further: object, has_draws: bool) -> str:
        """Return a text that changes with everything outside the shards that a sample depends on.

        When it changes, the stored rows are compared with their samples.
        """
        split = [self.split_stamp] if has_draws else []
        return compute_fingerprint([*self._reading, *further, *split])

    @cached_property
    def _reading(self) -> list[Any]:
        return self._describe_reading()

    @property
    def split_stamp(self) -> str:
        """A text that changes with any image that the run may draw. It is empty without draws."""
        return self.candidates.stamp if self.candidates else ""

    def _describe_reading(self) -> list[Any]:
        """Return the plain values from which a result's `reading_stamp` is computed."""
        try:
            dataset_names = self.data.names()
        except UsageError:  # Code that needs the names reports this error.
            dataset_names = None
        mapping = sorted((self.classes.model_indices or {}).items())
        return [self._class_names_hash, dataset_names, mapping]

    @cached_property
    def _class_names_hash(self) -> str:
        """The hash of the names of the model's classes."""
        return compute_fingerprint(list(self.classes.names))

    def check_settings(self) -> None:
        """Check that the components work together, before the first image is read.

        Raises:
            UsageError: If a setting would make every image fail.
        """

    def check_model_files(self) -> list[ModelFiles]:
        """Match any such files with the images, or raise UsageError. Only the driver calls this."""
        return []

    def describe_inputs(self) -> list[str]:
        """Return lines and warnings on how the inputs are read. Only the driver calls this."""
        return []

    def iter_trial_subjects(self, settings: Mapping[str, Any]) -> Iterator[Subject]:
        """Yield the user's code behind the rows. Try each before asking for the next."""
        return iter(())

    def read_trial_image(self, ref: SampleRef, subject: Subject) -> TrialImage:
        """Return the inputs that a subject would get for a sample, or raise ValueError."""
        raise NotImplementedError

    def iter_spread_refs(self, count: int, ignored: Sequence[str] = ()) -> Iterator[SampleRef]:
        """Yield up to `count` samples, spread evenly over the first shards.

        `ignored` names settings of the data set that do not restrict the choice.
        """
        refs = (
            ref
            for index, positions in self.data.select_samples_without(*ignored)
            for ref in index.iter_refs(positions[:: max(1, math.ceil(len(positions) / count))])
        )
        return islice(refs, count)

    def iter_refs_of_rows(self, rows: pa.Table) -> Iterator[SampleRef]:
        """Yield the samples of the dataset that the columns `shard` and `key` name."""
        for index, _ in self.data.select_samples():
            keys = rows.filter(pc.field("shard") == index.shard)["key"].unique()
            yield from index.iter_refs(np.flatnonzero(np.asarray(pc.is_in(index.keys, keys))))

    def estimate_forwards(self, requested: RequestedRows, known: Container[Any]) -> int:
        """Estimate the cost of one image.

        The unit is a forward pass. `known` holds the requested rows that can reuse stored values.
        """
        return self.forwards_per_row * len(requested)

    def with_kept_heatmaps(self, run: RunDir) -> Self:
        """Return a work that keeps expensive heatmaps in a directory. Only the main job does."""
        return self

    def list_results_with_heatmap(self, image_key: str) -> list[str]:
        """Return the keys of the results whose method has kept a heatmap of an image."""
        return []

    def load_helper_networks(self) -> None:
        """Load any network that the rows need besides the model. A worker calls this first."""

    def release_device_memory(self) -> None:
        """Free what the work has put on a GPU besides the model. A worker calls this at the end."""

    def estimate_worker_bytes(self) -> int:
        """Estimate the memory that a worker needs besides its model, once it gets an image.

        A host gives images only to as many of its workers as its free memory allows.
        """
        return 0

    @property
    def can_share_gpu(self) -> bool:
        """Whether the engine can split all work on a GPU until it fits a part of the memory."""
        return False

    def measure_smallest_request(self) -> tuple[int, int]:
        """Measure the smallest request that an image sends to the engine. It may run the model.

        The result determines how many images must be in progress at once to fill a batch.

        Returns:
            The number of samples in the request, and the number of tokens per sample.
        """
        return 1, count_image_tokens(self.model)

    def prepare_image(self, ref: SampleRef, requested: RequestedRows, known: KnownRows) -> Any:
        """Do the part of an image's work that needs no forward pass. Any thread may call this.

        The result is the input of `compute_rows`. An unreadable sample raises `ValueError`.
        """
        return self.read_view(ref)

    def compute_rows(self, image: Any, requested: RequestedRows, known: KnownRows) -> Task:
        """Compute the rows of one image. This coroutine reports errors as rows and never raises.

        It returns one row for each entry of `requested`, with the status `ok` or `failed`.
        """
        sample = image.sample
        shared = {"label": sample.label, "content": sample.content}
        try:
            results = self.compute_columns(image, [facet for _, facet in requested])
            if isinstance(results, Generator):
                results = yield from results
            if not isinstance(results, list) or len(results) != len(requested):
                raise ValueError("compute_columns must return a list with one dictionary per row.")
            if "prediction" in results[0]:  # Any of the image's labels is a correct prediction.
                shared["label"] = sample.resolve_label(results[0]["prediction"])
        except Exception as error:
            return self.build_failed_rows(sample.shard, sample.key, requested, error, **shared)
        return [
            self.build_row(sample.shard, sample.key, *row_id) | shared | columns | {"status": "ok"}
            for row_id, columns in zip(requested, results, strict=True)
        ]

    def compute_columns(
        self, image: Any, facets: Sequence[str]
    ) -> EngineCoroutine[list[Row]] | list[Row]:
        """Compute the study's own columns for one image. An exception fails only this image.

        Args:
            image: The image as a `View`. If `prepare_image` returns another object, that must also
                have the attribute `sample`.
            facets: What distinguishes the requested rows of the image. By default, there is one.

        Returns:
            The values of each requested row, by column name.
        """
        raise NotImplementedError(f"{type(self).__name__} must define compute_columns.")

    def compute_logits(self, *images_CHW: Tensor) -> EngineCoroutine[Tensor]:
        """Run the model in batches that other images share. Call this with `yield from`.

        Args:
            *images_CHW: Normalised images of the model's input size. Their pixels are clipped to
                the range between black and white.

        Returns:
            The logits (B, K), in float32 on the CPU.

        Raises:
            ValueError: If a logit is not finite.
        """
        outputs, *_ = yield Request(ForwardProgram(), ObjectRows(list(images_CHW)))
        logits_BK = torch.stack(list(outputs))
        if not logits_BK.isfinite().all():
            raise ValueError(describe_non_finite_logits(logits_BK))
        return logits_BK

    def build_row(self, shard: str, key: str, method_name: str, facet: Any) -> Row:
        """Build the columns that identify a row."""
        row = {
            "dataset": self.data.name,
            "shard": shard,
            "key": key,
            "model": self.model.name,
            "method": method_name,
            self.kind.variant_column: facet,
            "fingerprint": self.fingerprints[method_name],
        }
        if "weights" in self.kind.schema.names:
            row["weights"] = self.model.weights_hash[:8]
        if self.order_fingerprints:
            row["order_fingerprint"] = self.order_fingerprints[method_name]
        return {**row, **self.names}

    def read_sample(self, ref: SampleRef, *members: Sequence[str]) -> Sample:
        """Read the bytes of a sample without decoding the image.

        Args:
            ref: The location of the sample.
            *members: The extensions of additional files to read, as `Shards.read` takes them.

        Returns:
            The sample, with its label converted to the model's class index. A row that stores its
            `content` goes stale when the image or any of the hashed files changes.

        Raises:
            ValueError: If the sample cannot be read.
        """
        sample = replace(
            self.data.read(ref, *members),
            class_names=self.classes.names,
            has_class_target=self.answer is None,
        )
        if self.classes.model_indices is not None:
            sample = remap_sample_label(sample, self.classes.model_indices)
        if "json" in sample.members and self.answer is None and self._renumbers_labels:
            record = renumber_box_classes(sample.members["json"], self._find_output_of_number)
            sample = replace(sample, members={**sample.members, "json": record})
        return sample

    def add_result_inputs(self, sample: Sample, key: str, target: int | None = None) -> Sample:
        """Add to a sample's `content` what only one result reads, such as its metric's boxes.

        `target` is the explained class, once it is known.
        """
        return sample

    def _add_annotation_inputs(self, sample: Sample, members: Sequence[str]) -> Sample:
        """Add members that were read without being hashed to a sample's `content`."""
        inputs = {name: sample.members[name] for name in members if name in sample.members}
        if inputs:  # A metric may choose the annotations of a class by its name.
            inputs[CLASSES_INPUT] = self._class_names_hash.encode()
        return add_inputs(sample, inputs)

    @cached_property
    def _renumbers_labels(self) -> bool:
        """Whether the labels are numbered otherwise than the outputs, and not matched by names."""
        is_mapped = self.classes.model_indices is not None and not self.data.has_own_names
        return is_mapped or self.data.class_outputs is not None or self.data.counts_labels_from_one

    def _find_output_of_number(self, label: int) -> int:
        """Convert a number like a label. A number that is no label is taken as an output."""
        label -= self.data.counts_labels_from_one
        if label not in (self.classes.model_indices or {}):
            return label
        return next(iter(self.classes.get_outputs(label)), -1)

    def load_image(self, ref: SampleRef) -> tuple[Sample, Tensor]:
        """Read a sample, decode its image and apply the model's preprocessing.

        The image is normalised and has the shape (C, H, W). An unreadable one raises `ValueError`.
        """
        sample = self.read_sample(ref)
        return sample, preprocess_sample(self.model, sample)

    def read_view(self, ref: SampleRef) -> View:
        """Read an image as the model sees it.

        A sample that cannot be read or decoded raises a `ValueError`.
        """
        sample, image_CHW = self.load_image(ref)
        draws = self.candidates and ImageDraws(self.candidates, sample)
        return View(image_CHW, self.model.preprocessing, sample, draws=draws)

    def list_avoided_classes(self, draw: Draw, sample: Sample, target: int) -> list[int | None]:
        """Return the classes for which an image makes a draw, one draw for each."""
        return [target if draw.is_for_mosaic else sample.label]

    def make_draws(
        self, view: View, sample: Sample, target: int, names: Collection[str]
    ) -> EngineCoroutine[tuple[View, str]]:
        """Return a view with the partners of its mosaic, and a `content` with the named draws."""
        draws, inputs = view.draws, {}
        if not (names and self.candidates and isinstance(draws, ImageDraws)):
            return view, sample.content
        for name in names:
            draw = self.draws[name]
            describing = draws.describe(draw, self.list_avoided_classes(draw, sample, target))
            inputs[name] = yield from self.candidates.move_to_threads(describing)
            if draw.is_for_mosaic:
                view = replace(view, partners=(yield from draws.draw(draw, target)))
        return view, add_inputs(sample, inputs).content

    def check_draws(self, sample: Sample, target: int, content: str) -> dict[str, bool]:
        """Return whether each draw that a stored row shares with this work is still the same.

        The result is empty for an image of another split.
        """
        stored = {name: x for name, x in split_content(content).items() if name in self.draws}
        if not (stored and self.candidates):
            return {}
        try:
            draws = ImageDraws(self.candidates, sample)
        except ValueError:
            return {}
        return {
            name: draws.matches(stored[name], draw, self.list_avoided_classes(draw, sample, target))
            for name, draw in self.draws.items()
            if name in stored
        }

    @property
    def needs_labels(self) -> bool:
        """Whether a row depends on the output for which a label stands."""
        metrics = self.metrics.values()
        return self.target == "label" or any(MetricTraits(x).reads_labels for x in metrics)

    def check_labels(self, refs: Iterable[SampleRef]) -> None:
        """Warn if needed labels have classes without an output, and check that labels exist.

        The samples are read only if the run explains the labels, or if `dataset.label` is not the
        default.

        `refs` are the first few samples. `UsageError` is raised if none of them has a label, or if
        labels are explained but no dataset class is a class of the model.
        """
        if self.classes.warning and self.needs_labels:
            if self.target == "label" and self.classes.has_no_common_class:
                raise UsageError(f"target=label: {self.classes.warning}")
            logger.warning("labels: %s", self.classes.warning)
        expects_labels = self.target == "label" or self.data.label != "cls"
        if expects_labels and self.answer is None:
            check_samples_have_labels(self.data, refs)

    def find_requested_class(
        self, sample: Sample, image_CHW: Tensor
    ) -> EngineCoroutine[int | None]:
        """Return `get_requested_class`, or run the model to find the class of a rank."""
        if rank := parse_rank(self.target):
            return (yield from find_class_of_rank(image_CHW, rank))
        return self.get_requested_class(sample)

    def get_requested_class(self, sample: Sample) -> int | None:
        """Return the class index that the setting `target` selects, or None if the model decides.

        A missing, ambiguous or negative label raises `ValueError`.
        """
        if isinstance(self.target, str) and self.target != "label":
            return None
        target = self.target if isinstance(self.target, int) else sample.label
        if target is None:
            raise ValueError("The sample has no label to explain. Use target=prediction.")
        if self.target == "label" and sample.same_name_labels:
            indices = " and ".join(map(str, (sample.label, *sample.same_name_labels)))
            raise ValueError(
                f"The sample's label is ambiguous, because it is the name of the classes {indices}."
                " Use target=prediction."
            )
        if target < 0:
            raise ValueError(
                f"Class {target} is not one of the model's classes. Correct the label, or use "
                "target=prediction."
            )
        return target

    def select_target(self, requested_class: int | None, prediction: int, n_classes: int) -> int:
        """Return the class to explain, once the model has classified the image.

        A requested class for which the model has no output raises `ValueError`.
        """
        target = prediction if requested_class is None else requested_class
        if target >= n_classes:
            raise ValueError(
                f"Class {target} is not one of the model's {n_classes} classes. Use a model that "
                "was trained on this dataset, or use target=prediction."
            )
        return target

    def build_failed_rows(
        self,
        shard: str,
        key: str,
        requested: RequestedRows,
        error: Exception | str,
        **columns: Any,
    ) -> list[Row]:
        """Build the rows that record a failure.

        The message of an unexpected exception is prefixed with its type, and an error in a plugin
        names its line. `columns` are the values that were determined before the failure, such as
        `label` and `content`.
        """
        is_expected = isinstance(error, str | UsageError) or type(error) is ValueError
        message = str(error) if is_expected else f"{type(error).__name__}: {error}"
        if isinstance(error, Exception):
            notice_error(error)
            if location := locate_plugin_error(error):
                message += f" (in {location})"
        failure = columns | {"status": "failed", "error": message}
        return [self.build_row(shard, key, name, facet) | failure for name, facet in requested]
