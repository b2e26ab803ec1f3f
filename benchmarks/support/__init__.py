"""The measuring tools that the programs of several subjects share."""
