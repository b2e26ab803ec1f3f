"""List correctly classified images of a run, or its mistakes, for dataset.keys.

Get predictions first:

    pixel-quorum evaluate dataset=imagenet model=timm model.name=resnet18.a1_in1k \\
        players.grid=1 methods=[random_0] out=runs/predictions
    pixel-quorum select out=runs/predictions keys=data/imagenet/correct-resnet18.txt
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from omegaconf import MISSING

from pipeline.components.limits import at_least, setting
from pipeline.config import entry_point
from pipeline.errors import UsageError

Place = tuple[str, str]
"""Shard and key."""


@dataclass
class SelectConfig:
    """Settings: see conf/select.yaml."""

    out: str = MISSING
    keys: str = MISSING
    per_class: int = setting(1, at_least(1))
    classes: list[int] | None = None
    mistakes: bool = False


@entry_point("select", SelectConfig)
def main(settings: dict[str, Any]) -> None:
    """First come, first chosen, in the order of shard and key; `dataset.keys` reads the list."""
    import fsspec

    from pipeline.data.selection import format_key_list
    from pipeline.evaluation.rows import CURVES
    from pipeline.storage import RunDir

    columns = ["shard", "key", "label", "prediction", "status"]
    rows = RunDir(settings["out"], CURVES).read(columns).to_pylist()
    wanted = {name: settings[name] for name in ("per_class", "classes", "mistakes")}
    chosen = choose_images(rows, **wanted)
    if not chosen:
        how = "wrongly" if settings["mistakes"] else "correctly"
        raise UsageError(f"out={settings['out']}: no image there is labelled and classified {how}")
    text = {"mode": "w", "encoding": "utf-8", "newline": "\n"}
    with fsspec.open(settings["keys"], auto_mkdir=True, **text) as file:
        file.write(format_key_list(sorted(chosen)))
    print(f"{len(chosen)} images of {len(set(chosen.values()))} classes in {settings['keys']}")


def choose_images(
    rows: Iterable[Mapping[str, Any]],
    *,
    per_class: int,
    classes: list[int] | None,
    mistakes: bool = False,
) -> dict[Place, int]:
    """Labels of the images chosen: those that every row, so every model, classifies correctly, or
    the others."""
    labels: dict[Place, int] = {}
    wrong: set[Place] = set()
    for row in rows:
        if row["status"] == "ok" and row["label"] is not None:
            labels[row["shard"], row["key"]] = row["label"]
            if row["label"] != row["prediction"]:
                wrong.add((row["shard"], row["key"]))
    chosen: dict[Place, int] = {}
    taken: dict[int, int] = {}
    for place, label in sorted(labels.items()):
        wanted = (place in wrong) == mistakes and (classes is None or label in classes)
        if wanted and taken.get(label, 0) < per_class:
            chosen[place] = label
            taken[label] = taken.get(label, 0) + 1
    return chosen


if __name__ == "__main__":
    main()
