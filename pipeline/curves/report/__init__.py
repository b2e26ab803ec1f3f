"""Present the statistics of the main evaluation.

Modules:
    tables: The tables for the terminal, the report and `<out>/tables`.
    section: The evaluation's section of the HTML report, with its template section.html.
    cells: The tables and sentences of a sweep.
    notebook: The main result as HTML for a notebook.
    gallery_tiles: The data with which the report's gallery draws and replays each order.
    image_figure: Static images of orders, for `pixel-quorum show` and for trackers.
"""
