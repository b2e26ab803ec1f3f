"""Serve the method and attribute names that our classes had in earlier releases.

The old names are listed in the `[members]` and `[removed_members]` tables of `old_names.toml`.
"""

from dataclasses import dataclass
from typing import Any, TypeVar

from .imports import OLD_MEMBERS, PACKAGE, REMOVED_MEMBERS

_Class = TypeVar("_Class", bound=type)


def serve_old_members(cls: _Class) -> _Class:
    """Make a class and its subclasses accept the old names of its members.

    If a subclass overrides a member under either name, the override takes effect under both names.
    Apply this as the outermost decorator, so that `dataclass` does not see the old names.

    A class without a table `[members."<module>.<Class>"]`, such as a plugin's copy of one of our
    classes, gets no old names.
    """
    module_name = cls.__module__.removeprefix(f"{PACKAGE}.")
    class_path = f"{module_name}.{cls.__qualname__}"
    for name, value in REMOVED_MEMBERS.get(class_path, {}).items():
        setattr(cls, name, value)
    renames = OLD_MEMBERS.get(class_path, {})
    for old_name, new_name in renames.items():
        _add_alias(cls, old_name, new_name, vars(cls).get(new_name))
    existing_hook = vars(cls).get("__init_subclass__")

    def init_subclass(subclass: Any, **keywords: Any) -> None:
        """Run the hook that the class already had, then link both names of each override."""
        if existing_hook is None:
            super(cls, subclass).__init_subclass__(**keywords)
        else:
            existing_hook.__get__(None, subclass)(**keywords)
        for old_name, new_name in renames.items():
            _link_override(subclass, old_name, new_name)

    type.__setattr__(cls, "__init_subclass__", classmethod(init_subclass))
    return cls


@dataclass(frozen=True)
class _ForwardingProperty:
    """Reads and writes the attribute `name`. Unlike `property`, it can be read on the class too."""

    name: str

    def __get__(self, instance: Any, owner: type | None = None) -> Any:
        return getattr(owner if instance is None else instance, self.name)

    def __set__(self, instance: Any, value: Any) -> None:
        # The constructor of a frozen dataclass also gets here, so `setattr` would fail.
        object.__setattr__(instance, self.name, value)


def _add_alias(cls: type, alias: str, name: str, member: Any) -> None:
    """Make `alias` a second name for `name`, whose value in the class body is `member` or None."""
    # Methods and properties are shared instead of forwarded. Otherwise `super().old()` in an
    # override would call the override again.
    is_descriptor = hasattr(member, "__get__")
    setattr(cls, alias, member if is_descriptor else _ForwardingProperty(name))


def _link_override(subclass: type, old_name: str, new_name: str) -> None:
    """Add the other name if a subclass, or one of its mixins, defines only one of the two names.

    Only the first class in the method resolution order that defines either name counts. Nothing is
    added if that definition merely forwards to the other name.
    """
    for base in subclass.__mro__:
        namespace = vars(base)
        defined_names = [name for name in (old_name, new_name) if name in namespace]
        if not defined_names:
            continue
        name = defined_names[0]
        if len(defined_names) == 1 and not isinstance(namespace[name], _ForwardingProperty):
            alias = new_name if name == old_name else old_name
            _add_alias(subclass, alias, name, namespace[name])
        return
