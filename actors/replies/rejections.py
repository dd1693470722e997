"""Carries a subclass of `Rejected`, with its fields, from a handler to a client.
protocol/rejection.py defines the bytes.

Its fields are its annotations, and the parameters that its `__init__` keeps under the same name. They
may have any type that a message's field may have. Any other public attribute travels if it is a
number, a string or None. Whatever cannot travel is left out with a warning: a rejection never becomes
a failure. A client finds the class by name among those that it has imported, and imports nothing.

A reply holds the reason, and then the *details*: the names of the class and its bases, and the
encoded fields. `encode_rejection` writes a reply, and `decode_rejection` reads it. Each field has a
`FieldCodec` of its own, so that one field can fail without the others. The codec puts the value in
a *box*, a generated message with that one field, and so reuses the encoding of messages.
"""

import inspect
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec

from .. import _native
from ..app_modules.class_scope import signature_of
from ..checks.notices.app_warnings import warn
from ..checks.notices.refusals import on_trial
from ..codec.integers import (
    decode_untyped,
    decoder,
    encode_64_bits,
    encode_sorted,
    output_form,
)
from ..codec.json_values import to_plain
from ..codec.message_codec import codec_for
from ..codec.records import CLASSES_MAX
from ..errors import Rejected, annotated_fields, is_field_name
from ..fields.field_rules import check_types
from ..message import make_message
from ..protocol.failure import WrongReply, describe_error, encoded_text, reason_of, supply_reason
from ..protocol.rejection import DETAILS_FOLLOW, Details, details_in, reason_in
from ..protocol.rules import code_of_a_log
from .reply_filter import filter_for

PLAIN = int | float | str | bool | None
"""The type of an attribute without an annotation."""
_BOX_HEAD = msgspec.msgpack.encode({"value": None})[:-1]
"""The msgpack that precedes the value in a box, whose only field is `value`."""


class FieldCodec(NamedTuple):
    """Encodes the values of one field, as a message with that one field would."""

    box: type
    decode_box: Callable[[bytes], Any]
    in_c: _native.MessageCodec | None

    def encode(self, value: object, is_filtered: bool) -> msgspec.Raw:
        """Encode a value of the field. Raises if the value is not of the field's type."""
        boxed = self.box(value)
        # `body` is None if the field has no codec in C, or if C declines this value. C writes only
        # values of the right type, so its result needs no further check.
        body = self.in_c and self.in_c.encode(boxed)
        if body is None:
            body = encode_sorted(boxed, output_form)
            self.decode_box(body)  # This is the check: it raises for a value of another type.
            if is_filtered and (reply_filter := filter_for(self.box)):
                body = reply_filter.filtered(boxed, body)
        return msgspec.Raw(body.removeprefix(_BOX_HEAD))

    def decode(self, raw: msgspec.Raw) -> object:
        """Decode a value of the field. Raises if the value is not of the field's type."""
        return self.decode_box(_BOX_HEAD + bytes(raw)).value


def _codec(module: str, name: str, hint: object) -> FieldCodec:
    namespace = {"__module__": module, "__annotations__": {"value": hint}, "__boxed__": True}
    namespace["__of_rejection__"] = True
    # Whether a field can be sent must not depend on where this replica got the code, or on when the
    # codec is first needed. So the box is always defined as code from a log is, without the extra
    # checks that only new code gets. `on_trial` raises a refusal of the type at once, without
    # counting it against the app. `is_last_try` makes a type that is not defined yet an error.
    with code_of_a_log(), on_trial():
        box = make_message(type(name, (), namespace), None, (name,))
        check_types(box, is_last_try=True)
    return FieldCodec(box, decoder(box), _codec_in_c(box))


def _codec_in_c(box: type) -> _native.MessageCodec | None:
    """Return a field's codec in C, or None. C only saves time, so it must not decide whether a
    field is sent."""
    try:
        return codec_for(box)
    except TypeError, NameError:  # For example, a type is not defined yet.
        return None


_PLAIN_CODEC = _codec(__name__, "attribute", PLAIN)


