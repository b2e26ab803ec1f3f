"""Which class of a numbered list a name means: by its usual spellings and synonyms."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache
from hashlib import blake2b
from unicodedata import normalize

from pipeline.data import Sample

ClassSpellings = Sequence[Sequence[str]]
"""Names of classes by index, the usual one first."""
ClassMapping = Mapping[int, tuple[int, ...]]
"""Classes of a list by those of another: none, or several of one name."""


_NUMBERED = re.compile(r"(n[0-9]{8}|[0-9]+)[\s._-]+(\D.*)")
"""Names with a number or WordNet's id before them: 001.cat, n02123045-tabby."""
_BETWEEN = re.compile(r"[\u0300-\u036f]|(?!(?<=[0-9]).[0-9])[\s_.,'\u2019()-]")


@cache
def load_imagenet_spellings() -> ClassSpellings:
    """Of ImageNet's 1,000 classes: WordNet's names and ids, and torchvision's where it tells two
    classes of one name apart."""
    from timm.data import ImageNetInfo
    from torchvision.models import ResNet18_Weights

    info, others = ImageNetInfo(), ResNet18_Weights.IMAGENET1K_V1.meta["categories"]
    return [
        [*said.split(", "), said, info.index_to_label_name(i), others[i]]
        for i in range(info.num_classes())
        for said in [info.index_to_description(i)]
    ]


def expand_class_spellings(names: Sequence[str]) -> ClassSpellings:
    """Names as a list or a model has them; ImageNet's with all of their spellings."""
    known = load_imagenet_spellings()
    plain = [[name, *name.split(", ")] for name in names]
    ours = len(names) == len(known) and sum(
        _plain(name[-1]) in map(_plain, same) for name, same in zip(plain, known, strict=True)
    )
    return [[*a, *b] for a, b in zip(plain, known, strict=True)] if 2 * ours > len(names) else plain


def match_class_names(names: Sequence[str], known: ClassSpellings) -> list[tuple[int, ...]]:
    """What each name may mean: a class that is called exactly so before one that is in other
    letters, and one that is mostly called so before one that is so as well."""
    ranked: list[dict[str, list[int]]] = [{}, {}, {}, {}]
    for i, same in enumerate(known):
        of_class = (same[:1], map(_plain, same[:1]), same, map(_plain, same))
        for rank, spellings in zip(ranked, of_class, strict=True):
            for name in set(spellings):
                rank.setdefault(name, []).append(i)
    found = []
    for name in names:
        numbered = _NUMBERED.fullmatch(name)
        of: list[int] = []
        for said in (name, *(numbered.groups() if numbered else ())):
            spellings = zip(ranked, (said, _plain(said)) * 2, strict=True)
            of = of or next((rank[one] for rank, one in spellings if one in rank), [])
        found.append(tuple(of))
    return found


def remap_sample_label(sample: Sample, places: ClassMapping) -> Sample:
    """A sample whose class is that of another list. What rows stand on changes where the class
    does."""
    if sample.label is None or (of := places.get(sample.label, ())) == (sample.label,):
        return sample
    content = blake2b(f"{sample.content} {of}".encode(), digest_size=8).hexdigest()
    return replace(sample, label=of[0] if of else None, same_name_labels=of[1:], content=content)


def _plain(name: str) -> str:
    """Without case, accents, and what stands between words, but for that between digits."""
    return _BETWEEN.sub("", normalize("NFD", name.casefold()))
