"""Pack the demo: eight photographs from scikit-image and scikit-learn as WebDataset tars.

With `picture` also explain the first of them, for a first look at what an evaluation is about.

    pixel-quorum demo
    pixel-quorum demo picture=first.png
"""

from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from omegaconf import MISSING

from pipeline.components.limits import at_least, setting
from pipeline.config import entry_point
from pipeline.config.schema import WRITABLE_DIRECTORY

MODEL = "resnet18"


@dataclass
class DemoConfig:
    """Settings: see conf/demo.yaml."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    samples_per_shard: int = setting(4, at_least(1))
    picture: str | None = None


@entry_point("demo", DemoConfig)
def main(settings: dict[str, Any]) -> None:
    """Write the tars that are not there, and the picture."""
    from pipeline.data.packers.demo import Demo
    from pipeline.data.packing import pack_shards, plan_packing
    from pipeline.storage.directory import Storage

    plan = plan_packing(Demo(), name="demo", samples_per_shard=settings["samples_per_shard"])
    pack_shards(plan, Storage(settings["out"]), source={"packages": "scikit-image, scikit-learn"})
    print(f"{plan.n_images} photographs in {len(plan.shards)} demo shards in {settings['out']}")
    if settings["picture"]:
        photograph = next(Demo().entries())
        print(
            f"a first picture: {save_example_figure(str(photograph.image), settings['picture'])}",
            flush=True,
        )


def save_example_figure(photograph: str, file: str) -> str:
    """Explain a photograph into a PNG, unless it is there; where that is."""
    if not Path(file).is_file():
        from pipeline.api import explain
        from pipeline.api.presets import build_preset
        from pipeline.methods.fast import Fast

        # half of its input's side: a quarter of the time
        small = replace(
            build_preset("model", MODEL), preprocessing={"input_size": (3, 112, 112)}
        ).load()
        found = explain(small, photograph, method=Fast(quality="draft"))
        Path(file).parent.mkdir(parents=True, exist_ok=True)
        found.figure().savefig(file, format="png", dpi=110)
    return file


if __name__ == "__main__":
    main()
