"""Run the notebooks, and store their outputs, which the website and GitHub show.

python -m docs.notebooks                      # Both notebooks.
python -m docs.notebooks docs/explain.ipynb   # Only this notebook.
"""

import sys
import tempfile
from pathlib import Path

import nbformat
from nbclient import NotebookClient

NOTEBOOKS = [Path(__file__).with_name(f"{name}.ipynb") for name in ("explain", "audit-and-repair")]
CELL_TIMEOUT_SECONDS = 900


def execute_notebook(notebook: nbformat.NotebookNode, directory: Path) -> None:
    """Run all cells in a new kernel, and replace their outputs.

    Warnings are left out, because they name paths on this machine.

    Args:
        notebook: The notebook, which is changed in place.
        directory: The working directory of the kernel.

    Raises:
        CellExecutionError: If a cell raises an exception.
    """
    client = NotebookClient(notebook, timeout=CELL_TIMEOUT_SECONDS, record_timing=False)
    client.execute(cwd=str(directory))
    for cell in notebook.cells:
        if cell.cell_type == "code":
            cell.outputs = [output for output in cell.outputs if output.get("name") != "stderr"]


def main() -> None:
    """Run each notebook in an empty directory, and save it with its new outputs."""
    for path in sys.argv[1:] or NOTEBOOKS:
        notebook = nbformat.read(path, as_version=4)
        with tempfile.TemporaryDirectory() as directory:
            execute_notebook(notebook, Path(directory))
        nbformat.write(notebook, path)


if __name__ == "__main__":
    main()
