"""Continuous batching: collect the model queries of many images into full device batches.

The work on one image is a coroutine, a `Task`. It yields a `Request`, which holds rows for a
`Program`, and is resumed with a `Reply`. The `Engine` pools the requests of all images in flight
and runs them in batches.
"""

from ...core.counters import Counters
from .batching import Engine
from .programs import (
    ForwardCounter,
    ObjectRows,
    PerRowProgram,
    Program,
    ProgramWrapper,
)
from .tasks import Reply, Request, Task, map_requests

__all__ = [
    "Counters",
    "Engine",
    "ForwardCounter",
    "ObjectRows",
    "PerRowProgram",
    "Program",
    "ProgramWrapper",
    "Reply",
    "Request",
    "Task",
    "map_requests",
]
