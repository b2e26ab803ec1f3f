"""Statistics over stored rows, shared by all studies.

Start with `intervals`, which has the rule for a significant difference, and with `stored_rows`, the
index through which the rows of a run are read.
"""
