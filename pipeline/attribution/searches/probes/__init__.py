"""Probes cheaply estimate the values of a search's candidates.

A probe does not have to be accurate. The search tracks the probe's error for each player, and how
fast that error changes (`pixel_quorum.attribution.searches.probe_error`). A probe is most useful if
its errors stay similar from step to step.
"""
