"""Find a result whose rows would all fail for lack of an input, without running the model."""

from dataclasses import replace

from ..attribution.methods.stored_heatmaps import find_stored_heatmaps
from ..attribution.metrics.boxes import Boxes
from ..core.system.error_messages import end_sentence, format_one_line
from ..data import Sample
from ..errors import UsageError
from ..studies.base.work.samples import iter_spread_refs
from ..studies.base.work.targets import get_requested_class, select_target
from .work import CurvesWork

N_TRIED_IMAGES = 256


def check_some_rows_succeed(work: CurvesWork) -> None:
    """Raise UsageError if no image of a sample has all that one of the results needs."""
    first_errors: dict[str, ValueError] = {}
    pending, n_tried = set(work.results), 0
    for ref in iter_spread_refs(work.data, N_TRIED_IMAGES):
        n_tried += 1
        for key in sorted(pending):
            try:
                _read_inputs(work, work.read_sample(ref), key)
                pending.remove(key)
            except ValueError as error:
                first_errors.setdefault(key, error)
        if not pending:
            return
    if first_errors:
        key = min(pending)
        method, scoring = work.results[key]
        raise UsageError(
            f"The rows of {method} under the metric {scoring.metric_list.name} would fail for all "
            f"{n_tried} sampled images. {end_sentence(format_one_line(first_errors[key]))}"
        )


def _read_inputs(work: CurvesWork, sample: Sample, key: str) -> None:
    """Read the target, the stored heatmaps, the masks and the boxes, or raise ValueError."""
    method, scoring = work.results[key]
    target = get_requested_class(work.target, sample) if work.answer is None else None
    if target is not None:
        select_target(target, target, work.model.n_classes)
    for stored in find_stored_heatmaps(work.methods[method]):
        stored.raise_stored_error(sample)
    sample = work.add_result_inputs(sample, key)
    if isinstance(metric := scoring.metric, Boxes):
        if target is None:  # Any box may be that of the prediction.
            metric = replace(metric, classes="all")
        metric.mark_object(sample, target or 0, work.model.preprocessing)
