"""The tables of docs/papers.md, which `python -m benchmarks.papers` measures and prints.

`definitions` says how a table is described. `images` chooses its images, `running` computes its
rows, and `summary` turns the rows into intervals and verdicts. Each of the other modules describes
the tables of one paper or subject.
"""
