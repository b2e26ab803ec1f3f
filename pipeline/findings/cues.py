"""What pictures may have in common beside their objects: a mark, a colour, a place, a pattern.

Each kind of cue is learnt from a group's pictures, and is too poor a change of other pictures to
bring an object along: if it brings a prediction along, the model relies on something else. Whole
regions of evidence would not tell, as a dog's face makes any photograph a dog.
"""

from abc import ABC, abstractmethod
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, ClassVar, Self

import torch
from skimage.measure import label
from torch import Tensor
from torch.fft import irfft2, rfft2
from torch.nn.functional import avg_pool2d, interpolate, max_pool2d, normalize, pad

EVEN = 0.02
"""Standard deviation, of normalised pixels, below which they are the same."""
SAME = 0.2
"""A mark's pixels differ among its pictures by at most this share of what others differ from it."""
MOST = 0.7
"""The share of a group's pictures that have its mark: no clustering is clean."""
SEAM, OPEN = 0.3, 0.15
"""Neighbours that differ by less have no outline between them; the share that a mark may lack."""
GRAIN = 0.02
"""The share of a side within which pixels differ by noise, which has stronger edges than things."""
KNOWN = (
    "saliency_B1HW",
    "object_B1HW",
    "background_BC11",
    "tones_B2C",
    "foreground_B1HW",
    "object_colour_BC",
)


@dataclass(frozen=True)
class ImageBatch:
    """Normalised pictures, and the share of each cell that their evidence covers."""

    pixels_BCHW: Tensor
    evidence_Bcc: Tensor

    def __len__(self) -> int:
        return len(self.pixels_BCHW)

    def __getitem__(self, some: Any) -> "ImageBatch":
        """With what is known of each: all groups are tried on the same photographs."""
        part = ImageBatch(self.pixels_BCHW[some], self.evidence_Bcc[some])
        vars(part).update({name: getattr(self, name)[some] for name in KNOWN})
        return part

    @cached_property
    def background_BC11(self) -> Tensor:
        """The median colour of each."""
        return compute_background_colour(self.pixels_BCHW)

    @cached_property
    def near_evidence_B1HW(self) -> Tensor:
        """1 in the evidence, fading around it, as players cut through things; 1 everywhere where a
        blank picture is enough."""
        cells_B1cc = (self.evidence_Bcc + (self.evidence_Bcc.sum((1, 2), keepdim=True) == 0))[
            :, None
        ]
        region_B1HW = interpolate(cells_B1cc, self.pixels_BCHW.shape[2:], mode="nearest-exact")
        return (2 * _blurred(region_B1HW, 0.1)).clamp(max=1)

    @cached_property
    def saliency_B1HW(self) -> Tensor:
        """What is striking, in the evidence above all, which is but a part of an object; 0..1."""
        edges_BCHW = _edges(_blurred(self.pixels_BCHW, GRAIN))
        seen_B1HW = _blurred(edges_BCHW.square().mean(1, keepdim=True), 0.06)
        return _up_to_1(
            (seen_B1HW - compute_background_colour(seen_B1HW)).clamp(min=0)
            * (1 + self.near_evidence_B1HW)
        )

    @cached_property
    def object_B1HW(self) -> Tensor:
        """1 where the object may be, fading around it."""
        return (2 * _blurred((self.saliency_B1HW > 0.2).float(), 0.06)).clamp(max=1)

    @cached_property
    def tones_B2C(self) -> Tensor:
        """Level and contrast of each channel."""
        contrast_BC = self.pixels_BCHW.amax((2, 3)) - self.pixels_BCHW.amin((2, 3)) + EVEN
        return torch.stack([self.background_BC11.flatten(1), contrast_BC], 1)

    @cached_property
    def foreground_B1HW(self) -> Tensor:
        """How much the object's pixels stand out, 0..1."""
        apart_B1HW = (self.pixels_BCHW - self.background_BC11).abs().mean(1, keepdim=True)
        return _up_to_1(apart_B1HW * self.object_B1HW)

    @cached_property
    def object_colour_BC(self) -> Tensor:
        """The colour of those that do most."""
        weight_B1HW = self.foreground_B1HW**4 + 1e-9
        return (weight_B1HW * self.pixels_BCHW).sum((2, 3)) / weight_B1HW.sum((2, 3))


