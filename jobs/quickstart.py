"""Try both jobs in a few minutes: compare attribution methods, and audit a model with a shortcut.

The command packs eight photographs into WebDataset tars, and runs MoXI, Grad-CAM and a random order
on them with `pixel-quorum run`. It then trains the last layer of a ResNet-18 on handwritten threes
and eights, of which the eights carry a stamp, and runs `pixel-quorum audit` on 120 other digits. If
you run it again, it computes only the results that are missing.

    pixel-quorum quickstart
    pixel-quorum quickstart out=runs/first
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

from omegaconf import MISSING
from pixel_quorum.core.components.limits import at_least, setting
from pixel_quorum.core.components.options import read_options
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import WRITABLE_DIRECTORY

from . import audit, demo, run

CURVES_FOLDER = "curves"
"""The run directory of the comparison of methods, inside that of the audit."""


@dataclass
class QuickstartConfig:
    """The settings of `pixel-quorum quickstart`. `conf/quickstart.yaml` describes each of them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    photographs: int | None = setting(None, at_least(1))


@entry_point("quickstart", QuickstartConfig)
def main(settings: dict[str, Any]) -> None:
    """Run the jobs `demo`, `run` and `audit` in this process, so that PyTorch is imported once."""
    config = read_options(QuickstartConfig, settings)
    demo.main.job(demo.main.settings([f"picture={config.out}/first.png"]))
    curves_out = f"{config.out}/{CURVES_FOLDER}"
    limit = [] if config.photographs is None else [f"dataset.limit={config.photographs}"]
    print("\n1. Comparing MoXI, Grad-CAM and a random order on the photographs", flush=True)
    arguments = ["experiment=quickstart", f"out={curves_out}", "engine.ranking=fp32", *limit]
    run.main.job(run.main.settings(arguments))

    print("\n2. Auditing a model", flush=True)
    if config.photographs is None:
        overrides = _prepare_digits(Path(config.out, "digits"))
    else:
        overrides = _prepare_photographs(f"{config.out}/images", config.photographs)
    # Converting the model to a faster arithmetic would take longer than it saves.
    audit.main.job(audit.main.settings([f"out={config.out}", "engine.ranking=fp32", *overrides]))
    print(f"\ncurves report: {curves_out}/report/index.html")
    print(f"audit report: {config.out}/report/index.html")


def _prepare_digits(folder: Path) -> list[str]:
    """Train the example model unless it exists, and return the arguments of its audit."""
    from .training import stamped_digits as example

    if not (folder / example.WEIGHTS_FILE).exists():
        print("Training a last layer to tell handwritten eights from threes ...", flush=True)
        example.build_example(folder)
    return [
        str(folder / example.IMAGE_LIST),
        "dataset.name=digits",
        f"model={example.ARCHITECTURE}",
        f"model.weights={folder / example.WEIGHTS_FILE}",
        f"model.preprocessing.input_size=[3,{example.SIDE},{example.SIDE}]",
        "players.grid=4",
        "evidence.controls=0.25",
        # A digit has no background to test, so the example needs no further downloads.
        "findings.concepts=0",
        "findings.detector=null",
    ]


def _prepare_photographs(folder: str, n_photographs: int) -> list[str]:
    """Pack the photographs of the installed packages, and return the arguments of their audit."""
    from pixel_quorum.core.storage import Storage
    from pixel_quorum.data.packers.demo import QUICKSTART_IMAGES, Demo
    from pixel_quorum.data.packing import pack_shards, plan_packing

    plan = plan_packing(Demo(images=QUICKSTART_IMAGES), name="quickstart", samples_per_shard=8)
    pack_shards(plan, Storage(folder), source={"packages": "scikit-image, matplotlib"})
    return [
        "dataset.name=quickstart",
        f"dataset.shards={folder}/quickstart-000000.tar",
        "dataset.class_names=imagenet",
        f"dataset.limit={n_photographs}",
        "evidence.controls=1",  # A sample of so few images would usually be empty.
    ]


if __name__ == "__main__":
    main()
