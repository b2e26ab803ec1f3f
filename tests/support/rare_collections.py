"""Python looks for garbage less often in a process that imports this, best before all else.

By its own measure it looks through all of PyTorch and of Hydra's trees again and again, in a fifth
of the time that tests take.
"""

import gc

gc.set_threshold(100_000, 5, 10)
