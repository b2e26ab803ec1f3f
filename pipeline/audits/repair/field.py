"""Add labelled images from the place of use to a repair, and say whether more would help."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Self

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import torch

from ...analysis.duplicates import find_copies, read_grey_picture
from ...analysis.report.image_reader import RunImageReader
from ...analysis.statistics.class_order import describe_better_order
from ...analysis.statistics.classifications import NO_CLASS
from ...analysis.statistics.intervals import estimate_mean
from ...analysis.statistics.units import ImageName, Units
from ...core.components import compute_fingerprint
from ...core.storage import RunDir
from ...data import build_dataset
from ...data.classes.class_matching import expand_class_spellings, match_class_names
from ...data.description import join_examples
from ...data.shards import Shards
from ...errors import UsageError
from ...models import Model
from ...studies.base.work import open_dataset_for_model
from ...studies.base.work.class_level import fit_class_level
from ..findings.base.step_runner import Session
from ..findings.results import StoredFindings
from ..findings.rows import ImageRecord
from ..findings.sampling import draw_sort_key, shuffle_images
from ..verdict.audited_data import inherit_reading, is_written_by_api
from .balanced_fit import BalancedSearch
from .cross_fitting import CrossFit
from .features import ImageFeatures
from .plan import FIELD_SHARD_PREFIX, N_FOLDS
from .rows import REPAIR
from .source import FindingsSource, compute_step

MIN_USEFUL_GAIN = 0.02
"""More field images are called likely to help if tripling them has gained this much accuracy."""


@dataclass(frozen=True, kw_only=True)
class FieldImages:
    """The labelled images from the place of use.

    Attributes:
        rows: Their rows of the step `field`. Each shard begins with `FIELD_SHARD_PREFIX`.
        records: The same images, in a random order.
        units: The audit's units, and the copies among these and the audited images.
        notes: Sentences on the images that were left out.
    """

    data: Shards
    rows: pa.Table
    records: Sequence[ImageRecord]
    units: Units
    notes: Sequence[str]

    @classmethod
    def compute(
        cls,
        dataset: Mapping[str, Any],
        source: FindingsSource,
        session: Session,
        settings: Mapping[str, Any],
        model: Model,
        max_images: int,
        label_check: str,
    ) -> Self:
        """Let the workers compute the features of the dataset that `field=<path>` names.

        Raises:
            UsageError: If it cannot be read like the audited images, has no usable label, or seems
                to have its classes in another order.
        """
        stored = source.stored
        if not is_written_by_api(dataset, source.run.out):
            check_raw_images_will_do(source)
        dataset = _match_classes(inherit_reading(settings, dataset, "field"), settings, model)
        field_settings = {**settings, "dataset": dataset}
        data = build_dataset(field_settings)
        names = [(ref.shard, ref.key) for ref in data.index()]
        notes = []
        if len(names) > max_images:
            notes.append(f"A random {max_images} of the {len(names)} field images were used.")
            names = sorted(names, key=lambda name: draw_sort_key("field", *name))[:max_images]
        print("Computing the features of the field images ...", flush=True)
        step_input = {"images": compute_fingerprint([names, dataset])}
        rows = compute_step(session, field_settings, "field", names, step_input)
        rows = rows.filter(pc.field("label") >= 0)
        if not len(rows):
            raise UsageError(
                "field: None of these images is labelled with a class of the model. Give a folder "
                "for each class, or a list with labels, as for the audit."
            )
        if n_left_out := len(names) - len(rows):
            notes.append(f"{n_left_out} field images have no label or failed, and were left out.")
        notes += _check_class_order(rows, model, label_check)
        run = RunDir(settings["out"], REPAIR)
        own_settings = run.index_stored_settings()[rows["fingerprint"][0].as_py()]
        reader = RunImageReader(run, own_settings, settings["plugins"])
        shards = [FIELD_SHARD_PREFIX + shard for shard in rows["shard"].to_pylist()]
        rows = rows.set_column(rows.column_names.index("shard"), "shard", [shards])
        described = rows.select(["shard", "key", "content", "label"]).to_pylist()
        records = [ImageRecord(**row, prediction=NO_CLASS, cells="") for row in described]
        known = stored.units
        copies = [*known.copies, *_find_copies(rows, reader, stored)]
        return cls(
            data=data,
            rows=rows,
            records=shuffle_images(records, "field"),
            units=Units(copies, known.subjects),
            notes=notes,
        )


def check_raw_images_will_do(source: FindingsSource) -> None:
    """Raise UsageError if the audit seems to have read the results of a caller's transform."""
    reader, audited = source.stored.image_reader, source.settings["dataset"]
    assert reader is not None
    _, height, width = reader.preprocessing["input_size"]
    sizes = pc.unique(source.stored.evidence["pixels"]).to_pylist()
    is_written = is_written_by_api(audited, source.run.out) and not audited.get("image_root")
    if is_written and sizes == [height * width]:
        raise UsageError(
            "field: The audit has read the results of your own transform, which these images need "
            "too. Pass both to pixel_quorum.repair, as field= and transform=."
        )


def _check_class_order(rows: pa.Table, model: Model, label_check: str) -> list[str]:
    """Return a warning, or raise UsageError, if the labels seem to stand for other outputs."""
    if label_check == "skip":
        return []
    features_ND = torch.tensor(
        [views[0] for views in rows["features"].to_pylist()], dtype=model.dtype
    )
    with torch.inference_mode():
        prediction_N = model.classify(features_ND.to(model.device)).argmax(1).cpu().numpy()
    if not (doubt := describe_better_order(rows["label"].to_numpy(), prediction_N)):
        return []
    if label_check == "stop":
        raise UsageError(
            f"field: {doubt} Label these images as the audited ones are labelled. If their labels "
            "are right, and the model fails this badly on them, add label_check=warn."
        )
    return [f"The labels of the field images are in doubt. {doubt}"]