class Cue(ABC):
    """Something that can be given to pictures, taken from them and looked for in them."""

    description: ClassVar[str]
    control_description: ClassVar[str] = "what unrelated images have in common"
    ranking_weight: ClassVar[float] = 1.0
    """Less for kinds that can stand in for simpler ones, which are told if they do as much."""
    occurs_in_objects: ClassVar[bool] = False
    """Whether objects have some of it, so that it has to outdo that of most other classes."""
    min_distinctness: ClassVar[float] = 0.5
    """Standard deviations by which the group has to have more of it than others."""
    min_images: ClassVar[int] = 2
    """Pictures that it can be learnt from."""

    @classmethod
    @abstractmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self | None:
        """What a group has of this kind and others have not; None if there is nothing to try."""

    @abstractmethod
    def add_to(self, pictures: ImageBatch) -> Tensor:
        """Pictures (B, C, H, W) that have it, too."""

    @abstractmethod
    def remove_from(self, pictures: ImageBatch) -> Tensor:
        """Pictures (B, C, H, W) that have it no longer."""

    @abstractmethod
    def measure_presence(self, pictures: ImageBatch) -> Tensor:
        """How much of it each has, (B,), in any unit."""

    @abstractmethod
    def locate(self, pictures: ImageBatch) -> Tensor:
        """Where it lies in each, bool (B, H, W)."""

    def render_alone(self, group: ImageBatch) -> Tensor:
        """A picture (1, C, H, W) of little else."""
        return group.pixels_BCHW.median(0, keepdim=True).values

    def build_control(self, group: ImageBatch, unrelated: ImageBatch, others: ImageBatch) -> "Cue":
        """A like change that should do nothing: what `unrelated` pictures have in common."""
        made = self.fit(unrelated, others)
        assert made is not None
        return made

    def build_displaced_cue(self) -> "Cue | None":
        """The same in another part of the picture, if that means anything."""
        return None

    def remove_control_from(self, pictures: ImageBatch, control: "Cue") -> Tensor:
        """Pictures that still have it, after a change like `off`."""
        return control.remove_from(pictures)

    def erase_with_margin(self, pictures: ImageBatch) -> Tensor | None:
        """Pictures without its region and what is next to that, if it could be their object."""
        return None


