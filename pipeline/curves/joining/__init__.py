"""Make one ordinary run directory of several, for `aggregate join=[...]` and `load_comparison`.

The *sources* are only read, and none of their code runs. The *target* counts as one more directory,
and comes first in every list of them. It therefore keeps its rows, and a repeat adds only new ones.

Modules:
    run: The sequence of a join.
    directories: Finds the sources, and reads their records.
    index: The identity of all rows as integer arrays.
    methods: Finds two versions of a method, a metric or a network.
    images: Finds two versions of an image or of its annotations.
    datasets: Finds settings that cover the images of all directories, each under one name.
    gaps: Finds what each directory was to compute, and whether it has finished.
    copying: Chooses the rows to keep, and copies their files.
    records: Merges the scopes, the settings and the other small files.
"""

from .run import JoinResult, join_runs

__all__ = ["JoinResult", "join_runs"]
