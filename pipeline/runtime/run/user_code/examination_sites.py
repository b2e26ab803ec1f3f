"""Put a question to an `Examiner`, in this process or at another site, such as a worker."""

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from ....core.components.user_code.debugging import skip_breakpoints
from ....core.system.terminal import announce_if_slow
from .examiner import Examiner


class Site(Protocol):
    """A process with an `Examiner`."""

    def ask[Reply](self, question: Callable[[Examiner], Reply], topic: str) -> Reply:
        """Return the reply. `topic` names the code that is tried."""
        ...


class Sites(NamedTuple):
    """Where a run tries the user's methods and metrics, and where the user's network.

    The driver runs the network anyway. It therefore tries it too, so that a finished run without
    functions needs no worker, and a worker with another version of the network is noticed.
    """

    functions: Site
    network: Site

    def choose(self, role: str) -> Site:
        """Return the site for the role of a subject."""
        return self.network if role == "network" else self.functions


@dataclass
class LocalSite:
    """The calling thread. Breakpoints work if it also computes the rows."""

    examiner: Examiner
    computes_rows: bool = False

    def ask[Reply](self, question: Callable[[Examiner], Reply], topic: str) -> Reply:
        """Return the reply, or raise the code's own error with its traceback."""
        on_gpu = self.examiner.model.device.type != "cpu"
        with (
            announce_if_slow(describe_trial(topic, "this process", on_gpu=on_gpu)),
            nullcontext() if self.computes_rows else skip_breakpoints(),
        ):
            return question(self.examiner)


def describe_trial(topic: str, process: str, *, on_gpu: bool) -> str:
    """Return the line that explains a long wait."""
    return f"Trying {topic} on one image, on the {'GPU' if on_gpu else 'CPU'} of {process} ..."
