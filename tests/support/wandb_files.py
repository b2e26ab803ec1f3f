"""Read back the files of an offline W&B run, so that tests can check what was logged."""

import json
import subprocess
from datetime import datetime
from pathlib import Path

from wandb.util import get_core_path


def read_wandb_run(directory: Path) -> dict:
    """Read an offline run with W&B's own reader, `wandb leet inspect`.

    Args:
        directory: The run's directory, which contains one `.wandb` file.

    Returns:
        A list of records for each record type, such as "history" or "artifact". The key "state"
        holds the final config and summary, and "folder" holds `directory`.
    """
    (path,) = directory.glob("*.wandb")
    # The program behind that command starts much sooner than Python would import W&B.
    command = [get_core_path(), "leet", "inspect", "--no-observability", "--json"]
    records, state = (
        subprocess.check_output([*command, *flags, "--run-file", path, directory.parent], text=True)
        for flags in ([], ["--summary"])
    )
    run: dict = {"state": json.loads(state), "folder": directory}
    for record in map(json.loads, records.splitlines()):
        run.setdefault(record["type"], []).append(record[record["type"]])
    return run


def read_wandb_runs(out: str | Path) -> list[dict]:
    """Read the offline runs of a run directory, in the order in which they started.

    The names of their folders give the time only to the second, which two runs can share.
    """
    runs = map(read_wandb_run, Path(out).glob("wandb/offline-run-*"))
    return sorted(runs, key=lambda run: datetime.fromisoformat(run["run"][0]["start_time"]))


def read_image_table(run: dict, study: str) -> tuple[list[dict], dict]:
    """Read the table of sample images that a study has logged.

    Args:
        run: The result of `read_wandb_run`.
        study: The name of the study's summary, such as "summary" or "findings".

    Returns:
        The rows of the table, and the manifest entries of its artifact by path.
    """
    artifact = next(entry for entry in run["artifact"] if f"{study}images" in entry["name"])
    files = {entry["path"]: entry for entry in artifact["manifest"]["contents"]}
    table = json.loads(Path(files[f"{study}/images.table.json"]["local_path"]).read_text())
    return [dict(zip(table["columns"], row, strict=True)) for row in table["data"]], files
