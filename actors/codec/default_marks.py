"""A client marks the arguments of a command that hold their defaults, so that a build which lacks one
can ignore it. Any other unknown argument is refused (`known_fields_only` in schema/routes.py).

The client cannot leave such arguments out, since the build may have other defaults. Nor can it send a
refused command again without them, since later commands of its session may have run by then.

The mark is a name whose length is written in 16 bits, although 8 would do. That is valid msgpack, so
every decoder reads the same message as without the mark, including those of earlier releases.
default_marks.c writes and finds the marks.
"""

from functools import lru_cache
from typing import Any, cast

import attrs
import msgspec

from ..fields.default_values import DefaultValue
from .former_names import former_names_of
from .integers import encode

EMPTY_FACTORIES: tuple[Any, ...] = (list, dict, set, frozenset, tuple)
_decode_entries = msgspec.msgpack.Decoder(dict[str, msgspec.Raw]).decode


@lru_cache(maxsize=4096)
def default_entries(cls: type) -> tuple[bytes, ...]:
    """The name and the default of each field that has one, as they appear in a message."""
    entries = (_default_entry(cls, field) for field in attrs.fields(cls))
    return tuple(filter(None, entries))


def _default_entry(cls: type, field: "attrs.Attribute[Any]") -> bytes | None:
    default = _constant_default(field)
    if default is attrs.NOTHING:
        return None
    # A whole message is encoded, since the field's type decides on tags and former names.
    sample = cast(Any, object).__new__(cls)
    for each in attrs.fields(cls):
        object.__setattr__(sample, each.name, default if each.name == field.name else None)
    try:
        entries = _decode_entries(encode(sample))
    except (TypeError, ValueError, msgspec.MsgspecError):
        return None  # No message holds this default, but calls that pass a value work.
    name = former_names_of(cls).get(field.name, [field.name])[-1]
    return encode(name) + bytes(entries[name]) if name in entries else None


def _constant_default(field: "attrs.Attribute[Any]") -> object:
    """NOTHING for an app's own factory, which may have side effects, or a new value each time."""
    default: Any = field.default
    if not isinstance(default, cast(type, attrs.Factory)):
        return default
    factory: Any = default.factory
    if isinstance(factory, DefaultValue):
        return factory.original
    return factory() if factory in EMPTY_FACTORIES else attrs.NOTHING