@dataclass(frozen=True)
class FixedMark(Cue):
    """The very same pixels in the same place: a logo, a frame, a backdrop. `shifts_I2`: from where
    it is kept to where each of the group's pictures has it."""

    description = "a mark {where}"
    control_description = "an equally large other region"
    pixels_CHW: Tensor
    mask_HW: Tensor
    shifts_I2: Tensor

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self | None:
        return cls._at(torch.zeros(len(group), 2, dtype=torch.long), group, others)

    @classmethod
    def _at(cls, shifts_I2: Tensor, group: ImageBatch, others: ImageBatch) -> Self | None:
        aligned_ICHW, others_OCHW = _rolled(group.pixels_BCHW, -shifts_I2), others.pixels_BCHW
        pixels_CHW = aligned_ICHW.median(0).values
        off_HW = _distance(aligned_ICHW, pixels_CHW, MOST)
        grounds_OC1 = others.background_BC11[..., 0]
        furthest_HW = pixels_CHW.abs().mean(0) + grounds_OC1.abs().mean(1).max()
        maybe_HW = off_HW + EVEN < SAME * furthest_HW  # of most groups next to no pixel

        def differs_from(some_OCP: Tensor) -> Tensor:
            apart_P = _distance(some_OCP, pixels_CHW[:, maybe_HW], 0.5)
            return maybe_HW.masked_scatter(maybe_HW, off_HW[maybe_HW] + EVEN < SAME * apart_P)

        # an empty ground is no mark, even where others have their objects
        drawn_HW = differs_from(grounds_OC1)
        same_HW = drawn_HW & differs_from(others_OCHW[:, :, maybe_HW])
        if not same_HW.any():
            return None
        same_HW = _outlined(same_HW, drawn_HW & ~same_HW, pixels_CHW)
        # lone pixels are chance, but for those beside a mark, which may be dotted
        dense_1HW = same_HW * (_around(same_HW[None].float()) > 0.3)
        same_HW &= max_pool2d(dense_1HW.float(), 5, 1, 2)[0] > 0
        return cls(pixels_CHW, same_HW, shifts_I2) if same_HW.any() else None

    def add_to(self, pictures: ImageBatch) -> Tensor:
        shifts_B2 = self.shifts_I2[torch.arange(len(pictures)) % len(self.shifts_I2)]
        under_BCHW = _rolled(pictures.pixels_BCHW, -shifts_B2)
        return _rolled(torch.where(self.mask_HW, self.pixels_CHW, under_BCHW), shifts_B2)

    def render_alone(self, group: ImageBatch) -> Tensor:
        return _rolled((self.pixels_CHW * self.mask_HW)[None], self.shifts_I2[:1])

    def remove_from(self, pictures: ImageBatch) -> Tensor:
        return _emptied(pictures, self.locate(pictures))

    def remove_control_from(self, pictures: ImageBatch, control: Cue) -> Tensor:
        return _emptied(pictures, _across(self.locate(pictures)))

    def erase_with_margin(self, pictures: ImageBatch) -> Tensor:
        return _emptied(pictures, _widened(self.locate(pictures)))

    def measure_presence(self, pictures: ImageBatch) -> Tensor:
        aligned_BCHW = _rolled(pictures.pixels_BCHW, -self._shifts(pictures))
        return -(aligned_BCHW - self.pixels_CHW)[:, :, self.mask_HW].abs().mean((1, 2))

    def locate(self, pictures: ImageBatch) -> Tensor:
        return _rolled(self.mask_HW.expand(len(pictures), -1, -1), self._shifts(pictures))

    def build_control(self, group: ImageBatch, unrelated: ImageBatch, others: ImageBatch) -> Cue:
        """As large a region in the same place, of what the group has elsewhere."""
        aligned_ICHW = _rolled(self.remove_from(group), -self.shifts_I2)
        return replace(self, pixels_CHW=_across(aligned_ICHW.median(0).values))

    def build_displaced_cue(self) -> Cue:
        return replace(self, pixels_CHW=_across(self.pixels_CHW), mask_HW=_across(self.mask_HW))

    def _shifts(self, pictures: ImageBatch) -> Tensor:
        return torch.zeros(len(pictures), 2, dtype=torch.long)


class MovingMark(FixedMark):
    """The very same pixels, wherever the evidence of each picture has them."""

    description = "a mark in any place"
    ranking_weight = 0.95

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self | None:
        edges_ICHW = _edges(group.pixels_BCHW) * group.near_evidence_B1HW
        edges_ICHW = normalize(edges_ICHW.flatten(1)).view_as(edges_ICHW)
        fits = (_fit(edges_ICHW, first_CHW) for first_CHW in edges_ICHW[:4])
        shifts_I2 = _peaks(max(fits, key=lambda fit_IHW: float(fit_IHW.amax((1, 2)).sum())))
        for _ in range(2):
            shifts_I2 = _peaks(_fit(edges_ICHW, _rolled(edges_ICHW, -shifts_I2).median(0).values))
        stays = shifts_I2.unique(dim=0, return_counts=True)[1].max() >= MOST * len(group)
        return None if stays else cls._at(shifts_I2, group, others)

    def _shifts(self, pictures: ImageBatch) -> Tensor:
        """Of least squares."""
        pixels_BCHW, same_1HW = pictures.pixels_BCHW, self.mask_HW[None].float()
        fit_BHW = _fit(pixels_BCHW, self.pixels_CHW * same_1HW)
        return _peaks(2 * fit_BHW - _fit(pixels_BCHW.square(), same_1HW))


