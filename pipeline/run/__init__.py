"""The distributed run: from settings to durable rows. No other package imports Ray.

docs/architecture.md says in which order it is best read.
"""

from pipeline.system.files import ensure_writable_cache_dirs

ensure_writable_cache_dirs()
