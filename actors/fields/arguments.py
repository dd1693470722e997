"""Builds a request's arguments by calling their classes, as a Python caller would. This serves the
senders that have only data: web pages, HTTP, imports and `leftfold call`.

Guarantees: each object comes from one call of its class, inner objects first, with values of the
declared types. What was sent for a field that the constructor does not take is ignored, since a page
may send back a record that it has received. A class that cannot be called with its fields is only
decoded; only the builds of old logs have one.

The outermost pydantic class gets its whole part of the request instead (validators.py). Its validators
may return anything, so the types in the message are checked afterwards.

This happens before a request is logged. A replica's decoder calls no constructor, so a constructor
need not be deterministic, and may change between builds.

A wrong value raises `msgspec.ValidationError`, as does a constructor's ValueError or TypeError. Any
other exception of a constructor, such as `Rejected`, passes through. Unknown fields are not refused
here; callers find them with `unknown_argument`.

The `built_` functions are the ways in, one for each format, and `_Builder` does the work. In it, an
`info` is msgspec's description of a declared type, `members` are the alternatives of that type, a
`hint` is the type as an annotation, and a `path` such as `$.order.lines[0]` locates a value for
errors. A *record* is an attrs class or a dataclass.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any, TypeVar, cast
from zoneinfo import ZoneInfo

import msgspec
from attrs import frozen
from msgspec import inspect

from ..codec.containers import NamedTupleType, TypedDictType, is_collection
from ..codec.datetimes import zone_named
from ..codec.extended_codec import encoded_in_c
from ..codec.integers import decoder, encode, request_form
from ..codec.json_input import (
    FINE_TIME,
    alternatives,
    decode_exactly,
    decode_json,
    from_plain,
    item_types,
    record_type,
    translated,
    type_info,
    validating_classes,
    with_current_names,
)
from ..codec.model_texts import is_model_text
from ..codec.records import CLASSES_MAX, field_names, is_pydantic_field, is_record
from ..codec.subclasses import refuse_subclasses
from ..codec.unions import decode_member
from ..codec.unknown_fields import UnknownField, unknown_field
from ..errors import Rejected
from .constraints import all_members
from .constructors import (
    class_of,
    constructor_of,
    field_hints,
    needs_constructors,
    pydantic_classes,
)
from .hooks import hook_of
from .models import refuse_unsendable
from .validators import HIDDEN, Request, validated

T = TypeVar("T")
ROOT = "$"
AT = " - at `"
"""The text that precedes the path of the value in msgspec's errors."""
_decoder_of: Callable[[type], Callable[[bytes], object]] = lru_cache(CLASSES_MAX)(decoder)


def built_from_json(text: bytes | msgspec.Raw, cls: type[T], uses_aliases: bool = False) -> T:
    """Build a message from a JSON document."""
    if not _is_left_to_msgspec(cls) and (needs_constructors(cls) or FINE_TIME.search(text)):
        return built_from_plain(decode_exactly(text), cls, uses_aliases=uses_aliases)
    return decode_json(text, cls)


@lru_cache(CLASSES_MAX)
def _is_left_to_msgspec(cls: type) -> bool:
    """Tell whether a message has neither constructors nor times, whatever its JSON holds."""
    times = inspect.DateTimeType | inspect.TimeType
    has_times = any(isinstance(member.info, times) for member in all_members(type_info(cls)))
    return not has_times and not needs_constructors(cls)


def built_from_plain(
    data: object,
    cls: type[T],
    *,
    strict: bool = True,
    is_typed: bool = False,
    uses_aliases: bool = False,
) -> T:
    """Build a value from parsed JSON. With `uses_aliases`, a key that is both an alias and the name
    of another field means the alias. The other options are those of `from_plain`."""
    if not needs_constructors(cls):
        return from_plain(data, cls, strict=strict, is_typed=is_typed)
    has_pydantic = bool(pydantic_classes(cls))
    data = translated(data, cls, strict=strict, is_typed=is_typed, skips_pydantic=has_pydantic)
    return _Builder((), has_pydantic, strict, is_typed, uses_aliases).whole(data, cls)


def built_from_msgpack(data: object, cls: type, *, allows_unknown: bool = False) -> object:
    """Build a message from msgpack that was decoded without types."""
    has_pydantic = bool(pydantic_classes(cls))
    builder = _Builder((bytes,), has_pydantic, allows_unknown=allows_unknown)
    return builder.whole(with_current_names(data, cls), cls)


