"""Marks the arguments that a caller has omitted, so that a build of the app which lacks one can
ignore it.

Suppose that a client's class has a new argument with a default, and the cluster still runs a build
without it. A call that omits the argument sends the default with a mark, and the cluster ignores
it. Any other unknown argument is refused (actors/schema/known_fields.py), even if it equals the
default. The web server and the importer mark omitted arguments too, since they fill in the defaults
of the build that they know.

The client cannot leave such arguments out, since the build may have other defaults. Nor can it send a
refused command again without them, since later commands of its session may have run by then.

A message remembers its omissions (actors/codec/message_base.h), unless its class has methods or further
bases. An omitted list that was filled afterwards differs from its default, and gets no mark.
actors/codec/default_marks.h defines the mark.
"""

from collections.abc import Container
from functools import lru_cache
from typing import Any, cast

import attrs
import msgspec

from ...actors import _native
from ...actors.codec.former_names import former_names_of
from ...actors.codec.integers import encode
from ...actors.fields.default_values import DefaultValue
from ...actors.message import in_constructor_order, message_id
from ...actors.system_messages.system_requests import SYSTEM

EMPTY_FACTORIES: tuple[Any, ...] = (list, dict, set, frozenset, tuple)
_decode_entries = msgspec.msgpack.Decoder(dict[str, msgspec.Raw]).decode


def with_omissions_marked(
    message: object, body: bytes, given: Container[str] | None = None
) -> bytes:
    """Return the body of a request with its omitted arguments marked.

    For a message that was decoded and not constructed, `given` holds the names of the arguments
    that it had.
    """
    cls = type(message)
    defaults = default_entries(cls)
    if not defaults:
        return body
    # `omitted` is a bit mask: bit n is set if the constructor's argument n was omitted.
    if given is None:
        omitted = _native.omitted_arguments(message)
    else:
        omitted = sum(1 << at for at, name in enumerate(_field_names(cls)) if name not in given)
    return _native.mark_defaults(body, defaults, omitted) if omitted else body


@lru_cache(maxsize=4096)
def default_entries(cls: type) -> tuple[bytes, ...]:
    """Return each argument's name and default, encoded as they appear in a message.

    An argument that is never marked has empty bytes. If no argument is ever marked, the tuple is
    empty.
    """
    if message_id(cls) == SYSTEM:
        return ()  # A system request ignores any unknown field.
    entries = tuple(_default_entry(cls, field) for field in in_constructor_order(cls))
    return entries if any(entries) else ()


@lru_cache(maxsize=4096)
def _field_names(cls: type) -> tuple[str, ...]:
    return tuple(field.name for field in in_constructor_order(cls))


def _default_entry(cls: type, field: attrs.Attribute[Any]) -> bytes:
    default = _constant_default(field)
    # A renamed field travels under its former name, which C does not read with a mark.
    if default is attrs.NOTHING or field.name in former_names_of(cls):
        return b""
    # The bytes of a value depend on the declared type of its field. So encode a whole message, with
    # None in all other fields, and cut this field out of the result.
    sample = cast(Any, object).__new__(cls)
    for each in attrs.fields(cls):
        object.__setattr__(sample, each.name, default if each.name == field.name else None)
    try:
        entries = _decode_entries(encode(sample))
    except TypeError, ValueError, msgspec.MsgspecError:
        # The default cannot be encoded, so it gets no mark. Calls that pass a value still work.
        return b""
    name = field.name
    return encode(name) + bytes(entries[name]) if name in entries else b""


def _constant_default(field: attrs.Attribute[Any]) -> object:
    """Return the field's default value. Return NOTHING if that comes from the app's own factory,
    which may have side effects, or make a new value each time."""
    default: Any = field.default
    if not isinstance(default, cast(type, attrs.Factory)):
        return default
    factory: Any = default.factory
    if isinstance(factory, DefaultValue):
        return factory.original
    return factory() if factory in EMPTY_FACTORIES else attrs.NOTHING
