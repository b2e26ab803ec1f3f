"""Test whether a new checkpoint is worse than a baseline, on the baseline's images.

    pixel-quorum run photos/ model=resnet18 model.weights=old.pth model.preprocessing=release \\
        model.label=v1 out=runs/v1
    pixel-quorum reevaluate promote=true baseline=main out=runs/v1
    pixel-quorum reevaluate baseline=main out=runs/nightly model.weights=new.pth model.label=v2

The last command runs for each new checkpoint. It first tests the predictions. Unless they show a
certain regression, it computes the missing rows in `out` with the baseline's settings, and compares
them with the baseline image by image. The verdict is pass (exit status 0), regression (exit status
3) or inconclusive (exit status 4). Promoting a checkpoint that has not passed needs `accept`.

The accuracy is tested overall, for each class or label and for each error slice, and so are the
verdict's other metrics. The findings of a baseline are tested again, and a shortcut that returns or
grows is a regression. The baseline may also be the directory of an audit. If that audit has judged
a table of predictions, model.weights names the new table. See docs/regression-checks.md.
"""

import sys

from pixel_quorum.core.components.limits import check_limits
from pixel_quorum.runtime.config import entry_point
from pixel_quorum.runtime.config.job_schemas import PromotionConfig, ReevaluateConfig


@entry_point("reevaluate", ReevaluateConfig)
def main(config: ReevaluateConfig) -> None:
    """Promote a run to a baseline, or evaluate a checkpoint and compare it with a baseline.

    The exit status is 3 for a regression, and 4 for an inconclusive result.
    """
    from pixel_quorum.reevaluation.promotion import promote_baseline
    from pixel_quorum.reevaluation.run import check_checkpoint

    if config.promote:
        check_limits({"baselines": config.baselines}, schema=PromotionConfig)
        promote_baseline(config)
        return
    sys.exit(check_checkpoint(config).exit_status)


if __name__ == "__main__":
    main()
