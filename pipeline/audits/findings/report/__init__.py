"""Present the results of a search as tables, pictures and a section of the report."""