def fields_so_far(cls: type[Rejected]) -> dict[str, FieldCodec | str]:
    """Return the codec of each declared field, or why its type is not supported. During an import,
    the reason may be that the type is not defined yet."""
    fields: dict[str, FieldCodec | str] = {}
    declared = dict(_kept_parameters(cls)) | annotated_fields(cls)
    for name, (owner, hint) in declared.items():
        try:
            fields[name] = _codec(owner.__module__, f"{name_of(cls)}.{name}", hint)
        except (TypeError, NameError) as error:
            # The error names the box's field `value`, which the author has not written.
            fields[name] = str(error).replace(".value: ", ": ", 1)
    return fields


fields_of = lru_cache(CLASSES_MAX)(fields_so_far)


def boxes_of(cls: type[Rejected]) -> dict[str, type]:
    """Return, for each declared field of a supported type, a message class whose `value` has that
    type."""
    codecs = fields_of(cls).items()
    return {name: codec.box for name, codec in codecs if isinstance(codec, FieldCodec)}


def _kept_parameters(cls: type) -> Iterator[tuple[str, tuple[type, object]]]:
    """Yield each parameter that an `__init__` seems to store under the same name, with that
    method's class and the parameter's type."""
    for owner in reversed(cls.__mro__):
        init = vars(owner).get("__init__")
        if owner is not Rejected and inspect.isfunction(init):
            for name, parameter in signature_of(init).parameters.items():
                # `co_names` has the attributes that the method mentions, as in `self.name = name`.
                if is_field_name(name) and name in init.__code__.co_names:
                    hint = parameter.annotation
                    yield name, (owner, PLAIN if hint is parameter.empty else hint)


def name_of(cls: type) -> str:
    """Return the name of a class in replies. It lacks the module, which clients may call something
    else."""
    return cls.__qualname__.rpartition("<locals>.")[2]


@lru_cache(CLASSES_MAX)
def _head_of(cls: type[Rejected]) -> tuple[list[str], int]:
    """Return the names of a class and of its bases, and the most bytes that its details take apart
    from the fields."""
    classes = (base for base in cls.__mro__ if issubclass(base, Rejected) and base is not Rejected)
    names = [*map(name_of, classes)]
    # The header of the map of fields may grow by up to 4 bytes.
    return names, len(DETAILS_FOLLOW) + len(encode_64_bits(Details(names, {}))) + 4


def _codecs_of(error: Rejected) -> dict[str, FieldCodec | str]:
    """Return the codecs of an error's declared fields, and then of its other public attributes."""
    codecs = fields_of(type(error)).copy()
    for name in vars(error):
        if is_field_name(name):
            codecs.setdefault(name, _PLAIN_CODEC)
    return codecs


def encode_rejection(
    error: Rejected,
    reason_bytes_max: int,
    bytes_max: int,
    *,
    is_filtered: bool = True,
    is_exact: bool = False,
) -> bytes:
    """Return the body of the reply for a rejection. With `is_filtered`, the records in its fields
    lose what they do not declare. A field that cannot be sent is left out with a warning. But with
    `is_exact`, that raises WrongReply if the class has a default for the field which differs from
    the value, since a client would take the default for the value."""
    supply_reason(error)
    reason = encoded_text(reason_of(error), reason_bytes_max)
    cls = type(error)
    if cls is Rejected:
        return reason
    names, head_bytes = _head_of(cls)
    fields: dict[str, msgspec.Raw] = {}
    room = bytes_max - len(reason) - head_bytes
    for name, codec in _codecs_of(error).items():
        try:
            if isinstance(codec, str):  # The text says why the field's type is not supported.
                raise TypeError(codec)
            raw = codec.encode(getattr(error, name), is_filtered)
            size = len(raw) + len(encode_64_bits(name))
            if size > room:
                raise ValueError(f"a reply has at most {bytes_max:,} bytes")
        except MemoryError:
            raise
        except Exception as problem:  # noqa: BLE001 (a property or a validator may raise anything)
            if is_exact and _hides_default(error, name):
                raise WrongReply(
                    f"the `{name}` of {name_of(cls)} is too large or not of its declared type, so "
                    "clients would get its default: convert it, or declare its own type"
                ) from None
            warn(
                "W201",
                f"Clients get {name_of(cls)} without its `{name}` ({describe_error(problem)})",
                "If clients need not see it, start its name with an underscore. To reveal it to "
                "them, annotate it with a type that a message can hold, and pass it by keyword",
                at=cls,
                about=name,
            )
        else:
            fields[name] = raw
            room -= size
    if room < 0:  # Not even the names of the classes fit.
        return reason
    return reason + DETAILS_FOLLOW + encode_64_bits((names, fields))


