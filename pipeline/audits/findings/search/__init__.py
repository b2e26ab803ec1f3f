"""Run the steps of a search for shortcuts in turn, on the driver."""
