"""Supports actors with fields that have no default, which their `@command(creates=True)` has to
set.

Until it does, such a field holds `UNSET`. That value fits no type, so it never outlives the command.
"""

from collections.abc import Callable, Container, Generator
from contextlib import contextmanager
from datetime import UTC, date, datetime
from typing import Any, NoReturn, cast
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
from msgspec import inspect

from ..checks.notices.refusals import refuse
from ..codec.containers import DequeType, MappingType, NamedTupleType, ZoneType
from ..codec.field_types import BY_INFO
from ..codec.unions import expanded
from ..table import Table, table_hint

NOT_SET = "the field has no default, and the creating command has not set it"
ZEROS: dict[type, object] = {
    inspect.DateType: date.min,
    inspect.DateTimeType: datetime.fromtimestamp(0, UTC),
    inspect.UUIDType: UUID(int=0),
}


class Unset:
    """The value of a field without a default, before the creating command assigns one."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "<unset>"

    def _refuse(self, *_: object) -> NoReturn:
        raise AttributeError(NOT_SET)

    __bool__ = __getattr__ = __iter__ = __format__ = __str__ = _refuse


UNSET = Unset()


def required_fields(cls: type) -> list[str]:
    """Return the fields of an actor class that have no default."""
    return [field.name for field in attrs.fields(cls) if field.default is attrs.NOTHING]


@contextmanager
def without_unset_fields(
    actor: object, callers: Callable[[], Container[object]]
) -> Generator[None]:
    """Make a new actor's fields without a default raise AttributeError when they are read, while
    its guard (the `allow=` rule) runs. A placeholder value would not do, since it cannot refuse a
    comparison with `is`.

    A field stays readable if the guard returns it among its `callers`, as in
    `[doc.owner, "admin"]`. The placeholder matches no caller, and "admin" must still be able to
    create the actor.
    """
    placeholders = {name: Unset() for name in required_fields(type(actor))}
    try:
        for name, placeholder in placeholders.items():
            object.__setattr__(actor, name, placeholder)
        listed = callers() if placeholders else ()
        for name, placeholder in placeholders.items():
            if not _is_among(placeholder, listed):
                object.__delattr__(actor, name)
        yield
    finally:
        for name in placeholders:
            object.__setattr__(actor, name, UNSET)


def _is_among(placeholder: Unset, callers: Container[object]) -> bool:
    try:
        return placeholder in callers
    except TypeError, AttributeError:  # A Table has one type of key.
        return False


def check_fields_get_values(cls: type, is_created_explicitly: bool) -> None:
    """Refuse an actor class that would be created with nothing in a field."""
    if is_created_explicitly:
        return
    for name in required_fields(cls):
        refuse(
            f"{cls.__qualname__}.{name} needs a default, since the first command for a key "
            "creates its actor; or set it in a @command(creates=True)"
        )


def blank_actor(cls: type) -> Any:
    """Make an actor that a snapshot can hold, to replace a quarantined actor whose state is
    lost."""
    return _blank(inspect.type_info(cls)) if required_fields(cls) else cls()


def _blank(info: inspect.Type) -> Any:
    """Return the simplest value of a type."""
    info = expanded(info)
    length: int = getattr(info, "min_length", None) or 0
    match info:
        case _ if table_hint(info):
            return Table[Any, Any]()
        case DequeType() | MappingType() if not length:
            return info.collection.build()
        case inspect.DataclassType() | NamedTupleType():
            fields = (field for field in info.fields if field.required)
            return info.cls(**{field.name: _blank(field.type) for field in fields})
        case inspect.AnyType():
            return None
        case inspect.UnionType():
            return None if info.includes_none else _blank(info.types[0])
        case inspect.EnumType():
            return next(iter(info.cls))
        case inspect.LiteralType():
            return info.values[0]
        case inspect.TupleType():
            return tuple(map(_blank, info.item_types))
        case inspect.IntType() | inspect.FloatType():
            return _number(info)
        case ZoneType():
            return ZoneInfo("UTC")
        case inspect.StrType() | inspect.BytesType():
            return ("0" if isinstance(info, inspect.StrType) else b"0") * length
        case inspect.CollectionType():
            return cast(Any, BY_INFO[type(info)].cls)(_blank(info.item_type) for _ in range(length))
        case _:
            return ZEROS.get(type(info)) or cast(Any, BY_INFO[type(info)].cls)()


def _number(info: inspect.IntType | inspect.FloatType) -> float:
    """Return the number nearest to zero that a type's limits allow."""
    lows = [bound + step for bound, step in ((info.ge, 0), (info.gt, 1)) if bound is not None]
    highs = [bound - step for bound, step in ((info.le, 0), (info.lt, 1)) if bound is not None]
    at_least = max([0, *lows])
    number = min([at_least, *highs])
    return float(number) if isinstance(info, inspect.FloatType) else number
