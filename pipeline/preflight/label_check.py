"""Resolve the facts of a set-up once its model and its data are loaded, before any long work.

- `unstated` asks for the preprocessing and the kind of output, if nobody has stated them.
- A stated fact stands, unless another set-up is conclusively better on labelled images.
- A guessed order of the classes needs the support of these images. An order that no result needs
  never stops a command: if it does not fit, the labels are not used.
"""

import json
import logging
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from ..analysis.statistics.label_fit import OVERRULING_ADVICE
from ..core.class_ranks import parse_rank
from ..core.facts import OWN_TRANSFORM, UNUSED_DEFAULTS_KEY
from ..core.system.fact_lines import print_facts
from ..data.shards import Shards
from ..errors import UsageError
from ..models import Model
from ..studies.base.registry import build_checks
from ..studies.base.work import Work, match_dataset
from ..studies.base.work.class_matching import describe_match, describe_surplus_classes
from . import doubts
from .classified_sample import ClassifiedSample
from .input_scale import describe_other_normalisation, describe_wrong_scale
from .label_agreement import IMAGES_PER_STEP, Alternative, find_better_setup
from .label_shift import find_shift
from .options import CheckOptions
from .unstated import iter_stored_setups, require_statements

logger = logging.getLogger(__name__)

MIN_MISSED_FACES = 16


@dataclass(frozen=True, kw_only=True)
class LabelCheck:
    """What the labelled images have shown about a set-up.

    Attributes:
        facts: How the labels are matched, and the accuracy, by topic.
        question: Why the results may be wrong, with the setting that decides it.
        stops: Whether the question stops the command. Otherwise it is a warning.
        alternative: A set-up that is far better than the configured one, if there is any.
        misfit: Why labels that no result needs are not used, if they are not.
        has_unused_defaults: Whether the preprocessing has unstated values that change no image.
    """

    facts: dict[str, str] = field(default_factory=dict)
    question: str = ""
    stops: bool = False
    alternative: Alternative | None = None
    misfit: str = ""
    has_unused_defaults: bool = False

    def build_error(self) -> UsageError:
        """Return the error that stops a command."""
        return UsageError(f"{self.question} {OVERRULING_ADVICE}")

    def update_settings(self, settings: Mapping[str, Any]) -> dict[str, Any]:
        """Return the settings through which the workers and the stored rows learn the outcome."""
        changes: dict[str, Any] = {UNUSED_DEFAULTS_KEY: True} if self.has_unused_defaults else {}
        if self.misfit:
            changes["dataset"] = {**settings["dataset"], "class_outputs": []}
        return {**settings, **changes}

    def announce(self) -> None:
        """Say how the labels are used and warn of an open question, or else raise UsageError."""
        if self.stops:
            raise self.build_error()
        if "labels" in self.facts:
            accuracy = self.facts.get("accuracy")
            accuracy = f" The accuracy is {accuracy}." if accuracy else ""
            print_facts(f"labels: {self.facts['labels']}{accuracy}")
        if self.question:
            logger.warning("%s", self.question)


def needs_class_order(options: CheckOptions, work: Work) -> bool:
    """Check whether the rows or a verdict read labels, or whether the target is a class's name."""
    target = str(options.matching.target)
    is_named = target != "prediction" and not (target.isdigit() or parse_rank(target))
    return build_checks(work).needs_labels or is_named or options.judges_model


def resolve_facts(
    options: CheckOptions, model: Model, data: Shards, *, needs_labels: bool
) -> LabelCheck:
    """Check a command's set-up, with regard to its selection and to its run directory."""
    has_unused_defaults = require_statements(options, model, data)
    result = check_labels(options, model, data, needs_labels=needs_labels)
    if (result.stops or result.misfit) and data.keys is not None:
        # A list of keys may select the model's mistakes, on which any change is an improvement.
        result = check_labels(options, model, replace(data, keys=None), needs_labels=needs_labels)
    # A verdict is a gate, so what an earlier command was allowed to do does not carry over.
    is_objection = (result.stops or result.misfit) and not options.judges_model
    if is_objection and _was_overruled(options.out, model, data):
        options = replace(options, mode="warn")
        result = check_labels(options, model, data, needs_labels=needs_labels)
    if result.misfit and not result.alternative:  # Such labels do not settle the kind of output.
        options = replace(options, judges_model=False)
        require_statements(options, model, replace(data, class_outputs=[]))
    return replace(result, has_unused_defaults=has_unused_defaults)


def check_labels(
    options: CheckOptions, model: Model, data: Shards, *, needs_labels: bool = False
) -> LabelCheck:
    """Test the facts that are needed. `needs_labels` says whether that includes the class order."""
    if not options.matching.explains_classes or model.output == "scalar":
        return LabelCheck()
    data, model, classes = match_dataset(options.matching, data, model)
    # All rows of a table were compared with the labels on reading.
    is_table = not model.has_network
    match = {} if is_table else {"labels": describe_match(data, model, classes)}
    if options.mode == "skip":
        return LabelCheck(facts=match if data.has_own_names else {})
    if is_table:
        result = LabelCheck(question=describe_surplus_classes(data, model), stops=True)
    else:
        sample = ClassifiedSample(model, data, options.threshold)
        result = _measure(options, sample, needs_labels=needs_labels)
        if result.misfit:
            result = replace(result, facts={"labels": f"They are not used. {result.misfit}"})
        elif len(sample) or sample.size_by_label:
            result = replace(result, facts=match | _describe_accuracy(sample))
    return replace(result, stops=result.stops and bool(result.question) and options.mode == "stop")


