"""Searches that only the presets in `conf/methods` use. A command needs `plugins=[benchmarks]`."""