def _match_classes(
    dataset: Mapping[str, Any], settings: Mapping[str, Any], model: Model
) -> dict[str, Any]:
    """Give each class the output that its name has in the audit, even if classes are missing."""
    audited, classes, _ = open_dataset_for_model(settings, model)
    data = fit_class_level(build_dataset({**settings, "dataset": dataset}), model)
    names = data.names()
    if names and not classes.names:
        is_numbered_by_caller = is_written_by_api(dataset, settings.get("source", settings["out"]))
        must_match_labels = not is_numbered_by_caller and bool((audited.read_labels() >= 0).any())
        return {**dataset, **_match_unnamed_outputs(names, model.n_classes, must_match_labels)}
    if not names or names == replace(audited, class_names=None).names():
        inherited = ("class_names", "class_outputs")
        return {**dataset, **{name: settings["dataset"].get(name) for name in inherited}}
    audited_names = audited.names() or []
    to_outputs = classes.model_indices or {label: (label,) for label in range(len(audited_names))}
    labels, own_outputs = (
        match_class_names(names, expand_class_spellings(known))
        for known in (audited_names, classes.names)
    )
    outputs = [
        (to_outputs.get(label[0], ()) if label else own)[:1]
        for label, own in zip(labels, own_outputs, strict=True)
    ]
    unknown = [name for name, output in zip(names, outputs, strict=True) if name and not output]
    if unknown:
        raise UsageError(
            f"field: The audit has no class called {join_examples(unknown, 5)}. Name the classes "
            f"as the audit does: {join_examples(list(audited_names or classes.names), 10)}."
        )
    return {**dataset, "class_outputs": [output[0] if output else -1 for output in outputs]}


def _match_unnamed_outputs(
    names: Sequence[str], n_outputs: int, must_match_labels: bool
) -> dict[str, Any]:
    """Return the dataset settings that give named classes the outputs of an audit without names.

    Names are numbered by the alphabet. If the audit has labels, these need not follow that order.
    """
    if all(map(str.isdecimal, names)):
        outputs = list(map(int, names))
        return {"class_outputs": outputs} if must_match_labels and max(outputs) < n_outputs else {}
    if len(names) != n_outputs or (must_match_labels and list(names) == sorted(names)):
        raise UsageError(
            f"field: The audit's classes have no names, so nothing says which of the {n_outputs} "
            f"outputs {join_examples(names, 5)} are. Name these classes by the numbers of their "
            "outputs, or audit again with dataset.class_names=<file>."
        )
    return {}


def _find_copies(
    rows: pa.Table, reader: RunImageReader, stored: StoredFindings
) -> list[list[ImageName]]:
    """Group the copies among the field images and the audited images together."""
    if not stored.manifest.get("options", {}).get("duplicates", True):
        return []

    def read(image: ImageName) -> np.ndarray:
        shard, key = image
        if shard.startswith(FIELD_SHARD_PREFIX):
            return read_grey_picture(reader, (shard.removeprefix(FIELD_SHARD_PREFIX), key))
        assert stored.image_reader is not None
        return read_grey_picture(stored.image_reader, image)

    columns = ["shard", "key", "label", "thumbnail"]
    audited = stored.evidence.select(columns).filter(pc.field("thumbnail").is_valid())
    both = pa.concat_tables([rows.select(columns), audited], promote_options="permissive")
    return find_copies(both, read)


def describe_learning_curve(search: BalancedSearch, fit: CrossFit, images: ImageFeatures) -> str:
    """Compare the fit to three folds of the field images with fits to one, on the fourth fold."""
    is_field_N, features_ND = images.is_field_N, images.views_NVD[:, 0]
    few_N, many_N = torch.zeros(2, len(is_field_N), dtype=torch.float64)
    for fold in range(N_FOLDS):
        is_judged_N = is_field_N & (images.fold_N == fold)
        others = [other for other in range(N_FOLDS) if other != fold]
        for used, hit_N, share in [(others, many_N, 1), *(([x], few_N, 1 / 3) for x in others)]:
            is_used_N = torch.isin(images.fold_N, torch.tensor(used))
            fitted = images.select(torch.where(is_field_N, is_used_N, images.fold_N != fold))
            layer = search.fit_candidate(fitted, fit.candidate)
            class_B = layer.compute_logits(features_ND[is_judged_N]).argmax(1)
            hit_N[is_judged_N] += share * (class_B == images.class_N[is_judged_N])
    few_B, many_B = few_N[is_field_N].numpy(), many_N[is_field_N].numpy()
    gain = estimate_mean(many_B - few_B, images.unit_N[is_field_N].numpy())
    n_few = round(len(few_B) / N_FOLDS)
    advice = "More such images are likely to help"
    if gain.mean < MIN_USEFUL_GAIN:
        is_flat = np.isfinite(gain.high) and gain.high < 2 * MIN_USEFUL_GAIN
        advice = (
            "More such images are unlikely to help the last layer"
            if is_flat
            else "These images do not show whether more of them would help"
        )
    return (
        f"{advice}: fitted to about {n_few} of them, the layer is right on {few_B.mean():.0%} of "
        f"the others, and fitted to {len(few_B) - n_few}, on {many_B.mean():.0%}."
    )