def _measure(options: CheckOptions, sample: ClassifiedSample, *, needs_labels: bool) -> LabelCheck:
    """Classify a sample, and decide the order of the classes and then the preprocessing."""
    model, judges_model = sample.model, options.judges_model
    is_untrained = options.is_untrained
    misfit = doubts.describe_impossible_labels(
        sample, counts_classes=judges_model or not is_untrained
    )
    sample.grow(IMAGES_PER_STEP, [])
    # A command that judges the model reports that it is at chance.
    if not (is_untrained or (judges_model and len(sample))) and (
        question := doubts.doubt_head(sample)
    ):
        return LabelCheck(question=question, stops=True)
    inputs = sample.list_inputs()
    swapped_colours = "" if is_untrained or misfit else doubts.doubt_colours(sample)
    better = None if is_untrained or misfit else _find_alternative(options, sample)
    if not (better or misfit) and options.explains_labels:
        misfit = "" if is_untrained and len(sample) else _describe_unknown_people(sample)
    if not (is_untrained or misfit):
        misfit = doubts.doubt_order(
            sample, better, is_needed=needs_labels, judges_model=judges_model
        )
    is_explained = (better and better.is_conclusive) or is_untrained or judges_model
    is_explained = is_explained or doubts.is_accurate(sample)
    if not is_explained and (question := describe_wrong_scale(model, inputs)):
        return LabelCheck(question=question, stops=True)
    is_callers = model.sources.get("mean") == OWN_TRANSFORM and not model.palette
    if is_callers and (question := describe_other_normalisation(model, model.preprocessing)):
        return LabelCheck(question=question, stops=True)

    result = LabelCheck(alternative=better, stops=True)
    if misfit:
        # With `warn`, labels are kept at the user's wish, and the accuracy then depends on them.
        is_question = needs_labels or options.mode == "warn"
        return replace(result, question=misfit) if is_question else replace(result, misfit=misfit)
    # Rows that explain the wrong class are worthless, so less evidence suffices for them.
    is_certain = better and better.is_flawless and better.is_significant
    if better and (better.is_conclusive or (is_certain and options.explains_labels)):
        return replace(result, question=f"{better.describe()} {better.fix}")
    if swapped_colours:
        return replace(result, question=swapped_colours)
    if not (is_untrained or judges_model or better) and (question := doubts.doubt_weights(sample)):
        return replace(result, question=question)
    if better and better.is_significant and (better.variant or needs_labels):
        return replace(result, question=f"{better.describe()} {better.fix}", stops=False)
    return result


def _find_alternative(options: CheckOptions, sample: ClassifiedSample) -> Alternative | None:
    """Return the shift, the order or the preprocessing that fits the labels far better, if any."""
    shift, may_have_gaps = find_shift(sample)
    if shift and not may_have_gaps:
        return shift
    # A published release states its own preprocessing.
    is_release = sample.model.has_imagenet_classes and not options.has_given_preprocessing
    other = find_better_setup(sample, tries_preprocessing=not is_release)
    return other if shift is None or (other and other.is_conclusive) else shift


def _describe_accuracy(sample: ClassifiedSample) -> dict[str, str]:
    if not len(sample):
        return {}
    n_correct = sample.count_predicted_labels()
    counts = f"{n_correct} of {len(sample)} sampled images are correct"
    if sample.model.output == "sigmoid":
        counts += ", judged by each label's own sigmoid"
    return {"accuracy": f"{n_correct / len(sample):.3f}; {counts}"}


def _was_overruled(out: str, model: Model, data: Shards) -> bool:
    """Return whether the user has overruled the check for stored rows of the same set-up."""
    return any(
        stored.dataset.get("class_outputs") == data.class_outputs and stored.label_check != "stop"
        for stored in iter_stored_setups(out, model, data)
    )


def _describe_unknown_people(sample: ClassifiedSample) -> str:
    """Return a message if the model has no class for any sampled person, or misses every face."""
    if len(sample):
        is_unknown = len(sample) >= MIN_MISSED_FACES and not sample.mark_correct().any()
    else:
        is_unknown = not sample.failures
    if not (is_unknown and _are_labels_people(sample.data)):
        return ""
    return (
        "The model knows none of the people in a sample of these images. The official splits of "
        "CelebA and VGGFace2 share no person. Pack the faces with source.held_out=0.2, which "
        "splits each person's images, and use a model of that training split."
    )


def _are_labels_people(data: Shards) -> bool:
    """Return whether the first sample's class is its identity, as the readers of faces write it."""
    try:
        record = json.loads(data.read(next(data.index()), ["json"]).members["json"])
        return record["class_name"] in (record["identity"], record["attributes"].get("name"))
    except ValueError, KeyError, TypeError, AttributeError, StopIteration:
        return False
