"""One self-contained HTML page of sections: knows how things are shown, not which.

`page` writes it with the scripts of `app/` and uPlot (`assets/`), `gallery` finds the photographs,
`coded` makes numbers and pictures short.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import numpy as np
from markupsafe import Markup

from pipeline.storage import RunDir

if TYPE_CHECKING:
    from pipeline.statistics import Band


@dataclass(frozen=True, kw_only=True)
class GroupName:
    """What a group of rows is called in every figure, table, gallery and tracked key.

    `title` is the method and, where more than methods varies, the variant; `model` is the name
    that tells the group's model from other models.
    """

    method: str
    variant: str
    model: str

    @property
    def title(self) -> str:
        """Unique among the groups shown together."""
        return f"{self.method}, {self.variant}" if self.variant else self.method


@dataclass(frozen=True, kw_only=True)
class MeanCurve:
    """The mean of one quantity over images and its interval: a line of a chart.

    `labels`: what else tells it from other lines (data set, model, masking, ...); `n`: images;
    `x_G`: fractions of the pixels.
    """

    name: GroupName
    labels: Mapping[str, str]
    objective: str
    quantity: str
    subset: str
    n: int
    x_G: np.ndarray
    band: "Band"


@dataclass(frozen=True, kw_only=True)
class ImageView:
    """A photograph as one model sees it, as a data URI, and what is drawn over it.

    `classes`: names of `predicted`, `target` and `label`, as far as they are known; `answer`: what
    is explained instead of a class (`pipeline.report.gallery`); `items`: plain values, which the
    scripts of `app/` understand.
    """

    model: str
    photo: str
    classes: Mapping[str, str]
    mistaken: bool
    items: Sequence[Mapping[str, Any]]
    answer: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, kw_only=True)
class GalleryEntry:
    """One image, what was found of it and what went wrong; `regions`: maps of players by name."""

    dataset: str
    shard: str
    key: str
    views: Sequence[ImageView]
    errors: Sequence[str]
    regions: Mapping[str, str]


@dataclass(frozen=True, kw_only=True)
class Section:
    """A part of the page, and the models and data sets that it is about; `run`: where its rows
    are, whose failures and provenance the page tells; `images` and `mistakes`: how many it has;
    `exhibits`, the first of them, are made as they are asked for; `roles`: which titles of methods
    are the "best" or a "control", wherever they are drawn; `groups`: names of images to look at
    together, by title; `opens`: the page begins with it."""

    html: Markup
    models: Sequence[str]
    datasets: Sequence[str]
    run: RunDir | None = None
    curves: Sequence[MeanCurve] = ()
    roles: Mapping[str, str] = field(default_factory=dict)
    n_images: int = 0
    n_mistakes: int = 0
    gallery_entries: Iterable[GalleryEntry] = field(default=())
    image_groups: Mapping[str, Sequence[str]] = field(default_factory=dict)
    show_first: bool = False
