"""The tables that a user lays out from stored rows, in `<out>/tables/custom`.

`request` reads the layout, `scores` labels the results on all axes, `table` selects and marks them,
and `files` writes a table and renews it later.
"""
