"""Rows to statistics: mean curves, intervals, comparisons of methods."""
