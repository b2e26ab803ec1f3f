"""Seed the global random generators for code that is not ours.

This module imports PyTorch, so commands must import it lazily.
"""

import random
from collections.abc import Iterator
from contextlib import contextmanager

import numpy as np
import torch


@contextmanager
def seed_global_generators(seed: int, device: torch.device | str = "cpu") -> Iterator[None]:
    """Seed the generators of Python, NumPy and PyTorch for a block, and then restore them."""
    device = torch.device(device)
    python_state, numpy_state = random.getstate(), np.random.get_state()
    is_cpu = device.type == "cpu"
    with torch.random.fork_rng([] if is_cpu else [device], device_type=device.type):
        random.seed(seed)
        np.random.seed(seed)
        torch.default_generator.manual_seed(seed)
        if not is_cpu:
            torch.get_device_module(device).manual_seed(seed)
        try:
            yield
        finally:
            random.setstate(python_state)
            np.random.set_state(numpy_state)
