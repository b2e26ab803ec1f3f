"""What all computations over a whole dataset share. Most of them are in `curves` and `audits`.

Subpackages:
    undesirable: The pixels that stand in the true class's way.
    base: The class `Work`, and the registry of studies.
"""
