"""Check a model and a data set on a few images before a run; nothing is written.

Prints the softmax's temperature, what maskings leave of the prediction, whether channels, their
normalisation or the crop are mistaken, classes against labels, and whether heat maps of the methods
find a photograph planted in a grey image. With `answer=`, all is about that answer instead of a
class. Warnings do not change the exit status.

    pixel-quorum check dataset=demo
    pixel-quorum check model=timm model.name=resnet18 masking=blur dataset=imagenet
"""

from dataclasses import dataclass
from typing import Any

from jobs.evaluate import EvaluateConfig
from pipeline.components.limits import at_least, setting
from pipeline.config import entry_point


@dataclass
class CheckConfig(EvaluateConfig):
    """Settings: those of `pixel-quorum evaluate`, and how many images are looked at."""

    images: int = setting(16, at_least(1))


@entry_point("check", CheckConfig, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Tables and warnings."""
    import torch

    from pipeline import answers
    from pipeline.components import build_from_settings
    from pipeline.data import build_dataset
    from pipeline.preflight import check_model_and_data
    from pipeline.studies.work import build_methods, load_configured_model

    device = "cuda" if torch.cuda.is_available() else "cpu"
    model, data = load_configured_model(settings, device), build_dataset(settings)
    answer = build_from_settings(settings, "answer") if settings["answer"] else None
    answers.check_answer_fits_model(answer, model)
    roles = ("curve_masking",) if settings["orders"] else ("masking", "curve_masking")
    maskings = dict.fromkeys(build_from_settings(settings, role) for role in roles)
    report = check_model_and_data(
        model,
        data,
        data.index(),
        maskings=list(maskings),
        images=settings["images"],
        methods={} if settings["orders"] else build_methods(settings),
        answer=answer,
        target=settings["target"],
    )
    print(report.format_text())


if __name__ == "__main__":
    main()
