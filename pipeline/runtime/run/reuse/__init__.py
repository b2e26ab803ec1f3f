"""Decide which stored rows count for a run, and which rows are missing.

A good order in which to read the modules:

1. `stored_state` reads a run directory, and `reconcile` compares it with the request.
2. `current_rows` carries out the resulting `steps`. `inspection` answers the questions among them.
3. `stamps` and `staleness` notice changed shards and samples.
4. `worklist` lists the images that lack rows, and `row_counts` counts the stored rows.
5. `lock` and `locked_directory` let one driver at a time change the directory.
6. `fingerprint_cache` remembers the request of a finished run.
"""