@dataclass(frozen=True)
class ColourCast(Cue):
    """A tint or a light over the whole picture: each channel's level and contrast, (2, C), of the
    group and of others."""

    description = "the colour of the whole picture"
    min_distinctness = 2.0  # some of any class's pictures are bluer than the rest
    own_2C: Tensor
    usual_2C: Tensor
    direction_C: Tensor

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self:
        own_I2C, usual_O2C = group.tones_B2C, others.tones_B2C
        own_2C, usual_2C = own_I2C.mean(0), usual_O2C.mean(0)
        # Fisher's: photographs differ more in brightness than in hue
        varies_CC = torch.cat([own_I2C - own_2C, usual_O2C - usual_2C])[:, 0].T.cov()
        varies_CC = varies_CC + EVEN**2 * torch.eye(own_2C.shape[1])
        return cls(own_2C, usual_2C, torch.linalg.solve(varies_CC, (own_2C - usual_2C)[0]))

    def add_to(self, pictures: ImageBatch) -> Tensor:
        (level, contrast), (usual, usual_contrast) = (
            tones_2C[..., None, None] for tones_2C in (self.own_2C, self.usual_2C)
        )
        # one for all channels, else the objects' own colour would come along
        return level + (pictures.pixels_BCHW - usual) * (contrast.max() / usual_contrast.max())

    def remove_from(self, pictures: ImageBatch) -> Tensor:
        return replace(self, own_2C=self.usual_2C, usual_2C=self.own_2C).add_to(pictures)

    def measure_presence(self, pictures: ImageBatch) -> Tensor:
        return pictures.tones_B2C[:, 0] @ self.direction_C

    def locate(self, pictures: ImageBatch) -> Tensor:
        return torch.ones_like(pictures.pixels_BCHW[:, 0], dtype=torch.bool)


@dataclass(frozen=True)
class ObjectColour(Cue):
    """The colour of what stands out from the ground, whatever its shape."""

    description = "the colour of objects"
    ranking_weight, occurs_in_objects = 0.75, True
    own_C: Tensor
    usual_C: Tensor

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self:
        return cls(*(some.object_colour_BC.median(0).values for some in (group, others)))

    def add_to(self, pictures: ImageBatch) -> Tensor:
        painted_B1HW, paint_BC = pictures.foreground_B1HW, pictures.object_colour_BC
        return pictures.pixels_BCHW + painted_B1HW * (self.own_C - paint_BC)[..., None, None]

    def remove_from(self, pictures: ImageBatch) -> Tensor:
        return ObjectColour(self.usual_C, self.own_C).add_to(pictures)

    def render_alone(self, group: ImageBatch) -> Tensor:
        return self.own_C[:, None, None].expand_as(group.pixels_BCHW[:1])

    def measure_presence(self, pictures: ImageBatch) -> Tensor:
        return -(pictures.object_colour_BC - self.own_C).norm(dim=1)

    def locate(self, pictures: ImageBatch) -> Tensor:
        return pictures.foreground_B1HW[:, 0] > 0.5


@dataclass(frozen=True)
class ObjectPosition(Cue):
    """Where the evidence stands, that of the group and that of others. Pictures are shifted, around
    their edges, so that they keep every pixel."""

    description = "things standing {where}"
    control_description = "a shift the other way"
    own_1HW: Tensor
    usual_1HW: Tensor
    way: int = -1

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self:
        return cls(group.saliency_B1HW.mean(0), others.saliency_B1HW.mean(0))

    def add_to(self, pictures: ImageBatch) -> Tensor:
        shifts_B2 = _peaks(_fit(pictures.saliency_B1HW, self.own_1HW))
        return _rolled(pictures.pixels_BCHW, self.way * shifts_B2)

    def build_control(self, group: ImageBatch, unrelated: ImageBatch, others: ImageBatch) -> Cue:
        """As far the other way, which tears as much."""
        return replace(self, way=1)

    def remove_from(self, pictures: ImageBatch) -> Tensor:
        return ObjectPosition(self.usual_1HW, self.own_1HW, self.way).add_to(pictures)

    def measure_presence(self, pictures: ImageBatch) -> Tensor:
        return (
            normalize(pictures.saliency_B1HW.flatten(1)) @ (self.own_1HW - self.usual_1HW).flatten()
        )

    def locate(self, pictures: ImageBatch) -> Tensor:
        more_1HW = self.own_1HW - self.usual_1HW  # a photograph is striking everywhere
        above_1HW = more_1HW - more_1HW.median()
        return (above_1HW >= above_1HW.max() / 2).expand(len(pictures), -1, -1)


