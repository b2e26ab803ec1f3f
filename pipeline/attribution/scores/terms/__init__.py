"""The terms of a submodular score (SMDL, ICLR 2024). Each term rates one property of a set."""
