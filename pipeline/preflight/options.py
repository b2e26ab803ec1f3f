"""The settings on which the checks of a model against its labels depend."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Self

from ..studies.base.catalogue import find_study, get_study_name
from ..studies.base.work import ClassMatchOptions


@dataclass(frozen=True, kw_only=True)
class CheckOptions:
    """What a command says about its model, its labels and their check.

    Attributes:
        mode: The setting `label_check`, which is `stop`, `warn` or `skip`.
        out: The run directory, whose stored rows may have settled a question already.
        matching: How the labels are matched with the model's outputs.
        threshold: The setting `threshold` of an audit or a regression check.
        output: The setting `model.output`, with `softmax` if it is not set.
        has_given_preprocessing: Whether the user has set `model.preprocessing`.
        judges_model: Whether the command reports how well the model fits the labels, as an audit
            does.
    """

    mode: str = "stop"
    out: str = ""
    matching: ClassMatchOptions = field(default_factory=ClassMatchOptions)
    threshold: float | None = None
    output: str = "softmax"
    has_given_preprocessing: bool = False
    judges_model: bool = False

    @classmethod
    def from_settings(cls, settings: Mapping[str, Any]) -> Self:
        """Select the options from the settings of any study that has a `label_check`."""
        return cls(
            mode=settings["label_check"],
            out=settings.get("out", ""),
            matching=ClassMatchOptions.from_settings(settings),
            threshold=settings.get("threshold"),
            output=settings["model"].get("output") or "softmax",
            has_given_preprocessing=bool(settings["model"].get("preprocessing")),
            judges_model=find_study(get_study_name(settings)).judges_model,
        )

    @property
    def is_untrained(self) -> bool:
        """Whether the model has random weights."""
        return self.matching.weights == "random"

    @property
    def explains_labels(self) -> bool:
        """Whether the label of each image is the explained class."""
        return self.matching.target == "label"
