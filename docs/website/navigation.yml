# The website's navigation. Paths start at the root of the repository, and every page must be listed.
root: README.md
subtrees:
  - caption: Start
    entries:
      - file: docs/installing.md
      - file: docs/tutorial.md
      - file: docs/concepts.md
      - file: docs/mistakes.md
      - file: docs/explain.ipynb
        title: "Notebook: explain"
      - file: docs/audit-and-repair.ipynb
        title: "Notebook: audit and repair"
  - caption: Audit and repair
    entries:
      - file: docs/verdict.md
      - file: docs/audit.md
      - file: docs/findings.md
      - file: docs/repair.md
      - file: docs/comparing.md
  - caption: Data and models
    entries:
      - file: docs/datasets.md
      - file: docs/folders.md
      - file: docs/labels.md
      - file: docs/models.md
  - caption: Methods
    entries:
      - file: docs/choosing.md
      - file: docs/methods.md
      - file: docs/judges.md
      - file: docs/statistics.md
      - file: docs/undesirable.md
  - caption: Running
    entries:
      - file: docs/running.md
      - file: docs/results.md
      - file: docs/fig3.ipynb
        title: "Notebook: plotting curves"
      - file: docs/devices.md
      - file: docs/fast-arithmetic.md
      - file: docs/sweeps.md
      - file: docs/clusters.md
      - file: docs/tracking.md
  - caption: Reference
    entries:
      - file: docs/api.md
      - file: docs/api-plugins.md
      - file: docs/reference.md
        title: Settings and columns
        entries:
          - glob: docs/reference/*
  - caption: Evidence
    entries:
      - file: docs/benchmarks.md
      - file: docs/papers.md
  - caption: Development
    entries:
      - file: docs/extending.md
      - file: docs/architecture.md
      - file: CONTRIBUTING.md
      - file: CHANGELOG.md
