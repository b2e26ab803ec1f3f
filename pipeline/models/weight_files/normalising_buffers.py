"""Find the mean and the std with which a network normalises its input, among its weights."""

import re
from collections.abc import Iterable

from torch import Tensor

BUFFER_NAME = re.compile(r"(?:.*[._])?(?<!running_)(mean|std)")


def read_normalisation(tensors: Iterable[tuple[str, Tensor]]) -> dict[str, list[float]]:
    """Return the mean and the std of three colours or of a grey image, if both are there."""
    values = {
        match[1]: [float(str(value)) for value in tensor.float().flatten().numpy(force=True)]
        for name, tensor in tensors
        if (match := BUFFER_NAME.fullmatch(name))
        and (tensor.numel() == 3 or (tensor.numel() == 1 and tensor.ndim > 2))
    }
    return values if len(values) == 2 else {}