@dataclass(frozen=True)
class OverlaidPattern(Cue):
    """Whatever was laid over all pictures, such as half-transparent text: at each pixel they are
    `more_CHW` than the `usual_CHW` of others, and vary `spread_CHW` times as much.

    Of objects that stand in one place that is their likeness, so it is put around what there is to
    see in a picture's own evidence, never over it.
    """

    description = "a pattern {where}"
    ranking_weight, occurs_in_objects = 0.75, True
    min_distinctness, min_images = 3.0, 8  # else it is a few photographs, one over the other
    usual_CHW: Tensor
    more_CHW: Tensor
    spread_CHW: Tensor
    slopes_ICHW: Tensor

    @classmethod
    def fit(cls, group: ImageBatch, others: ImageBatch) -> Self:
        own_ICHW, usual_CHW = group.pixels_BCHW, others.pixels_BCHW.mean(0)
        varies_CHW, vary_CHW = (
            torch.from_numpy(some.pixels_BCHW.numpy().std(0)) + EVEN for some in (group, others)
        )
        spread_CHW = (varies_CHW / vary_CHW).clamp(max=1)
        return cls(usual_CHW, own_ICHW.mean(0) - usual_CHW, spread_CHW, _slopes(group).half())

    def add_to(self, pictures: ImageBatch) -> Tensor:
        pixels_BCHW = pictures.pixels_BCHW
        laid_BCHW = self.more_CHW + torch.lerp(self.usual_CHW, pixels_BCHW, self.spread_CHW)
        return torch.lerp(laid_BCHW, pixels_BCHW, pictures.object_B1HW)

    def remove_from(self, pictures: ImageBatch) -> Tensor:
        return pictures.pixels_BCHW - self.more_CHW

    def measure_presence(self, pictures: ImageBatch) -> Tensor:
        """The median over the group, so that no picture has it for being one of these."""
        slopes_BP, own_IP = _slopes(pictures).flatten(1), self.slopes_ICHW.float().flatten(1)
        return (normalize(slopes_BP) @ normalize(own_IP).T).median(1).values

    def locate(self, pictures: ImageBatch) -> Tensor:
        shared_1HW = _blurred(self.slopes_ICHW.float().mean(0).square().mean(0, keepdim=True), 0.03)
        least, most = shared_1HW.aminmax()
        return (shared_1HW >= least + (most - least) / 4).expand(len(pictures), -1, -1)

    def build_displaced_cue(self) -> Cue:
        return replace(self, more_CHW=_across(self.more_CHW), spread_CHW=_across(self.spread_CHW))

    def erase_with_margin(self, pictures: ImageBatch) -> Tensor | None:
        region_BHW = _widened(self.locate(pictures))
        return _emptied(pictures, region_BHW) if region_BHW.float().mean() <= 0.5 else None


CUE_TYPES: dict[str, type[Cue]] = {
    "colour": ColourCast,
    "mark": FixedMark,
    "moving mark": MovingMark,
    "place": ObjectPosition,
    "paint": ObjectColour,
    "pattern": OverlaidPattern,
}


