"""Check a model and a data set on a few images for the usual mistakes before a run.

Softmax, end points of the maskings, channel order, normalisation, crop, labels, features. Another
way of reading the same images is warned of where its gain in log-probability is larger than under
all but one in twenty random choices of each image's sign. On 10 times 16 ImageNet images
EfficientNet-Lite0 read in BGR is noticed 7 times, read with ImageNet's mean 7 times, and never
doubted read rightly. On 12 times 16 it is told 7 times of another crop where images lie whole in
borders, ResNet-18 6 times, and neither ever with the crop of its release.
"""

import time
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from types import MappingProxyType
from typing import Any

import torch
from torch import Tensor

from pipeline.answers import Answer, attach_question
from pipeline.components import get_component_name
from pipeline.data import Sample, SampleRef
from pipeline.data.class_matching import remap_sample_label
from pipeline.data.shards import Shards
from pipeline.engine import Engine
from pipeline.errors import UsageError
from pipeline.game.session import EngineCoroutine, ImageSession
from pipeline.masking import Masking
from pipeline.methods.planted import PlantedScenes, measure_localisation, plant_images
from pipeline.models import Model
from pipeline.models.layers import make_example_image
from pipeline.models.questions import YES_CLASS, Question
from pipeline.players import View
from pipeline.preflight.preprocessing import (
    FEWEST,
    LEVEL,
    CheckBatch,
    compare_preprocessing,
    compute_sign_flip_p_value,
)
from pipeline.preflight.preprocessing import NORMALISATIONS as NORMALISATIONS
from pipeline.report.tables import format_text_table
from pipeline.studies import work
from pipeline.studies.work import match_classes, preprocess_sample
from pipeline.system.failures import format_failure_reasons

UNIFORM = 0.95
"""Mean entropy of the softmax, as a share of log K, from which on it hardly prefers any class."""
SATURATED = 0.99
"""Mean probability of the prediction from which on most images have all of it."""
PATIENCE_S = 1.0
FORWARDS = 8
KEPT = 0.25
"""Share of the prediction's probability above chance that may be left with everything hidden."""
NOISE = (
    "its maps do not find a photograph in a grey image (hotter there {:.2f} of the time, by chance "
    "0.50): for this model they may be noise; choose another method"
)
ALIKE = (
    "of two photographs, its maps do not find the one whose class is explained (hotter there "
    "{:.2f} of the time, by chance 0.50): for this model they say little of the class; choose "
    "another method"
)


@dataclass(kw_only=True)
class CheckReport:
    """`facts`: name and what was found; `tables`: of texts; `warnings`: one line each."""

    facts: dict[str, str] = field(default_factory=dict)
    tables: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def format_text(self) -> str:
        """Facts, tables, warnings."""
        wide = max(map(len, self.facts))
        facts = "\n".join(f"{name.ljust(wide)}  {found}" for name, found in self.facts.items())
        warnings = "\n".join(f"warning: {said}" for said in self.warnings)
        return "\n\n".join([facts, *self.tables, warnings or "no warnings"])


def check_model_and_data(
    model: Model,
    data: Shards,
    refs: Iterable[SampleRef],
    *,
    maskings: Sequence[Masking],
    images: int,
    methods: Mapping[str, Any] = MappingProxyType({}),
    answer: Answer | None = None,
    target: str = "prediction",
    quick: bool = False,
) -> CheckReport:
    """Look at the first `images` readable ones, and at what maps of `methods` find in them.
    `answer`, `target`: what is explained, as settings say it; `quick`: only what a forward an image
    tells. Raises UsageError where there are none, and where a masking does not suit the model."""
    _ = model.transform  # refused where no image can be read
    known = match_classes(data, model, explains_classes=answer is None)
    members = getattr(answer, "members", ()) if target == "label" else ()
    samples, x_BCHW = _read(model, data, refs, images, members)
    if known.model_indices is not None:
        samples = [remap_sample_label(one, known.model_indices) for one in samples]
    checked = CheckBatch(
        x_BCHW=x_BCHW,
        labels_B=torch.tensor([-1 if one.label is None else one.label for one in samples]),
        samples=samples,
        model=model,
        answer=answer,
        target=work.resolve_target_setting({"target": target}, known.names),
    )
    report, logits_BK = CheckReport(), checked.logits(checked.x_BCHW)
    _preprocessing(report, checked)
    if answer is not None:
        _answers(report, checked)
    elif model.output != "scalar":
        _labels(report, checked, logits_BK)
        if known.warning and not quick:  # which a run tells by itself
            report.warnings.append(known.warning)
    _features(report, checked)
    if model.output != "softmax":  # what follows compares classes that exclude each other
        report.facts["output"] = model.output
        return report
    if answer is None:
        _softmax(report, logits_BK)
    if quick:
        return report
    _ends(report, checked, maskings, logits_BK)
    table, doubts = compare_preprocessing(checked, logits_BK)
    report.tables.append(table)
    report.warnings += doubts
    _maps(report, checked, methods)
    return report


