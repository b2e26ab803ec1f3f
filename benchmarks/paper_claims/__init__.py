"""Measure the claims of docs/papers.md. `benchmarks.reproduction` defines their tables."""
