"""Estimate what an edit does to the predictions, and put that into words.

Modules:
    paired: The change of one class's rate and log-odds, against a control.
    stress: The loss of accuracy when a shortcut points to a wrong class.
    impact: The real mistakes that a shortcut causes.
    wording: The sentences that all kinds of shortcuts share.
"""