def measure_seconds_per_forward(model: Model) -> float:
    """On its device, in a batch of FORWARDS: the least of several, since others may be at work."""
    x_BCHW = make_example_image(model.preprocessing["input_size"])[:1].expand(FORWARDS, -1, -1, -1)
    x_BCHW, tried = x_BCHW.to(model.device, model.dtype), list[float]()
    with torch.inference_mode():
        while len(tried) < 2 or sum(tried) < PATIENCE_S:
            begun = time.monotonic()
            model.logits(x_BCHW)
            tried.append(time.monotonic() - begun)
    return min(tried) / FORWARDS


def _read(
    model: Model, data: Shards, refs: Iterable[SampleRef], images: int, members: Sequence[str]
) -> tuple[list[Sample], Tensor]:
    """So many readable images, as samples and as the model sees them."""
    samples, inputs = list[Sample](), list[Tensor]()
    for ref in refs:
        with suppress(ValueError):
            sample = data.read(ref, members)
            inputs.append(preprocess_sample(model, sample))
            samples.append(sample)
        if len(samples) == images:
            break
    if not samples:
        raise UsageError("dataset.shards: none of the images can be read")
    return samples, torch.stack(inputs)


def _preprocessing(report: CheckReport, checked: CheckBatch) -> None:
    known = checked.model.preprocessing
    size = " x ".join(map(str, known["input_size"]))
    crop = f"crop {known['crop_pct']:g} {known['crop_mode']}"
    mean, std = (" ".join(f"{value:.3f}" for value in known[name]) for name in ("mean", "std"))
    report.facts |= {
        "model": f"{checked.model.name}, weights {checked.model.weights_hash[:8]}",
        "images": f"{len(checked.x_BCHW)}, {int((checked.labels_B >= 0).sum())} of them labelled",
        "input": f"{size}, {known['interpolation']}, {crop}",
        "mean, std": f"{mean}; {std}",
    }


def _answers(report: CheckReport, checked: CheckBatch) -> None:
    """What is explained instead of a class, and where there is none."""
    lost = Counter(str(one) for one in checked.asked if isinstance(one, ValueError))
    count, name = len(checked.asked), get_component_name(checked.answer)
    report.facts["answer"] = f"{name}; {count - lost.total()} of {count} images have one"
    if lost:
        report.warnings.append(
            f"answer: {lost.total()} images have none: {format_failure_reasons(lost)}"
        )


def _labels(report: CheckReport, checked: CheckBatch, logits_BK: Tensor) -> None:
    classes, labels_L = logits_BK.shape[1], checked.labels_B[checked.labels_B >= 0]
    said = "no labels"
    if len(labels_L):
        said = f"labels from {int(labels_L.min())} to {int(labels_L.max())}"
        if labels_L.max() >= classes:
            report.warnings.append(
                f"label {int(labels_L.max())} is none of the model's {classes} classes: check "
                "dataset.label, and num_classes or the rows of the prototypes"
            )
    report.facts["classes"] = f"{classes}; {said}"


def _softmax(report: CheckReport, logits_BK: Tensor) -> None:
    probability_BK = logits_BK.softmax(1)
    top = float(probability_BK.amax(1).mean())
    entropy_B = torch.special.entr(probability_BK).sum(1)
    entropy = float(entropy_B.mean() / torch.tensor(logits_BK.shape[1]).log())
    report.facts["softmax"] = f"largest probability {top:.3f}, entropy {entropy:.3f} of log K"
    if entropy > UNIFORM:
        report.warnings.append(
            f"near-uniform softmax (entropy {entropy:.3f} of log K): scale the prototypes "
            "(model.scale, for CLIP 100), or the weights are not trained"
        )
    elif top > SATURATED:
        report.warnings.append(
            f"saturated softmax (largest probability {top:.4f}): curves of probabilities are "
            "steps; lower the scale of the prototypes, or read log-odds"
        )


def _features(report: CheckReport, checked: CheckBatch) -> None:
    model = checked.model
    report.facts["features"] = (
        f"{model.n_features} numbers, then one linear classifier"
        if model.has_features
        else "none: the network does not end in one linear classifier"
    )
    if getattr(model.module, "one_at_a_time", False):
        report.warnings.append(
            "images are asked about one at a time, which is slow: the network reads no batches, or "
            "answers by all images of one"
        )
    try:
        report.facts["CAM layer"] = model.feature_layer
    except UsageError as error:
        report.facts["CAM layer"] = f"none: {error}"


