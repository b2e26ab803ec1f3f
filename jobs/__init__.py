"""The command line programs: `pixel-quorum <job> key=value ...` or `python -m jobs.<job> ...`.

The modules in this folder are loaded as `pixel_quorum.jobs.<job>`, and `jobs` is a second name for
that package.
"""

import sys

import pixel_quorum.jobs

sys.modules[__name__] = pixel_quorum.jobs
