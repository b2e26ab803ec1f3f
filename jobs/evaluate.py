"""Evaluate attribution methods on a dataset, and write the rows to <out>/results.

There is one row per (image, method, objective). If you run the same command again, it computes only
the rows that are missing.

    pixel-quorum evaluate dataset.name=pets dataset.shards=/data/pets-000000.tar
    pixel-quorum evaluate experiment=quickstart
    pixel-quorum evaluate dataset=imagenet model=timm model.name=resnet18 cluster.address=auto
    pixel-quorum evaluate methods=[moxi_insertion,gradcam] players=patch7 masking=blur ...
    pixel-quorum evaluate until=decided until.method=rise until.against=gradcam ...
    pixel-quorum evaluate -m masking=zero,blur players=patch7,patch14 ...  # docs/pipeline.md
    pixel-quorum evaluate model=timm model.name=resnet50 orders=runs/resnet18 out=runs/on50 ...
"""

from typing import Any

from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.job_schemas import EvaluateConfig
from pixel_quorum.runtime.sweep import Sweep


def run_curves_sweep(sweep: Sweep) -> int:
    """Compute the curves of every cell of `evaluate -m`, and return the exit status.

    A cell is one run of a sweep, with one value for each swept setting.
    """
    from pixel_quorum.curves.rows import CURVES
    from pixel_quorum.curves.run import prepare_evaluation
    from pixel_quorum.runtime.completion import complete_sweep

    return complete_sweep("evaluate", CURVES, sweep, prepare_evaluation)


@entry_point("evaluate", EvaluateConfig, sweep=run_curves_sweep, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Compute the missing insertion and deletion curves."""
    from pixel_quorum.curves.run import compute_curves

    compute_curves(settings)


if __name__ == "__main__":
    main()