def _hides_default(error: Rejected, name: str) -> bool:
    """Return whether an error's value for a declared field differs from the default on its class.
    They are compared by value, since a restore changes identities."""
    cls = type(error)
    if name not in fields_of(cls) or name not in vars(error) or not hasattr(cls, name):
        return False
    value, default = vars(error)[name], getattr(cls, name)
    try:
        return type(value) is not type(default) or bool(value != default)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (the app's `__eq__` may raise anything)
        return True


def decode_rejection(body: bytes, message: type | None = None) -> Rejected:
    """Decode the exception in a reply to a message of the class `message`. If the class that the
    handler raised is unknown here, the result is an instance of its nearest known base."""
    if DETAILS_FOLLOW[0] not in body:  # The common case.
        return Rejected(body.decode(errors="replace"))
    details = details_in(body)
    class_names = details.names if details else ()
    classes = (_class_named(name, message) for name in class_names)
    cls = next(filter(None, classes), None)
    if details is None or cls is None:
        return Rejected(reason_in(body))
    error = Exception.__new__(cls)  # The class's `__init__` may take anything.
    reason = reason_in(body)
    values = {"args": (reason,), "reason": reason} | read_fields(cls, details)
    for name, value in values.items():
        with suppress(AttributeError):  # The attribute is a property.
            object.__setattr__(error, name, value)
    return error


def read_fields(cls: type[Rejected], details: Details) -> dict[str, Any]:
    """Decode the fields of a rejection, and skip those that do not fit this process's version of
    the class."""
    values: dict[str, Any] = {}
    for name, raw in details.fields.items():
        codec = fields_of(cls).get(name, _PLAIN_CODEC)
        if isinstance(codec, FieldCodec) and is_field_name(name):
            with suppress(Exception):  # The field has another type here, or a validator raises.
                values[name] = codec.decode(raw)
    return values


def _class_named(name: str, message: type | None) -> type[Rejected] | None:
    """Find a rejection class by name. If several have the name, prefer the one that the message's
    module has imported, then one from its package, and then the newest."""
    module = getattr(message, "__module__", "")
    # The name of a nested class has dots, as in "Account.Overdrawn".
    outer_name, *inner_names = name.split(".")
    imported: Any = getattr(sys.modules.get(module), "__dict__", {}).get(outer_name)
    for inner_name in inner_names:
        imported = getattr(imported, inner_name, None)
    is_class = isinstance(imported, type)
    if is_class and Rejected in imported.__mro__[1:] and name_of(imported) == name:
        return imported

    def closeness(cls: type) -> tuple[bool, bool]:
        is_in_package = cls.__module__.partition(".")[0] == module.partition(".")[0]
        return cls.__module__ == module, is_in_package

    named = [cls for cls in _subclasses(Rejected) if name_of(cls) == name]
    return max(reversed(named), key=closeness, default=None)


def _subclasses(cls: type[Rejected]) -> Iterator[type[Rejected]]:
    for subclass in cls.__subclasses__():
        yield subclass
        yield from _subclasses(subclass)


def describe_rejection(body: bytes) -> dict[str, Any] | None:
    """Return the `name` and `fields` of the rejection in a reply, ready for JSON, or None if it has
    no details. This needs no class."""
    if (details := details_in(body)) is None:
        return None
    fields = {name: to_plain(decode_untyped(raw)) for name, raw in details.fields.items()}
    return {"name": details.names[0], "fields": fields}
