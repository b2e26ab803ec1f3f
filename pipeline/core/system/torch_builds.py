"""Name the build of PyTorch that suits this machine's NVIDIA driver and cards."""

import math
from typing import NamedTuple


class Card(NamedTuple):
    """A kind of GPU, with a compute capability such as 7.5."""

    name: str
    capability: float


class Build(NamedTuple):
    """A build of PyTorch, and the drivers and compute capabilities that it works with."""

    torch: str
    torchvision: str
    cuda: str
    min_driver: int
    min_capability: float
    max_capability: float = math.inf
    index_url: str = ""

    @property
    def pip_arguments(self) -> str:
        """The arguments of `pip install`."""
        index = f" --index-url {self.index_url}" if self.index_url else ""
        return f"torch=={self.torch} torchvision=={self.torchvision}{index}"


BUILDS = (
    Build("2.15.0", "0.29.2", "13.2", 580, 7.5),
    Build("2.10.0", "0.25.0", "12.8", 525, 7.0),
    Build("2.10.0", "0.25.0", "12.6", 525, 5.0, 9.0, "https://download.pytorch.org/whl/cu126"),
)
"""The preferred build comes first. `docs/installing.md` shows the same table."""


def advise_on_build(torch_version: str, cuda_version: str | None) -> str:
    """Name the driver, the cards and the remedy, for an installed PyTorch that cannot use them."""
    driver, cards = read_driver_and_cards()
    if not cards:
        found = f"NVIDIA's driver {driver} shows no card" if driver else "No NVIDIA driver answers"
        return (
            f"{found}. Check `nvidia-smi`, and give a container `--gpus all`. The default build, "
            f"{BUILDS[0].pip_arguments}, needs driver {BUILDS[0].min_driver} or newer and a card "
            f"with compute capability {BUILDS[0].min_capability} or higher."
        )
    names = " and ".join(f"{x.name} (compute capability {x.capability})" for x in cards)
    found = f"This machine has driver {driver} and {names}."
    for_cards = [
        build
        for build in BUILDS
        if all(build.min_capability <= x.capability <= build.max_capability for x in cards)
    ]
    if not for_cards:
        return f"{found} No supported build of PyTorch suits that. Choose another card."
    build = next((x for x in for_cards if int(driver.partition(".")[0]) >= x.min_driver), None)
    if build is None:
        return (
            f"{found} Update the driver to {for_cards[0].min_driver} or newer, which works with "
            f"`pip install {for_cards[0].pip_arguments}`."
        )
    if (build.torch, build.cuda) == (torch_version.partition("+")[0], cuda_version):
        return f"{found} This build suits them, so check CUDA_VISIBLE_DEVICES and `nvidia-smi`."
    return (
        f"{found} They work with the build for CUDA {build.cuda}: run `pip install "
        f"--force-reinstall {build.pip_arguments}`, or build the image with "
        f"--build-arg 'TORCH={build.pip_arguments}'."
    )


def read_driver_and_cards() -> tuple[str, list[Card]]:
    """Ask NVIDIA's driver for its version and its kinds of cards. This works without CUDA."""
    import pynvml

    driver, cards = "", []
    try:
        pynvml.nvmlInit()
        try:
            driver = str(pynvml.nvmlSystemGetDriverVersion())
            for index in range(pynvml.nvmlDeviceGetCount()):
                handle = pynvml.nvmlDeviceGetHandleByIndex(index)
                major, minor = pynvml.nvmlDeviceGetCudaComputeCapability(handle)
                cards.append(Card(str(pynvml.nvmlDeviceGetName(handle)), major + minor / 10))
        finally:
            pynvml.nvmlShutdown()
    except pynvml.NVMLError:  # There is no driver, or it denies access to some cards.
        pass
    return driver, list(dict.fromkeys(cards))
