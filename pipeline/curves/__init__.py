"""The main evaluation: explain each image with several methods and score each explanation.

Start with `run`, which has the sequence from the shards to W&B.

Modules:
    evaluation: Reads the settings into a typed request.
    sweep: Runs many combinations of settings, and reports them together.
    joining: Makes one run directory of several.
    announcer: Prints the plan of a run.
    work: The computation for one image.
    joint_work: Shares that computation among several metrics and maskings.
    explainer: Searches an order, scores it, and computes its interactions.
    rows: The schema of the result table.
    build: Builds the work from settings, and computes the fingerprints of its rows.
    dry_run: Tries the settings on a synthetic image before a run starts.
    stored_orders: Finds the orders of another run, for the setting `orders`.
    transfer: Scores those orders on a different model.
    study: The entry point for `pixel-quorum aggregate`.
    analysis: Computes statistics from the stored rows.
    report: Presents the statistics as tables, figures and a section of the HTML report.
    costs, disk_space: Estimate the time, memory and storage of a run.
    comparison: Compares two runs row by row.
    export: Writes heatmaps as files.
    recommendation: Chooses the best method for a model.
"""
