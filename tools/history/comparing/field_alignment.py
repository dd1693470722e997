"""Makes a plain value of an old build comparable with one of a new build.

A field that was renamed with `Was` is no difference, and neither is a new field that holds its
default, at any depth. Plain values do not name their classes, so a record of the new build is
recognized by the names of its fields. This serves reports only.
"""

from collections.abc import Callable
from typing import Any, Self, get_origin

import msgspec.inspect
from attrs import Factory, define

from ....actors import App
from ....actors.codec.former_names import former_names_of
from ....actors.codec.records import field_names, is_record
from ....actors.codec.unions import TAG
from ....actors.machine.upgrade.converting.lost_fields import NO_DEFAULT, default_of
from ....actors.schema.schema import Description


@define
class FieldAlignment:
    """The record classes of the new build."""

    _classes: dict[frozenset[str], list[type]]
    """By the names of their fields."""
    _as_plain: Callable[[object], object]
    _defaults: dict[tuple[type, str], str | None] = Factory(dict[tuple[type, str], str | None])

    @classmethod
    def of(cls, app: App, as_plain: Callable[[object], object]) -> Self:
        """`as_plain` gives a default the form of the values that will be compared."""
        roots = [*app.messages.values(), *(actor.cls for actor in app.actor_types.values())]
        description = Description()
        for info in msgspec.inspect.multi_type_info(roots):
            description.body(info)
        classes: dict[frozenset[str], list[type]] = {}
        for hint in (*roots, *description.described):
            if is_record(record := get_origin(hint) or hint):
                classes.setdefault(frozenset(field_names(record)), []).append(record)
        return cls(classes, as_plain)

    def aligned(self, old: Any, new: Any) -> Any:
        """The old value with the new names, and with each new field that has its default in `new`."""
        if old.__class__ is new.__class__ is list:
            return [*map(self.aligned, old, new), *old[len(new) :]]
        if old.__class__ is new.__class__ is dict:
            return self._aligned_dict(old, new)
        return old

    def _aligned_dict(self, old: dict[Any, Any], new: dict[Any, Any]) -> dict[Any, Any]:
        if [*old] != [*new]:
            for cls in self._classes.get(frozenset(new.keys() - {TAG}), ()):
                old = self._as_record(cls, old, new)
        return {name: self.aligned(value, new.get(name)) for name, value in old.items()}

    def _as_record(self, cls: type, old: dict[str, Any], new: dict[str, Any]) -> dict[str, Any]:
        former_names = former_names_of(cls)
        rest = dict(old)
        fields: dict[str, Any] = {}
        for name, value in new.items():
            if stored := [each for each in (name, *former_names.get(name, ())) if each in rest]:
                fields[name] = rest.pop(stored[0])
            elif name == TAG or self.is_default(cls, name, value):
                fields[name] = value
        return fields | rest

    def is_default(self, cls: type, name: str, value: object) -> bool:
        """Whether a plain value is the default of this field, in a class of either build."""
        if (cls, name) not in self._defaults:
            default = default_of(cls, name)
            self._defaults[cls, name] = (
                None if default is NO_DEFAULT else repr(self._as_plain(default))
            )
        return repr(value) == self._defaults[cls, name]
