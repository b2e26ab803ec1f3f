"""The command line programs. Their modules live in the folder `jobs/`."""

from pathlib import Path

__path__.append(str(Path(__file__).resolve().parents[2] / "jobs"))
