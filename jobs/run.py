"""Compare attribution methods on a data set, in one table of methods by metrics.

    pixel-quorum run photos/ model=resnet50

  <data>     A folder, a pattern, a list of files or WebDataset tars. dataset.limit=100 takes fewer.
  model=     A name from timm, torchvision or the Hugging Face hub, or a checkpoint.
  methods=   Names, or your functions. The default is [moxi_robust,moxi_fast,gradcam,random_0].
  metrics=   A list of names, or of your functions. The default is [regions,imputed]: insertion and
             deletion under the masking of the search, and with interpolated pixels.
  cluster=   local starts Ray on this machine, and ray joins the cluster at cluster.address.
             cluster.actors=0 computes in this process, where you can debug your function.

The command checks a few images for common mistakes, and computes all images with Ray. It stores the
rows as Parquet, prints the table, writes an HTML report and LaTeX, and logs to W&B offline. After
Ctrl-C, the report covers the finished images, and the same command continues the run.

    pixel-quorum run 'data/imagenet/*.tar' model=resnet50 'metrics=[regions,pointing,sanity]'
    pixel-quorum run photos/ model=vit_tiny_patch16_224 masking=token_drop
    pixel-quorum run photos/ model=resnet18 model.weights=mine.pth model.preprocessing=release
    pixel-quorum run photos/ model=resnet50 'methods=[mine.py:ours,gradcam,controls]'
    pixel-quorum run photos/ model=resnet50 report=false   # only the rows
    pixel-quorum run -m photos/ model=resnet18,resnet50    # a sweep, with one report
"""

from typing import Any

from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.history import list_optional_methods
from pixel_quorum.runtime.config.job_schemas import RunConfig
from pixel_quorum.runtime.sweep import Sweep


def run_sweep(sweep: Sweep) -> int:
    """Compute every cell of `run -m`, write one report, and return the exit status."""
    from pixel_quorum.curves.sweep import sweep_main_job

    return sweep_main_job(sweep, list_optional_methods())


@entry_point("run", RunConfig, sweep=run_sweep, positional_setting="dataset")
def main(settings: dict[str, Any]) -> None:
    """Compute the missing rows, write the report, and print its main result."""
    from pixel_quorum.curves.run import run_main_job

    run_main_job(settings, list_optional_methods())


if __name__ == "__main__":
    main()
