"""Fit class prototypes and evidential heads on the features of a frozen encoder."""
