"""Check a model and a dataset for common mistakes on a few images, before you start a run.

The command writes no files. It prints:

- the statement with which a run begins: its images, its input, its target and its masking;
- how confident the softmax is, and whether the labels fit the model's classes;
- how much of the prediction remains when each masking hides the whole image;
- whether the model does better with another class order, channel order, normalisation or crop;
- whether the heatmaps of each method find an image that is pasted onto a grey background;
- which of the `metrics` do not apply to which methods.

With `answer=`, the checks apply to that answer instead of a class. Warnings do not change the exit
status. It is 2 if the check against the labels would stop a run.

    pixel-quorum check dataset=demo
    pixel-quorum check model=timm model.name=resnet18 masking=blur dataset=imagenet
"""

from dataclasses import dataclass
from typing import Any

from pixel_quorum.core.components.limits import at_least, setting
from pixel_quorum.core.components.options import read_options
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.job_schemas import RunConfig


@dataclass
class CheckConfig(RunConfig):
    """The settings of `pixel-quorum run`, plus the number of images to check."""

    images: int = setting(16, at_least(1))


@entry_point("check", CheckConfig, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Load the model and the dataset, run the checks, and print the report."""
    from pixel_quorum.core.components import build_component, build_from_settings
    from pixel_quorum.core.system.devices import choose_device
    from pixel_quorum.curves.build import build
    from pixel_quorum.curves.run import load_maskings, prepare_run
    from pixel_quorum.data import build_dataset
    from pixel_quorum.data.summary import state_images
    from pixel_quorum.inference.answers import check_answer_fits_model
    from pixel_quorum.preflight import check_model_and_data
    from pixel_quorum.preflight.label_check import check_labels
    from pixel_quorum.preflight.sampling import draw_from_all_classes
    from pixel_quorum.studies.base.statement import state_work
    from pixel_quorum.studies.base.work import build_methods, load_configured_model, match_dataset

    config = read_options(CheckConfig, settings)
    further_maskings = load_maskings(config.curve_maskings, settings)
    device = choose_device()
    model = load_configured_model(settings, device)
    data, model, _ = match_dataset(settings, build_dataset(settings), model)
    print(state_images(data)[0], flush=True)
    answer = build_from_settings(settings, "answer") if config.answer else None
    check_answer_fits_model(answer, model)
    subworks, refusals = (), []
    try:
        evaluation = prepare_run(settings)
        whole_work = build(evaluation, model=model)
        print(state_work(evaluation, whole_work).format_text(), end="\n\n", flush=True)
        subworks = whole_work.subworks
    except UsageError as error:  # The model and the images can be checked all the same.
        if config.metrics:
            raise
        refusals.append(f"A run would stop. {error}")
    # A run that reuses stored orders runs no method, so it needs only the masking of the curves.
    masking_keys = ("curve_masking",) if config.orders else ("masking", "curve_masking")
    distinct_maskings = dict.fromkeys(build_from_settings(settings, key) for key in masking_keys)
    distinct_maskings |= dict.fromkeys(map(build_component, further_maskings))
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
    for work in subworks if config.metrics else ():
        assert work.metric_list is not None
        work.check_metric()
        gaps = work.metric_list.describe_gaps()
        report.warnings += [gap for gap in gaps if gap not in report.warnings]
    result = check_labels(settings, model, data)
    report.facts |= result.report.facts
    report.warnings += [*refusals, *result.report.warnings]
    print(report.format_text(), flush=True)
    if result.stops and data.keys is None:
        raise result.build_error()


if __name__ == "__main__":
    main()
