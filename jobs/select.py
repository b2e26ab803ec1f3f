"""List the correctly or the wrongly classified images of a run, for use as dataset.keys.

The run must already hold predictions. A cheap run is enough:

    pixel-quorum run dataset=imagenet model=timm model.name=resnet18.a1_in1k \\
        players.grid=1 methods=[random_0] out=runs/predictions
    pixel-quorum select out=runs/predictions keys=data/imagenet/correct-resnet18.txt
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from omegaconf import MISSING

from pixel_quorum.core.components.limits import ROW_CHOICES, at_least, one_of, setting
from pixel_quorum.errors import UsageError
from pixel_quorum.runtime.config import entry_point

SampleId = tuple[str, str]
"""The shard and the key of a sample."""


@dataclass(frozen=True)
class SelectConfig:
    """The settings of `select`. conf/select.yaml describes each setting."""

    out: str = MISSING
    keys: str = MISSING
    per_class: int = setting(1, at_least(1))
    classes: list[int] | None = None
    mistakes: bool = False
    rows: str = setting("current", one_of(*ROW_CHOICES))


@entry_point("select", SelectConfig)
def main(config: SelectConfig) -> None:
    """Choose images by the predictions in a run, and write them as a list for `dataset.keys`."""
    from pixel_quorum.core.storage import open_rows, write_output
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.data.key_lists import format_key_list
    from pixel_quorum.data.source_changes import check_images

    run = open_rows(config.out, CURVES, config.rows)
    rows = run.read(["dataset", "shard", "key", "label", "prediction", "status"]).to_pylist()
    check_images(run, ((row["dataset"], row["shard"], row["key"]) for row in rows))
    labels = choose_images(
        rows, per_class=config.per_class, classes=config.classes, mistakes=config.mistakes
    )
    if not labels:
        outcome = "wrongly" if config.mistakes else "correctly"
        raise UsageError(
            f"out={config.out}: No image of this run has a label and is classified {outcome}. "
            f"Evaluate more labelled images, or change classes={config.classes or 'null'} or "
            f"mistakes={str(config.mistakes).lower()}."
        )
    write_output(config.keys, format_key_list(sorted(labels)).encode())
    print(f"Listed {len(labels)} images of {len(set(labels.values()))} classes in {config.keys}")


def choose_images(
    rows: Iterable[Mapping[str, Any]],
    *,
    per_class: int,
    classes: list[int] | None,
    mistakes: bool = False,
) -> dict[SampleId, int]:
    """Choose the first few correctly or wrongly classified images of each class.

    An image counts as correct only if all its rows, and thus all models, predict its label. Failed
    and unlabelled rows are ignored. Images are considered in the order of shard and key.

    The result maps each chosen image to its label.
    """
    labels: dict[SampleId, int] = {}
    misclassified: set[SampleId] = set()
    for row in rows:
        if row["status"] == "ok" and row["label"] is not None:
            sample = (row["shard"], row["key"])
            labels[sample] = row["label"]
            if row["label"] != row["prediction"]:
                misclassified.add(sample)
    chosen: dict[SampleId, int] = {}
    n_chosen: Counter[int] = Counter()
    for sample, label in sorted(labels.items()):
        has_outcome = (sample in misclassified) == mistakes
        has_class = classes is None or label in classes
        if has_outcome and has_class and n_chosen[label] < per_class:
            chosen[sample] = label
            n_chosen[label] += 1
    return chosen


if __name__ == "__main__":
    main()
