"""The parts from which studies turn their rows into results.

Modules:
    projection: Mapping values from the model's input back onto the original image.
    report: The HTML page, its tables and its figures.
    statistics: Intervals, paired comparisons and sequential tests.
"""
