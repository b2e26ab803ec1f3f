"""Typed access to the optional members of components, which need not share a base class."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Traits:
    """A view of a component. A subclass declares a `Trait` for each optional member."""

    component: object


class Trait[Value]:
    """The component's member of the same name, or a default if it has none.

    It is read on demand, because a property may import a package that a reader of results lacks.
    """

    def __init__(self, default: Value):
        self._default = default

    def __set_name__(self, owner: type[Traits], name: str) -> None:
        self._name = name

    def __get__(self, traits: Traits, owner: type[Traits]) -> Value:
        return getattr(traits.component, self._name, self._default)
