"""Compare every metric with an outside implementation. See docs/reference/metrics.md."""
