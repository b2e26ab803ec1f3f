# The manual as a website: `make docs`. Paths in `nav` start at the root of the repository.
site_name: Pixel Quorum
site_description: Find what a vision model relies on, test it, and repair it.
site_dir: build/site
strict: true
hooks: [docs/website/hooks.py]
watch: [README.md, CONTRIBUTING.md, CHANGELOG.md]

nav:
  - Home: README.md
  - Start:
      - docs/installing.md
      - docs/tutorial.md
      - docs/concepts.md
      - docs/mistakes.md
      - "Notebook: explain": docs/explain.ipynb
      - "Notebook: audit and repair": docs/audit-and-repair.ipynb
  - Audit and repair:
      - docs/verdict.md
      - docs/audit.md
      - docs/findings.md
      - docs/repair.md
      - docs/comparing.md
  - Data and models:
      - docs/datasets.md
      - docs/folders.md
      - docs/labels.md
      - docs/models.md
  - Methods:
      - docs/choosing.md
      - docs/methods.md
      - docs/judges.md
      - docs/statistics.md
      - docs/undesirable.md
  - Running:
      - docs/running.md
      - docs/results.md
      - "Notebook: plotting curves": docs/fig3.ipynb
      - docs/devices.md
      - docs/fast-arithmetic.md
      - docs/sweeps.md
      - docs/clusters.md
      - docs/tracking.md
  - Reference:
      - docs/api.md
      - docs/api-plugins.md
      - Settings and columns: docs/reference.md
  - Evidence:
      - docs/benchmarks.md
      - docs/papers.md
  - Development:
      - docs/extending.md
      - docs/architecture.md
      - CONTRIBUTING.md
      - CHANGELOG.md

# docs/reference.md and other pages link to these generated pages.
not_in_nav: /docs/reference/*.md

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false # The reader's system fonts need no other host.
  icon:
    logo: material/view-grid
  features: [content.code.copy, navigation.footer, navigation.sections, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Use dark colours}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Use light colours}

extra_css: [assets/extra.css]
extra:
  polyfills: [assets/iframe-worker.js] # The search needs it on pages that are opened from disk.

plugins:
  - search:
      separator: '[\s\-_.,=/()\[\]]+' # "engine.ranking=auto" is found by each of its words.
  - offline
  - mkdocstrings:
      handlers:
        python:
          paths: [build/typing] # There, `pixel_quorum` is a link to pipeline/.
          options:
            extensions: [docs/website/public_api.py]
            allow_inspection: false
            docstring_section_style: list
            filters: ["!^_", "^__call__$"]
            heading_level: 3
            line_length: 80
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            show_symbol_type_heading: true
            signature_crossrefs: true

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
  - toc:
      permalink: true
      toc_depth: 3
      # Headings get the same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}
