"""Turns the parts of an HTTP request into a key and a message, or into a Problem with a 4xx status.

A request is held to the same rules as a WebSocket frame: a field that its class lacks is an error.
A constructor's `Rejected` passes through.

`key_of` reads an actor's key from the path. A command's fields come as JSON (`body_of`,
`message_of_body`), and a query's as the parameters of its URL (`message_of_parameters`). *Plain*
values are the dicts, lists, strings and numbers of JSON, before they become the app's classes.
Types are described by `msgspec.inspect`, and a type's *members* are the alternatives of its union.
"""

import re
import zlib
from collections.abc import Callable, Collection
from functools import lru_cache
from typing import Any, NamedTuple, ParamSpec
from urllib.parse import unquote

import msgspec
from aiohttp.compression_utils import BrotliDecompressor, ZSTDDecompressor
from msgspec import inspect

from ....actors.codec.containers import described
from ....actors.codec.former_names import former_names_of
from ....actors.codec.json_input import (
    NESTING,
    alternatives,
    decode_exactly,
    from_bare_text,
)
from ....actors.codec.parser_limits import too_deep, with_digit_limit
from ....actors.errors import Rejected
from ....actors.fields.arguments import built_from_json, built_from_plain, unknown_argument
from ....actors.fields.constructors import needs_constructors
from ....actors.schema.routes import encode_key
from ...protocol.client_frames import KEY_BYTES_MAX
from ..wire.http_messages import Problem, Request, bad_request, body_too_large, no_room_for_body

P = ParamSpec("P")
NESTED = (
    inspect.DictType,
    inspect.DataclassType,
    inspect.CollectionType,
    inspect.TupleType,
    inspect.CustomType,  # A union of classes.
)
HIGH_HALF, LOW_HALF = rb"\\ud[89ab][0-9a-f]{2}", rb"\\ud[c-f][0-9a-f]{2}"
LONE_SURROGATE = re.compile(
    b"%s(?!%s)|%s(?<!%s)" % (HIGH_HALF, LOW_HALF, LOW_HALF, HIGH_HALF + LOW_HALF), re.IGNORECASE
)
"""Matches a JSON escape that is half of a surrogate pair, without its other half."""
PLAIN_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,17}")
ZLIB_OR_GZIP, BARE_DEFLATE = 32 + zlib.MAX_WBITS, -zlib.MAX_WBITS


def body_of(request: Request, bytes_max: int) -> bytes:
    """The JSON that a request carries, which may be compressed. Raises Problem."""
    coding = request.headers.get("Content-Encoding", "").lower()
    if not request.body or coding not in ("gzip", "deflate", "br", "zstd"):
        return request.body or b"{}"
    try:
        body = _decompressed(request.body, coding, bytes_max + 1)
    except Exception:  # noqa: BLE001 (each library has its own errors, and Brotli may be missing)
        raise bad_request(f"The body cannot be decoded as {coding}.") from None
    if len(body) > bytes_max:
        raise body_too_large(bytes_max)
    if not request.connection.reserve_body(len(request.body) + len(body)):
        raise no_room_for_body()
    if not body:
        raise bad_request(f"The body is empty, or is incomplete {coding}.")
    return body


def _decompressed(data: bytes, coding: str, bytes_max: int) -> bytes:
    if coding == "br":
        return BrotliDecompressor().decompress_sync(data, bytes_max)
    if coding == "zstd":
        return ZSTDDecompressor().decompress_sync(data, bytes_max)
    try:
        return _inflated(data, ZLIB_OR_GZIP, bytes_max)
    except zlib.error:
        return _inflated(data, BARE_DEFLATE, bytes_max)


def _inflated(data: bytes, format: int, bytes_max: int) -> bytes:
    inflater = zlib.decompressobj(format)
    body = inflater.decompress(data, bytes_max)
    if not inflater.eof and len(body) < bytes_max:
        raise zlib.error("the data is incomplete")
    return body or b"{}"


