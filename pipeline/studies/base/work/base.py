"""The base class of the computation that a study performs for one image.

A worker handles each image in two steps. `Work.prepare_image` runs on a reader thread and does not
use the model. `Work.compute_rows` is a coroutine that the engine drives, so that the forward passes
of many images share a batch.

Other objects answer the questions that a run asks before its first image: `WorkIdentity` describes
the rows, `WorkChecks` tests the settings and the inputs, and `WorkCosts` estimates the costs.
"""

from collections.abc import Collection, Generator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, ClassVar, Self

import torch
from torch import Tensor

from ....core.components import compute_fingerprint
from ....core.components.plugin_errors import locate_plugin_error
from ....core.components.user_code.debugging import notice_error
from ....core.storage import RowKind, RunDir
from ....data import Sample, SampleRef
from ....data.content import add_inputs
from ....data.shards import Shards
from ....errors import UsageError
from ....inference.answers import Answer
from ....inference.engine import ObjectRows, Request, Task
from ....inference.game.session import EngineCoroutine
from ....inference.players import View
from ....models import Model
from ....models.outputs import describe_non_finite_logits
from .candidates import Candidates
from .class_matching import ClassMatch
from .draws import Draw, ImageDraws
from .forward import ForwardProgram
from .identity import WorkIdentity
from .loading import load_configured_model, open_dataset_for_model, preprocess_sample
from .samples import match_sample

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

    @cached_property
    def identity(self) -> WorkIdentity:
        """What a run requests of its directory, and by what it recognises stored rows."""
        return WorkIdentity(
            data=self.data,
            classes=self.classes,
            fingerprints=self.fingerprints,
            order_fingerprints=self.order_fingerprints,
            expected_rows=self.expected_rows,
            draws=tuple(self.draws),
            candidates=self.candidates,
            input_stamps=self.stamp_external_inputs(),
        )

    @property
    def metrics(self) -> Mapping[str, Any]:
        """The metrics that score the rows, by their names. Only the main job has any."""
        return {}

    def with_kept_heatmaps(self, run: RunDir) -> Self:
        """Return a work that keeps expensive heatmaps in a directory. Only the main job does."""
        return self

    def load_helper_networks(self) -> None:
        """Load any network that the rows need besides the model. A worker calls this first."""

    def release_device_memory(self) -> None:
        """Free what the work has put on a GPU besides the model. A worker calls this at the end."""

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
        sample = self.data.read(ref, *members)
        return match_sample(sample, self.data, self.classes, has_class_target=self.answer is None)

    def stamp_external_inputs(self) -> list[object]:
        """Return values that change with the files outside the shards that `read_sample` reads.

        When they change, the stored rows are compared with their samples.
        """
        return []

    def add_result_inputs(self, sample: Sample, key: str, target: int | None = None) -> Sample:
        """Add to a sample's `content` what only one result reads, such as its metric's boxes.

        `target` is the explained class, once it is known.
        """
        return sample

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
