"""Compute the values of a table from a project's raw files, without any code of the library."""