def key_of(kind: type, segment: str) -> bytes:
    """The key in a segment of a path; bytes are hexadecimal. Raises Problem."""
    try:
        text = unquote(segment, errors="strict")
        key = encode_key(kind, bytes.fromhex(text) if kind is bytes else kind(text))
    except ValueError, OverflowError:
        raise bad_request(
            f"{segment[:80]!r} is not a valid key: it must be {kind.__name__}."
        ) from None
    if len(key) > KEY_BYTES_MAX:
        raise bad_request(f"The key has {len(key)} bytes; {KEY_BYTES_MAX} are allowed.")
    return key


def fields_of_body(body: bytes) -> Any:
    """The plain values in a JSON body, as they were sent. Raises Problem."""
    return _decoded(msgspec.json.decode, body)


def _decoded(decode: Callable[[bytes], Any], text: bytes) -> Any:
    """Decode JSON, or raise Problem. If the cause is a lone surrogate, the Problem says so, since
    msgspec may only say that the JSON is truncated."""
    try:
        return _validated(decode, text)
    except Problem:
        masked = text.replace(b"\\\\", b"__")  # An escaped backslash begins no escape.
        if half := LONE_SURROGATE.search(masked):
            raise bad_request(
                f"The JSON has half of a character, the lone surrogate {half[0].decode()}, at byte "
                f"{half.start()}: cut text only between whole characters."
            ) from None
        raise


def message_of_body(cls: type[object], body: bytes) -> tuple[object, Any]:
    """The message in a JSON body, and its plain values. Raises Problem."""
    plain = fields_of_body(body)
    # This variable only names a positional argument. A keyword would cost each request a dict.
    uses_aliases = True
    message = _validated(built_from_json, body, cls, uses_aliases)
    _check_fields(plain, cls)
    return message, plain


def message_of_parameters(cls: type[object], parameters: Collection[tuple[str, str]]) -> object:
    """The message in a query string. A list repeats its name, and whatever is nested is JSON. A
    field without a default that is left out is None or empty, if it can be. Raises Problem."""
    if (simple := _simple_values(cls, parameters)) is not None:
        return _validated(msgspec.convert, simple, cls)
    plain: dict[str, Any] = {}
    forms = parameter_forms(cls)
    current_names = {
        former: name
        for name, former_names in former_names_of(cls).items()
        for former in former_names
    }
    for sent_name, text in parameters:
        name = current_names.get(sent_name, sent_name)
        form = forms.get(name)
        if form is None:  # The class lacks this field, which `_check_fields` reports.
            plain[name] = text
        elif form.items is None:
            plain.setdefault(name, _parsed(text, form.type))
        else:
            # A repeated parameter: `items` has its values so far, and `form.items` has the type for
            # each position. The last of those types applies to all further values.
            items = plain.setdefault(name, [])
            item_type = form.items[min(len(items), len(form.items) - 1)]
            items.append(_parsed(text, item_type))
    for name, form in forms.items():
        if form.is_implied:
            plain.setdefault(name, None if _is_optional(form.type) else [])
    message = _validated(built_from_plain, plain, cls, strict=False, uses_aliases=True)
    _check_fields(plain, cls)
    return message


def _simple_values(cls: type, parameters: Collection[tuple[str, str]]) -> dict[str, object] | None:
    """The values, if all are text or plainly written integers, which need no translation."""
    kinds = _field_kinds(cls)
    if kinds is None:
        return None
    values: dict[str, object] = {}
    for name, text in parameters:
        kind = kinds.get(name)
        if kind is inspect.StrType:
            values.setdefault(name, text)
        elif kind is inspect.IntType and PLAIN_INTEGER.fullmatch(text):
            values.setdefault(name, int(text))
        else:
            return None
    return values


@lru_cache(maxsize=1024)
def _field_kinds(cls: type) -> dict[str, type] | None:
    """Return the class of each field's description, such as `inspect.StrType`. Return None if
    msgspec alone cannot build the message, since it needs constructors or has implied fields."""
    forms = parameter_forms(cls)
    if needs_constructors(cls) or any(form.is_implied for form in forms.values()):
        return None
    return {name: type(form.type) for name, form in forms.items()}