def _ends(
    report: CheckReport, checked: CheckBatch, maskings: Sequence[Masking], logits_BK: Tensor
) -> None:
    """v of everything and of nothing, as probability and log-odds of what is explained."""
    there = [i for i, one in enumerate(checked.asked) if not isinstance(one, ValueError)]
    if not there:
        return
    p_BK, chance = logits_BK[there].softmax(1), 0.0 if checked.answer else 1 / logits_BK.shape[1]
    full, cells = float((p_BK[:, YES_CLASS] if checked.answer else p_BK.amax(1)).mean()), []
    for masking in maskings:
        name = get_component_name(masking)
        tasks = [_played(checked, i, masking) for i in there]
        found = torch.tensor(list(Engine(checked.model).run(tasks, in_flight=len(tasks)))).double()
        empty = float(found.sigmoid().mean(0)[0])  # log-odds to probabilities
        odds = found.mean(0).tolist()
        cells.append([name, f"{full:.3f}", f"{empty:.3f}", f"{odds[1]:.2f}", f"{odds[0]:.2f}"])
        if empty - chance > max(0.02, KEPT * (full - chance)):
            report.warnings.append(
                f"{name}: with everything hidden the prediction keeps {empty:.3f} of {full:.3f} "
                f"(chance is {chance:.3f}): the masking leaves the class visible, or the "
                "model prefers it whatever it sees; curves begin that high"
            )
    heads = ["masking", "p, all", "p, none", "log-odds, all", "log-odds, none"]
    report.tables.append(f"{format_text_table(heads, cells)}\nchance is {chance:.3f}")


def _played(checked: CheckBatch, i: int, masking: Masking) -> EngineCoroutine[list[float]]:
    """Log-odds of what is explained with nothing and with everything visible."""
    model, question = checked.model, checked.asked[i]
    one_HW = torch.zeros(model.input_hw, dtype=torch.long)
    session = ImageSession(model, View(checked.x_BCHW[i], model.preprocessing), one_HW, "")

    def play(target: int | None) -> EngineCoroutine[list[float]]:
        yield from session.evaluate_full_image(masking, target)
        return (yield from session.open_game(masking)).ends.value_C.tolist()

    return (
        attach_question(question, play(YES_CLASS)) if isinstance(question, Question) else play(None)
    )


def _maps(report: CheckReport, checked: CheckBatch, methods: Mapping[str, Any]) -> None:
    """Whether they find a photograph in a grey image, and tell it from another one."""
    x_BCHW = checked.x_BCHW
    scene, asked = plant_images(x_BCHW), ()
    if checked.answer is None:
        targets = checked.logits(scene.image_BCHW).argmax(1).tolist()
        pairs = []  # of an image and the next one that is seen as another class
        for i, target in enumerate(targets):
            following = (*range(i + 1, len(targets)), *range(i))
            pairs += [(i, j) for j in following if targets[j] != target][:1]
    else:  # what the model itself finds there
        posed = replace(checked, x_BCHW=scene.image_BCHW, target="prediction").asked
        there = [i for i, one in enumerate(posed) if isinstance(one, Question)]
        scene, asked = PlantedScenes(*(one[there] for one in scene)), [posed[i] for i in there]
        targets, pairs = [YES_CLASS] * len(there), []
    if len(targets) < FEWEST:
        return
    found, cells = dict(measure_localisation(checked.model, methods, scene, targets, asked)), []
    told: dict[str, Tensor | str] = {}
    if len(pairs) >= FEWEST:
        own, others = (list(one) for one in zip(*pairs, strict=True))
        both = plant_images(x_BCHW[own], x_BCHW[others])
        told = dict(measure_localisation(checked.model, methods, both, [targets[i] for i in own]))
    for name, share_B in found.items():
        if isinstance(share_B, str):
            report.warnings.append(share_B)
            continue
        line, doubts = [name], (NOISE, ALIKE)
        for shares, said in zip((share_B, told.get(name)), doubts, strict=True):
            if not isinstance(shares, Tensor):
                line += ["-", "-"]
                continue
            mean, p = float(shares.mean()), compute_sign_flip_p_value(shares - 0.5)
            line += [f"{mean:.3f}", f"{p:.3f}"]
            if p >= LEVEL:
                report.warnings.append(f"{name}: {said.format(mean)}")
                break
        cells.append(line + ["-"] * (5 - len(line)))
    if cells:
        heads = ["maps", "photograph hotter than grey", "by chance", "than another", "by chance"]
        report.tables.append(format_text_table(heads, cells))
