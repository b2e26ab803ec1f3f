"""Present the statistics of the main evaluation. Start with `document`."""