def built_by_pydantic(fields: dict[str, Any], cls: type) -> object:
    """Build a pydantic class from the values of its fields, by name. Raises ValueError."""
    return validated(fields, (cls,), _Builder((bytes,), has_pydantic=True).request())


def unknown_argument(data: object, cls: type) -> UnknownField | None:
    """Find a field in a request that its class lacks, outside of the part that pydantic checks."""
    return unknown_field(data, cls, skips_pydantic=bool(pydantic_classes(cls)))


def check_validated(message: object) -> None:
    """Refuse a message in which a validator has left what a handler would not get."""
    cls = type(message)
    if not pydantic_classes(cls) or encoded_in_c(message, request_form):
        return  # C writes no wrong value, no secret and no model with private attributes.
    # Take the message along its way to a handler: encode it, check it, and decode it again.
    body = _located(ROOT, encode, message, request_form)
    _located(ROOT, refuse_subclasses, message)
    _located(ROOT, refuse_unsendable, message)
    _located(ROOT, _decoder_of(cls), body)


@frozen
class _Builder:
    """Builds the objects of one request, innermost first. It replaces the data of each class with
    an instance, which msgspec then accepts as it is. `value` does that in two steps:
    `_with_instances` walks the data along its type, through `_array` and `_object`, and `_convert`
    then validates the result. For each class that the walk meets, `_instance` builds the arguments
    with `value` in turn, and calls the constructor."""

    native_types: tuple[type, ...]
    """The types that the request's format can express directly, such as bytes in msgpack. No string
    stands for them."""
    has_pydantic: bool
    """Whether the request's type holds a pydantic class, at any depth."""
    # The next three are the options of `built_from_plain`.
    strict: bool = True
    is_typed: bool = False
    uses_aliases: bool = False
    allows_unknown: bool = False
    """Whether the part that pydantic validates may have fields that its classes lack."""

    def whole(self, data: object, hint: Any) -> Any:
        """Build a whole value from its data, and check it if it is a message."""
        value = self.value(data, type_info(hint), hint, ROOT)
        if "__message_id__" in vars(value.__class__):
            check_validated(value)
        return value

    def value(self, data: object, info: inspect.Type, hint: Any, path: str) -> Any:
        """Build one value. `path` says where it is in the request, for errors."""
        return _located(path, self._convert, self._with_instances(data, info, path), hint)

    def request(self) -> Request:
        """Return what validators.py needs to know about this request."""
        options = self.uses_aliases, self.strict, self.is_typed, self.allows_unknown
        return Request(self._inside_model, *options)

    def _inside_model(self, data: object, cls: Any) -> object:
        """Build an attrs class, which a model takes only as an instance."""
        if not self.allows_unknown and (unknown := unknown_argument(data, cls)):
            raise ValueError(f"Object has no field `{unknown.dotted_name}`")
        if not self.native_types:  # The request is JSON.
            options = {"strict": self.strict, "is_typed": self.is_typed}
            data = translated(data, cls, skips_pydantic=True, **options)
        return self.value(data, type_info(cls), cls, ROOT)

    def _with_instances(self, data: Any, info: inspect.Type, path: str) -> Any:
        """Replace the data of each class with an instance. Data that does not fit is left for
        msgspec to refuse."""
        if self.has_pydantic and (classes := validating_classes(data, alternatives(info))):
            return _located(path, validated, data, classes, self.request())
        cls = data.__class__
        if issubclass(cls, list | tuple):
            return self._array(data, alternatives(info), path)
        if issubclass(cls, dict):
            return self._object(data, alternatives(info), path)
        # Where JSON has a dict as pairs, its keys have been decoded already, without their
        # constructors. Take such a record apart, and build it again.
        if is_record(cls) and needs_constructors(cls):
            fields = {name: getattr(data, name) for name in field_names(cls)}
            return self._object(fields, alternatives(info), path)
        return data

    def _array(self, items: Any, members: list[inspect.Type], path: str) -> Any:
        """Build a NamedTuple from an array, or else the instances among the array's items."""
        named_tuple = next(
            (member for member in members if isinstance(member, NamedTupleType)), None
        )
        if (
            named_tuple
            and needs_constructors(named_tuple.cls)
            and len(items) <= len(named_tuple.fields)
        ):
            names = (field.name for field in named_tuple.fields)
            return self._instance(dict(zip(names, items, strict=False)), named_tuple, path)
        if (types := item_types(members)) is None:
            return items
        typed = enumerate(zip(items, types, strict=False))
        return tuple(
            self._with_instances(item, item_type, f"{path}[{at}]")
            for at, (item, item_type) in typed
        )

    def _object(self, data: Any, members: list[inspect.Type], path: str) -> Any:
        """Build a record from an object, or else the instances within a dict or a TypedDict."""
        if dict_type := next(
            (member for member in members if isinstance(member, inspect.DictType)), None
        ):
            path += "[...]"
            keys = (self._with_instances(key, dict_type.key_type, path) for key in data)
            items = (
                self._with_instances(item, dict_type.value_type, path) for item in data.values()
            )
            return dict(zip(keys, items, strict=True))
        record = record_type(data, members)
        if record is None or not needs_constructors(record.cls):
            return data
        if isinstance(record, TypedDictType):
            return self._fields(data, record.fields, path)
        return self._instance(data, record, path)

    def _fields(self, data: Any, fields: tuple[inspect.Field, ...], path: str) -> dict[str, Any]:
        return {
            field.name: self._with_instances(data[field.name], field.type, f"{path}.{field.name}")
            for field in fields
            if field.name in data
        }

    def _instance(self, data: Any, info: inspect.DataclassType | NamedTupleType, path: str) -> Any:
        """Build a record or a NamedTuple from the data of its fields, by calling its class if
        possible."""
        constructor = constructor_of(class_of(info))
        if constructor is None:
            fields = self._fields(data, info.fields, path)
            plain = [*fields.values()] if isinstance(info, NamedTupleType) else fields
            instance = _located(path, self._convert, plain, info.cls)
            # Decoding has undone the hook's changes, so run it again.
            if hook := hook_of(class_of(info)):
                _located(path, hook.function, instance)
            return instance
        hints = field_hints(info.cls)
        values: dict[str, Any] = {}
        for field in info.fields:
            name = field.name
            if name not in constructor.parameters:
                continue
            if name in data:
                values[name] = self.value(data[name], field.type, hints[name], f"{path}.{name}")
            elif is_pydantic_field(field.default):  # The class would store the `Field()` itself.
                if field.default.is_required():
                    raise _missing(name, path)
                values[name] = field.default.get_default(call_default_factory=True)
            elif field.required and constructor.parameters[name] not in constructor.optional:
                raise _missing(name, path)
        return _located(path, constructor, values)

    def _convert(self, data: object, hint: Any) -> Any:
        return msgspec.convert(data, hint, builtin_types=self.native_types, dec_hook=self._custom)

    def _custom(self, hint: Any, data: object) -> object:
        """Convert a value of a type that msgspec does not know: a time zone, one of leftfold's
        stand-ins for a container such as a deque, a secret or a URL of pydantic, or else a union of
        classes."""
        if hint is ZoneInfo:
            return data if type(data) is ZoneInfo else zone_named(data)
        if is_collection(hint):
            return hint.build(self._convert(data, hint.plain))
        if is_model_text(hint):
            return hint.build(data)
        is_built = type(data) in hint.classes.values()
        return data if is_built else decode_member(hint, data, self._convert)


def _located(path: str, function: Callable[..., T], *arguments: object) -> T:
    """Call a function, and add the path to its complaint about a value."""
    try:
        return function(*arguments)
    except Rejected:
        raise
    except msgspec.ValidationError as error:
        problem, _, inner = str(error).partition(AT + ROOT)
        raise _invalid(problem, path + inner.removesuffix("`")) from None
    except (ValueError, TypeError) as error:
        if type(error).__module__.startswith("pydantic") and hasattr(error, "errors"):
            first = cast(Any, error).errors()[0]  # Its own text has several lines, and a link.
            steps = "".join(map(_step, first["loc"]))
            raise _invalid(first["msg"], path + steps) from None
        raise _invalid(str(error), path) from None


def _step(label: str | int) -> str:
    """Write one step of the location in a pydantic error as a part of our path."""
    if isinstance(label, int):
        return f"[{label}]"
    return "" if label.startswith(HIDDEN) else f".{label}"


def _missing(name: str, path: str) -> msgspec.ValidationError:
    return _invalid(f"Object missing required field `{name}`", path)


def _invalid(problem: str, path: str) -> msgspec.ValidationError:
    return msgspec.ValidationError(problem if path == ROOT else f"{problem}{AT}{path}`")
