"""Try the search for evidence on a few images, to choose the fill of an audit.

`choice` runs the trial, and `audit.fill_results` stores its results for the report.
"""
