"""Price a run before it starts, and choose its size from a small pilot run.

`costs` measures what an image costs, `pilot` reads the stored rows, and `sizes` turns their spread
into a number of images.
"""
