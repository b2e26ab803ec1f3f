"""Try both jobs in a few minutes: compare attribution methods, and audit a model with a shortcut.

The command packs six unlabelled photographs into WebDataset tars, and runs MoXI, Banzhaf pairs,
Grad-CAM and a random order on them with `pixel-quorum run`. It then trains the last layer of a
ResNet-18 on handwritten threes and eights, of which the eights carry a stamp, and runs
`pixel-quorum audit` on 120 other digits. If you run it again, it computes only the missing results.
It prints the main results, and keeps the whole output of both jobs in `curves.log` and `audit.log`.

    pixel-quorum quickstart
    pixel-quorum quickstart out=runs/first
"""

import io
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from omegaconf import MISSING

from pixel_quorum.core.components.limits import at_least, setting
from pixel_quorum.core.components.options import read_options
from pixel_quorum.core.system.credentials import redact_secrets
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.schema import WRITABLE_DIRECTORY

from . import audit, demo, run

if TYPE_CHECKING:
    from pixel_quorum.data.packers.entries import Reader

CURVES_FOLDER = "curves"
"""The run directory of the comparison of methods, inside that of the audit."""
PHOTOGRAPH_SIDE = 126
"""The model's input size, which gives 7 x 7 patches of 18 pixels at a third of the usual cost."""
SHOWN_PREFIXES = ("warning:", "W&B:", "report:")
"""The lines of a job's log that are printed too."""


@dataclass
class QuickstartConfig:
    """The settings of `pixel-quorum quickstart`. `conf/quickstart.yaml` describes each of them."""

    out: str = setting(MISSING, WRITABLE_DIRECTORY)
    photographs: int | None = setting(None, at_least(1))


@entry_point("quickstart", QuickstartConfig)
def main(settings: dict[str, Any]) -> None:
    """Run the jobs `demo`, `run` and `audit` in this process, so that PyTorch is imported once."""
    from pixel_quorum.audits.run import audit_model
    from pixel_quorum.audits.verdict.terminal import format_brief

    config = read_options(QuickstartConfig, settings)
    demo.main.job(demo.main.settings([f"picture={config.out}/first.png"]))
    curves_out = f"{config.out}/{CURVES_FOLDER}"
    limit = f"dataset.limit={config.photographs or 'null'}"
    print("\n1. Comparing attribution methods on unlabelled photographs", flush=True)
    arguments = _prepare_comparison(f"{config.out}/photographs")
    with _log_output(Path(config.out, "curves.log")):
        run.main.job(run.main.settings([*arguments, f"out={curves_out}", limit]))
    print(f"\n{_format_comparison(curves_out)}")

    print("\n2. Auditing a model", flush=True)
    if config.photographs is None:
        overrides = _prepare_digits(Path(config.out, "digits"))
    else:
        overrides = _prepare_photographs(f"{config.out}/images", config.photographs)
    # Converting the model to a faster arithmetic would take longer than it saves.
    arguments = [f"out={config.out}", "engine.ranking=fp32", *overrides]
    with _log_output(Path(config.out, "audit.log")):
        verdict = audit_model(audit.main.settings(arguments), prints_early=False)
    if verdict:
        print(f"\n{format_brief(verdict)}")
    print(f"\ncurves report: {curves_out}/report/index.html")
    print(f"audit report: {config.out}/report/index.html")


@contextmanager
def _log_output(path: Path) -> Iterator[None]:
    """Send a job's standard output to a file, and print all of it only if the job ends early.

    The progress goes to the standard error, so it stays visible.
    """
    from pixel_quorum.core.storage import write_output

    log = io.StringIO()
    try:
        with redirect_stdout(log):
            yield
    except BaseException:
        print(log.getvalue(), end="", flush=True)
        raise
    finally:
        write_output(str(path), redact_secrets(log.getvalue()).encode(errors="replace"))
    lines = dict.fromkeys(log.getvalue().splitlines(keepends=True))
    print("".join(line for line in lines if line.startswith(SHOWN_PREFIXES)), end="", flush=True)


def _format_comparison(out: str) -> str:
    """Return the table of the comparison of methods in a run directory."""
    from pixel_quorum.core.storage import open_rows
    from pixel_quorum.curves.analysis.aggregate import aggregate_curves
    from pixel_quorum.curves.report.document import format_main_tables
    from pixel_quorum.curves.report.table_columns import TableColumns
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.studies.base import AggregationOptions

    rows = open_rows(out, CURVES, "last")
    return format_main_tables(TableColumns(aggregate_curves(rows, AggregationOptions())))


def _prepare_comparison(folder: str) -> list[str]:
    """Pack the unlabelled photographs, and return the arguments of the comparison of methods."""
    from pixel_quorum.data.packers.demo import Photographs

    return [
        "experiment=quickstart",
        "methods=[moxi_fast,banzhaf_pairs,gradcam,random_0]",
        "methods.banzhaf_pairs.forwards=512",  # This confirms only the very strongest pairs.
        *_pack_dataset(Photographs(), "photographs", folder, samples_per_shard=3),
        f"model.preprocessing.input_size=[3,{PHOTOGRAPH_SIDE},{PHOTOGRAPH_SIDE}]",
    ]


def _prepare_digits(folder: Path) -> list[str]:
    """Train the example model unless it exists, and return the arguments of its audit."""
    from .training import stamped_digits as example

    if not (folder / example.WEIGHTS_FILE).exists():
        print("Training a last layer to tell handwritten eights from threes ...", flush=True)
        example.build_example(folder)
    return [
        str(folder / example.IMAGE_LIST),
        "dataset.name=digits",
        "dataset.identity=none",  # We pretend that each digit has its own writer.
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
    from pixel_quorum.data.packers.demo import QUICKSTART_IMAGES, Demo

    print("The labels are this model's own predictions, so its accuracy here means nothing.")
    return [
        *_pack_dataset(Demo(images=QUICKSTART_IMAGES), "quickstart", folder, samples_per_shard=8),
        f"dataset.limit={n_photographs}",
        "evidence.controls=1",  # A sample of so few images would usually be empty.
    ]


def _pack_dataset(reader: Reader, name: str, folder: str, samples_per_shard: int) -> list[str]:
    """Write the missing tars, and return the arguments that select them."""
    from pixel_quorum.core.storage import Storage
    from pixel_quorum.data.packing import pack_shards, plan_packing

    plan = plan_packing(reader, name=name, samples_per_shard=samples_per_shard)
    pack_shards(plan, Storage(folder), source={"packages": "scikit-image, matplotlib"})
    return [
        f"dataset.name={name}",
        f"dataset.shards={folder}/{name}-*.tar",
        "dataset.class_names=imagenet",
    ]


if __name__ == "__main__":
    main()
