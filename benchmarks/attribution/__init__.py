"""Measure the quality of attribution methods, and the statistics that compare them."""
