"""Turn a command into work on a machine or a cluster.

Modules:
    completion: Computing the missing rows of a run or a sweep for a command.
    aggregation: From stored rows to the summary files, the report and the tracker.
    submission: Submitting jobs to Ray, KubeRay, Slurm, a CronJob or the background.
    tracking: Logging to W&B and TensorBoard.
    verification: Checking that a run directory is complete.
    config: Composing and validating settings, and --help.
    sweep: Running many combinations of settings with one command.
    run: The driver and the workers. No other package imports Ray.
"""
