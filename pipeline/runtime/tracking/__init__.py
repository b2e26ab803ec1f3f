"""Log runs to Weights & Biases (W&B) or TensorBoard. No other package imports these libraries.

An evaluation logs its progress while it runs. An aggregation logs curves, tables and images. In
online mode it continues the evaluation's W&B run, and in offline mode it creates a second run.
Results are written to disk before they are logged, and a tracking error never fails a command.

- `evaluation_run` and `summaries` decide what is logged, and under which run ID.
- `tracker` opens `wandb_run` or `tensorboard_run`, which have the same methods.
- `guarded` is what commands log to, and `results` arranges a document for it.
- `sync` uploads offline runs later.
"""

from .evaluation_run import EvaluationTracker, track_evaluation
from .metadata import name_weights_file
from .options import TrackingOptions
from .summaries import (
    has_logged_aggregation,
    log_aggregation,
    log_checks,
    log_repair,
    log_sweep_cell,
)
from .tracker import check_tracker_available
from .wandb_session import preserve_wandb_session

__all__ = [
    "EvaluationTracker",
    "TrackingOptions",
    "check_tracker_available",
    "has_logged_aggregation",
    "log_aggregation",
    "log_checks",
    "log_repair",
    "log_sweep_cell",
    "name_weights_file",
    "preserve_wandb_session",
    "track_evaluation",
]
