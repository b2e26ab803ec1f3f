"""Test the audit, the repairs and the regression checks where the truth is known."""