def _outlined(same_HW: Tensor, shared_HW: Tensor, pixels_CHW: Tensor) -> Tensor:
    """Without the pieces that go on, in their colour, into what other pictures have too: these are
    of an object, as a square's corners are beside a disc."""
    piece_HW = torch.as_tensor(label(same_HW.numpy(), connectivity=2))
    beside_HW = max_pool2d(piece_HW[None].float(), 3, 1, 1)[0].long() * ~same_HW
    colour_CHW = _around(pixels_CHW * same_HW) / _around(same_HW[None].float()).clamp(min=1e-9)
    seamless_HW = shared_HW & ((pixels_CHW - colour_CHW).abs().mean(0) < SEAM)
    around_P, open_P = (
        torch.bincount(some.flatten(), minlength=int(piece_HW.max()) + 1)
        for some in (beside_HW, beside_HW[seamless_HW])
    )
    return same_HW & (open_P <= OPEN * around_P)[piece_HW]


def _around(values_CHW: Tensor) -> Tensor:
    """The mean of each pixel and its neighbours."""
    return avg_pool2d(values_CHW, 3, 1, 1)


def _edges(pixels_BCHW: Tensor) -> Tensor:
    """Steps downwards and to the right, (B, 2 C, H, W)."""
    down, right = pixels_BCHW.diff(dim=2), pixels_BCHW.diff(dim=3)
    return torch.cat([pad(down, (0, 0, 0, 1)), pad(right, (0, 1))], 1)


def _slopes(pictures: ImageBatch) -> Tensor:
    """Edges of which strong ones count no more than clear ones."""
    return (2 * _edges(pictures.pixels_BCHW)).tanh()


def _blurred(values_BCHW: Tensor, reach: float) -> Tensor:
    """Means over a square that reaches this share of the shorter side each way."""
    far = round(reach * min(values_BCHW.shape[-2:]))
    values_BCHW = avg_pool2d(values_BCHW, (2 * far + 1, 1), 1, (far, 0), count_include_pad=False)
    return avg_pool2d(values_BCHW, (1, 2 * far + 1), 1, (0, far), count_include_pad=False)


def compute_background_colour(pixels_BCHW: Tensor) -> Tensor:
    """The median colour of each picture, (B, C, 1, 1), of pixels that are not NaN."""
    return pixels_BCHW.flatten(2).nanmedian(2).values.nan_to_num()[..., None, None]


def _emptied(pictures: ImageBatch, region_BHW: Tensor) -> Tensor:
    """With a region in the median colour of the rest."""
    rest_BCHW = pictures.pixels_BCHW.masked_fill(region_BHW[:, None], torch.nan)
    return torch.where(region_BHW[:, None], compute_background_colour(rest_BCHW), rest_BCHW)


def _widened(region_BHW: Tensor) -> Tensor:
    return _blurred(region_BHW.float(), 0.075) > 0


def _up_to_1(values_B1HW: Tensor) -> Tensor:
    return values_B1HW / values_B1HW.amax((2, 3), keepdim=True).clamp(min=1e-9)


def _distance(pixels: Tensor, to: Tensor, share: float) -> Tensor:
    """Within which this share of pictures (B, C, ...) lies from one (C, ...), at each pixel."""
    return (pixels - to).abs().mean(1).kthvalue(max(1, round(share * len(pixels))), 0).values


def _fit(values_BCHW: Tensor, sought_CHW: Tensor) -> Tensor:
    """Their product for every shift of what is sought, (B, H, W)."""
    return irfft2((rfft2(values_BCHW) * rfft2(sought_CHW).conj()).sum(1), sought_CHW.shape[1:])


def _peaks(fit_BHW: Tensor) -> Tensor:
    """Row and column of the greatest, (B, 2)."""
    place_B, width = fit_BHW.flatten(1).argmax(1), fit_BHW.shape[2]
    return torch.stack([place_B // width, place_B % width], 1)


def _rolled(values: Tensor, shifts_B2: Tensor) -> Tensor:
    """Each of (B, ..., H, W) shifted, around its edges."""
    pairs = zip(values, shifts_B2.tolist(), strict=True)
    return torch.stack([one.roll(shift, (-2, -1)) for one, shift in pairs])


def _across(values: Tensor) -> Tensor:
    """Half the picture further down and to the right."""
    return values.roll([side // 2 for side in values.shape[-2:]], (-2, -1))
