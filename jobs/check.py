"""Check a model and a dataset for common mistakes on a few images, before you start a run.

The command writes no files. It prints:

- the statement with which a run begins: its images, its input, its target and its masking;
- how confident the softmax is, and whether the labels fit the model's classes;
- how much of the prediction remains when each masking hides the whole image;
- whether the model does better with another class order, channel order, normalisation or crop;
- whether the heatmaps of each method find an image that is pasted onto a grey background;
- how far `engine.precision=mixed`, if it is set, moves the outputs of masked images;
- which of the `metrics` do not apply to which methods.

With `answer=`, the checks apply to that answer instead of a class. Warnings do not change the exit
status. The command also runs all tests with which a run begins, and exits with 2 if a run would
stop, or would fail on every image.

    pixel-quorum check dataset=demo
    pixel-quorum check model=timm model.name=resnet18 masking=blur dataset=imagenet
"""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, cast

from pixel_quorum.core.components.limits import at_least, setting
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.history import list_optional_methods
from pixel_quorum.runtime.config.job_schemas import RunConfig

if TYPE_CHECKING:
    from pixel_quorum.curves.work import CurvesWork


@dataclass(frozen=True)
class CheckConfig(RunConfig):
    """The settings of `pixel-quorum run`, plus the number of images to check."""

    images: int = setting(16, at_least(1))


@entry_point("check", CheckConfig, positional_setting="dataset")
def main(config: CheckConfig, settings: dict[str, Any]) -> None:
    """Load the model and the dataset, run the checks, and print the report."""
    from pixel_quorum.core.components import build_component, build_from_settings
    from pixel_quorum.core.system.devices import choose_device
    from pixel_quorum.curves.failing_inputs import check_some_rows_succeed
    from pixel_quorum.curves.run import check_main_job
    from pixel_quorum.data import build_dataset
    from pixel_quorum.data.summary import state_images
    from pixel_quorum.inference.answers import check_answer_fits_model
    from pixel_quorum.preflight.checks import check_model_and_data
    from pixel_quorum.preflight.label_check import needs_class_order, resolve_facts
    from pixel_quorum.preflight.mixed_precision import check_precision
    from pixel_quorum.preflight.options import CheckOptions
    from pixel_quorum.preflight.sampling import draw_from_all_classes
    from pixel_quorum.runtime.run.session import RunSession
    from pixel_quorum.runtime.run.settings import EngineOptions, ModelOptions
    from pixel_quorum.runtime.run.stopping import StopSignal
    from pixel_quorum.studies.base.registry import build_work
    from pixel_quorum.studies.base.statement import state_work
    from pixel_quorum.studies.base.work import build_methods, match_dataset

    check_options = CheckOptions.from_settings(settings)
    gaps, measured, refusal, needs_labels = {}, {}, None, True
    with RunSession("curves", StopSignal(), record=lambda *_: None) as session:
        engine = EngineOptions(precision=config.engine.precision)
        options = ModelOptions(model=config.model, engine=engine, plugins=config.plugins)
        model = session.model.load(options, choose_device())
        data, model, _ = match_dataset(check_options.matching, build_dataset(settings), model)
        print(state_images(data)[0], flush=True)
        answer = build_from_settings(settings, "answer") if config.answer else None
        check_answer_fits_model(answer, model)
        try:
            evaluation, work = check_main_job(settings, session, list_optional_methods())
            settings = {**settings, "methods": evaluation["methods"]}
            needs_labels = needs_class_order(check_options, work)
            print(state_work(evaluation, work).format_text(), end="\n\n", flush=True)
            for scoring in cast("CurvesWork", work).scorings:
                gaps |= dict.fromkeys(scoring.metric_list.describe_gaps())
            check_some_rows_succeed(cast("CurvesWork", work))
            if model.is_mixed:  # The format depends on the device, and `work` is on the CPU.
                measured = check_precision(build_work("curves", evaluation, model=model))
        except UsageError as error:  # The model and the images can be checked all the same.
            refusal = error
    nodes = (config.masking, *config.curve_maskings.values())
    distinct_maskings = dict.fromkeys(build_component(x, "masking", config.plugins) for x in nodes)
    refs = data.index()
    if answer is None and next(refs, None):
        refs = (image.ref for image in draw_from_all_classes(data, model.n_classes))
    report = check_model_and_data(
        model,
        data,
        refs,
        maskings=list(distinct_maskings),
        images=config.images,
        methods={} if config.orders else build_methods(settings),
        answer=answer,
        target=config.target,
    )
    try:
        result = resolve_facts(check_options, model, data, needs_labels=needs_labels)
    except UsageError as error:  # The rest of the report would rest on a guess.
        raise refusal or error from None
    report.facts |= result.facts | {name: fact.text for name, fact in measured.items()}
    report.warnings += filter(None, [*gaps, result.question])
    print(report.format_text(), flush=True)
    if refusal:
        raise refusal
    if result.stops:
        raise result.build_error()
    if not report.warnings:
        print("\nThere are no warnings.")


if __name__ == "__main__":
    main()