def _parsed(text: str, kind: inspect.Type) -> object:
    """Read the text of one parameter as a plain value for a field of this type."""
    members = alternatives(kind)
    has_nested = any(isinstance(member, NESTED) for member in members)
    # In a union such as `int | list[int]`, the first character tells JSON from a bare value.
    looks_like_json = has_nested and text.startswith(("[", "{"))
    if is_json(kind) or (looks_like_json and not _takes_text(members)):
        # `encode` raises if the text has a lone surrogate, which stands for a byte that is not
        # UTF-8. `_validated` turns that error into a bad request.
        return _decoded(decode_exactly, _validated(text.encode))
    # A Literal may list values that are not text, such as 1, which the text "1" stands for. That
    # does not apply if the field takes any string.
    if not _takes_text(members):
        for member in members:
            if isinstance(member, inspect.LiteralType) and text not in member.values:
                for value in member.values:
                    if str(value) == text:
                        return value
    return _validated(from_bare_text, text, kind)


def _takes_text(members: list[inspect.Type]) -> bool:
    return any(isinstance(member, inspect.StrType) for member in members)


def _validated(decode: Callable[P, Any], *arguments: P.args, **options: P.kwargs) -> Any:
    """Call a decoder, and turn its errors into a Problem with status 400."""
    try:
        return decode(*arguments, **options)
    except Rejected:
        raise
    except (msgspec.MsgspecError, UnicodeError) as error:
        raise bad_request(with_digit_limit(str(error))) from None
    except RecursionError:
        raise bad_request(f"The request is {too_deep()}.") from None
    except Exception:  # noqa: BLE001 (a validator's own exception is not for clients to read)
        raise bad_request("A value of the request is not valid.") from None


def _check_fields(plain: Any, cls: type) -> None:
    """Raise Problem if the plain values have a field, at any depth, that their class lacks."""
    # The common case needs no search: nothing is nested, and all names are known.
    is_flat = plain.__class__ is dict and NESTING.isdisjoint(map(type, plain.values()))
    if is_flat and plain.keys() <= parameter_forms(cls).keys():
        return
    if unknown := _validated(unknown_argument, plain, cls):
        path = "".join(
            f".{label}" if is_field else f"[{label}]" for label, is_field in unknown.path
        )
        names = ", ".join(unknown.known) or "none"
        raise bad_request(f"`${path}` has no field `{unknown.name}`; its fields are: {names}.")


class ParameterForm(NamedTuple):
    """How a query string holds a field."""

    type: inspect.Type
    items: tuple[inspect.Type, ...] | None
    """The types of the parameter's values, if it is repeated. The last type applies to any further
    values."""
    is_implied: bool
    """Whether leaving the parameter out stands for None or an empty list, which have no other
    spelling."""


@lru_cache(maxsize=1024)
def parameter_forms(cls: type) -> dict[str, ParameterForm]:
    """Return how a query string holds each field of a message."""
    info = inspect.type_info(cls)
    assert isinstance(info, inspect.DataclassType)
    forms: dict[str, ParameterForm] = {}
    for field in info.fields:
        kind, items = _main_type(field.type), None
        if isinstance(kind, inspect.CollectionType):
            items = (kind.item_type,)
        elif isinstance(kind, inspect.TupleType):
            items = kind.item_types or (inspect.AnyType(),)
        can_be_empty = isinstance(kind, inspect.CollectionType) or kind == inspect.TupleType(())
        is_implied = field.required and (can_be_empty or _is_optional(field.type))
        forms[field.name] = ParameterForm(field.type, items, is_implied)
    return forms


def is_json(kind: inspect.Type) -> bool:
    """Whether one value of this type is written as JSON in a query string."""
    return isinstance(_main_type(kind), NESTED)


def _is_optional(kind: inspect.Type) -> bool:
    return any(isinstance(member, inspect.NoneType) for member in alternatives(kind))


def _main_type(kind: inspect.Type) -> inspect.Type:
    """The first type of a union besides None. A union of classes is its own main type."""
    if isinstance(kind, inspect.Metadata):
        return _main_type(kind.type)
    if isinstance(kind, inspect.UnionType):
        return _main_type(next(m for m in kind.types if not isinstance(m, inspect.NoneType)))
    return described(kind)
