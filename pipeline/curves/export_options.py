"""Check the settings of an export. This module imports little, so that a mistake shows at once."""

import re
from dataclasses import dataclass
from importlib.util import find_spec
from typing import NamedTuple, Self

from ..errors import UsageError

FORMATS = {
    "heat": ("npy", "png", "zarr"),
    "gain": ("npy", "png", "zarr"),
    "order": ("npy", "zarr"),
    "overlay": ("png",),
    "mask": ("png", "npy", "tar"),
    "masked": ("png", "npy", "tar"),
    "steps": ("parquet",),
    "pairs": ("parquet",),
    "code": ("zip",),
}
"""The file formats of each kind of export. The first is the default."""
MASK_KINDS = ("mask", "masked")
TABLE_KINDS = ("steps", "pairs")
SIZES = ("stored", "input", "image")
_USUAL_SIZES = {"order": "input", "overlay": "input", "mask": "image"}
"""The size that the default `size=stored` selects for these kinds of map."""


class Top(NamedTuple):
    """The size of a mask, as a number of an order's first patches or a percentage of the area.

    With neither, the mask has as many patches as are needed to restore or to lose the prediction.
    """

    n_patches: int | None = None
    percent: float | None = None

    @classmethod
    def parse(cls, top: int | str | None) -> Self:
        """Read the setting `top`, or raise `UsageError`."""
        text = "flip" if top is None else str(top)
        if text == "flip":
            return cls()
        if re.fullmatch(r"[1-9][0-9]*", text):
            return cls(n_patches=int(text))
        if re.fullmatch(r"[0-9]*\.?[0-9]+%", text) and 0 < float(text[:-1]) <= 100:
            return cls(percent=float(text[:-1]))
        raise UsageError(
            f"top={top}: Give a number of patches such as top=4, a share of the area such as "
            "top=10%, or top=flip for the patches that decide the prediction."
        )

    @property
    def ends_at_flip(self) -> bool:
        """Whether the mask grows until the prediction changes, instead of having a fixed size."""
        return self == Top()

    def __str__(self) -> str:
        if self.percent is not None:
            return f"{self.percent:g}percent"
        return "flip" if self.ends_at_flip else f"top{self.n_patches}"


@dataclass(frozen=True, kw_only=True)
class ExportOptions:
    """The validated settings of `export`, with their defaults filled in.

    `top` is the size of the masks, and None for the other kinds of export.
    """

    what: str
    format: str
    size: str
    top: Top | None

    @classmethod
    def resolve(cls, what: str, format: str | None, size: str, top: int | str | None) -> Self:
        """Fill in the defaults, or raise `UsageError` for settings that do not fit together."""
        for name, value, choices in (("what", what, FORMATS), ("size", size, SIZES)):
            if value not in choices:
                raise UsageError(f"{name}={value}: The value must be one of {', '.join(choices)}.")
        if top is not None and what not in MASK_KINDS:
            raise UsageError(f"top={top}: This setting needs what=mask or what=masked.")
        if size == "input" and what in TABLE_KINDS:
            raise UsageError(
                f"size=input: The boxes of what={what} lie in the original image. Remove size."
            )
        format = format or FORMATS[what][0]
        if format not in FORMATS[what]:
            advice = " For images of the first patches, use what=mask." * (what == "order")
            raise UsageError(
                f"format={format}: This format cannot store what={what}. Use "
                f"format={' or '.join(FORMATS[what])}.{advice}"
            )
        if format == "zarr" and find_spec("zarr") is None:
            raise UsageError(
                "format=zarr: Zarr is not installed. Run `pip install 'pixel-quorum[zarr]'`."
            )
        return cls(
            what=what,
            format=format,
            size=_USUAL_SIZES.get(what, size) if size == "stored" else size,
            top=Top.parse(top) if what in MASK_KINDS else None,
        )

    @property
    def description(self) -> dict[str, str]:
        """The settings that the index stores, so that two exports never mix in one folder."""
        top = {} if self.top is None else {"top": str(self.top)}
        return {"what": self.what, "format": self.format, **top, "size": self.size}

    @property
    def folder(self) -> str:
        """The default destination, relative to the run directory."""
        if self.what in (*TABLE_KINDS, "code"):
            return self.what
        *words, size = self.description.values()
        is_usual = size == _USUAL_SIZES.get(self.what, "stored")
        return "maps/" + "_".join(words if is_usual else [*words, size])
