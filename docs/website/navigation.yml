# The website's navigation. Paths start at the root of the repository, and every page must be listed.
root: README.md
subtrees:
  - caption: Start
    entries:
      - file: docs/installing.md
      - file: docs/pipeline.md
      - file: docs/tutorial.md
  - caption: Guides to the pipeline
    entries:
      - file: docs/attribution-methods.md
      - file: docs/metrics.md
      - file: docs/tables.md
      - file: docs/exports.md
      - file: docs/own-method.md
      - file: docs/datasets.md
      - file: docs/models.md
      - file: docs/running.md
      - file: docs/clusters.md
      - file: docs/regression-checks.md
      - file: docs/extending.md
  - caption: Guides to auditing
    entries:
      - file: docs/audit.md
      - file: docs/repair.md
  - caption: Notebooks
    entries:
      - file: docs/explain.ipynb
      - file: docs/audit-and-repair.ipynb
  - caption: Reference
    entries:
      - file: docs/glossary.md
      - file: docs/assumptions.md
      - file: docs/files.md
      - file: docs/api.md
      - file: docs/api-plugins.md
      - file: docs/reference.md
        title: Settings and columns
        entries:
          - glob: docs/reference/*
  - caption: Evidence
    entries:
      - file: docs/validation.md
      - file: docs/audit-validation.md
      - file: docs/benchmarks.md
      - file: docs/papers.md
  - caption: Development
    entries:
      - file: docs/architecture.md
      - file: CONTRIBUTING.md
      - file: CHANGELOG.md
