"""A client marks the arguments of a command that hold their defaults, so that a build which lacks one
can ignore it. Any other unknown argument is refused (`known_fields_only` in actors/schema/routes.py).
The web server and the importer mark them too, since they fill in the defaults of the build that they know.

The client cannot leave such arguments out, since the build may have other defaults. Nor can it send a
refused command again without them, since later commands of its session may have run by then.

This file finds the defaults. actors/codec/default_marks.h defines the mark.
"""

from functools import lru_cache
from typing import Any, cast

import attrs
import msgspec

from ...actors import _native
from ...actors.codec.former_names import former_names_of
from ...actors.codec.integers import encode
from ...actors.fields.default_values import DefaultValue
from ...actors.message import message_id
from ...actors.system_messages.system_requests import SYSTEM

EMPTY_FACTORIES: tuple[Any, ...] = (list, dict, set, frozenset, tuple)
_decode_entries = msgspec.msgpack.Decoder(dict[str, msgspec.Raw]).decode


def with_defaults_marked(cls: type, body: bytes) -> bytes:
    """The body of a request of this class, as it is sent."""
    defaults = default_entries(cls)
    return _native.mark_defaults(body, defaults) if defaults else body


@lru_cache(maxsize=4096)
def default_entries(cls: type) -> tuple[bytes, ...]:
    """The name and the default of each field that has one, as they appear in a message. Renamed
    fields are left out."""
    if vars(cls).get("__is_query__") or message_id(cls) == SYSTEM:
        return ()  # These ignore any unknown field.
    # Before cluster version 15, a build would overlook a marked former name, and use its own default.
    renamed = former_names_of(cls)
    fields = (field for field in attrs.fields(cls) if field.name not in renamed)
    entries = (_default_entry(cls, field) for field in fields)
    return tuple(filter(None, entries))


def _default_entry(cls: type, field: "attrs.Attribute[Any]") -> bytes | None:
    default = _constant_default(field)
    if default is attrs.NOTHING:
        return None
    # A whole message is encoded, since the field's type decides on tags and nested names.
    sample = cast(Any, object).__new__(cls)
    for each in attrs.fields(cls):
        object.__setattr__(sample, each.name, default if each.name == field.name else None)
    try:
        entries = _decode_entries(encode(sample))
    except (TypeError, ValueError, msgspec.MsgspecError):
        return None  # No message holds this default, but calls that pass a value work.
    name = field.name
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
