"""Measure time and memory with many images, rows or workers."""
