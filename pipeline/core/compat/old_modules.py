"""Continue the rows of a caller's module that an earlier release has saved."""

from pathlib import Path

from torch import nn

from ...api.module_identity import has_patched_classes, is_modified
from ...models.loading import list_hooks
from ..system.files import write_atomically

CODE_SUFFIX = ".code"
"""The suffix of the file that records the code of such a module."""


def keeps_rows_without_code(module: nn.Module, file: Path, code: str) -> bool:
    """Return whether a module keeps the rows that were stored for it without a hash of its code.

    The file's name shows equal weights and outputs. The first such module gets the rows, unless
    they may be another network's: patched classes were lost, backward hooks went unnoticed, and all
    variants of a network of timm shared their rows.
    """
    if not file.exists():
        return False
    record = file.with_suffix(CODE_SUFFIX)
    if not record.exists():
        hooks = (place for layer in module.modules() for place in list_hooks(layer))
        if has_patched_classes(module) or any("backward" in place for place in hooks):
            return False
        has_variants = sum("-" not in other.stem for other in file.parent.glob("*.pickle")) > 1
        if has_variants and hasattr(module, "pretrained_cfg") and is_modified(module):
            return False
        write_atomically(str(record), code.encode())
    return record.read_text("utf8") == code
