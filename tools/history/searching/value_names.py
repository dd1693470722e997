"""The names with which an expression writes the values of an app's fields.

The app's classes are found through its fields, not its modules, so they belong to the build whose
state is searched, whichever module defines them.
"""

from datetime import UTC, timezone
from functools import lru_cache
from typing import Any
from zoneinfo import ZoneInfo

import msgspec.inspect
from attrs import Factory, define

from ....actors import App
from ....actors.codec.field_types import FIELD_TYPES
from ....actors.codec.unions import expanded
from ....actors.schema.schema import Description, Type

STANDARD_NAMES: dict[str, Any] = {
    **{row.cls.__name__: row.cls for row in FIELD_TYPES if row.cls is not None},
    "UTC": UTC,
    "timezone": timezone,
    "ZoneInfo": ZoneInfo,
}


@define(eq=False)
class _Collector(Description):
    """A walk over the app's types that notes each class that it passes."""

    found: list[Any] = Factory(list[Any])

    def type(self, info: msgspec.inspect.Type) -> Type:
        if (cls := getattr(expanded(info), "cls", None)) is not None:
            self.found.append(getattr(cls, "__origin__", cls))
        return super().type(info)


@lru_cache(maxsize=8)
def value_classes(app: App) -> dict[str, type]:
    """Return the enums and other classes in the app's state and messages, by name. If two share a
    name, the one that the App's module knows by that name wins."""
    collector = _Collector()
    roots = [*(actor.cls for actor in app.actor_types.values()), *app.messages.values()]
    for info in msgspec.inspect.multi_type_info(roots):
        collector.body(info)
    classes: dict[str, type] = {}
    for cls in collector.found:
        if cls.__name__ not in classes or app.namespace.get(cls.__name__) is cls:
            classes[cls.__name__] = cls
    return classes
