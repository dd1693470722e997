"""Turns the parts of an HTTP request into a key and a message, or into a Problem with a 4xx status.

A request is held to the same rules as a WebSocket frame: a field that its class lacks is an error.
"""

from collections.abc import Callable, Iterable
from functools import lru_cache
from http import HTTPStatus
from typing import Any
from urllib.parse import unquote

import msgspec
import msgspec.inspect
from aiohttp import web

from ...actors.codec.json_input import decode_json, from_plain, unknown_field
from ...actors.schema.routes import encode_key
from ..protocol.client_frames import KEY_BYTES_MAX

NESTED = (msgspec.inspect.DictType, msgspec.inspect.DataclassType, msgspec.inspect.CollectionType)


class Problem(Exception):
    """A request that is not executed, as problem+json (RFC 9457)."""

    def __init__(
        self, status: HTTPStatus, title: str, detail: str, headers: dict[str, str] | None = None
    ) -> None:
        super().__init__(detail)
        self.status, self.title, self.detail, self.headers = status, title, detail, headers

    def response(self) -> web.Response:
        """The HTTP response that reports it."""
        detail = self.detail.encode(errors="replace").decode()
        return web.Response(
            body=msgspec.json.encode(
                {"title": self.title, "status": self.status, "detail": detail}
            ),
            status=self.status,
            headers=self.headers,
            content_type="application/problem+json",
        )


def bad_request(detail: str) -> Problem:
    """A Problem with status 400."""
    return Problem(HTTPStatus.BAD_REQUEST, "BadRequest", detail)


def too_many(detail: str, retry_s: int) -> Problem:
    """A Problem with status 429."""
    headers = {"Retry-After": str(retry_s)}
    return Problem(HTTPStatus.TOO_MANY_REQUESTS, "TooManyRequests", detail, headers)


def key_of(kind: type, segment: str) -> bytes:
    """The key in a segment of a path; bytes are hexadecimal. Raises Problem."""
    try:
        text = unquote(segment, errors="strict")
        key = encode_key(kind, bytes.fromhex(text) if kind is bytes else kind(text))
    except (ValueError, OverflowError):
        raise bad_request(
            f"{segment[:80]!r} is not a valid key: it must be {kind.__name__}."
        ) from None
    if len(key) > KEY_BYTES_MAX:
        raise bad_request(f"The key has {len(key)} bytes; {KEY_BYTES_MAX} are allowed.")
    return key


def message_of_body(cls: type[object], body: bytes) -> tuple[object, Any]:
    """The message in a JSON body, and its plain values. Raises Problem."""
    plain = _validated(lambda: msgspec.json.decode(body))
    message = _validated(lambda: decode_json(body, cls))
    _check_fields(plain, cls)
    return message, plain


def message_of_parameters(cls: type[object], parameters: Iterable[tuple[str, str]]) -> object:
    """The message in a query string. A list repeats its name, and a dict or a nested object is JSON.
    Raises Problem."""
    plain: dict[str, Any] = {}
    shapes = _shapes(cls)
    for name, text in parameters:
        is_list, is_json = shapes.get(name, (False, False))
        value = _validated(lambda text=text: msgspec.json.decode(text)) if is_json else text
        if is_list:
            plain.setdefault(name, []).append(value)
        else:
            plain.setdefault(name, value)
    message = _validated(lambda: from_plain(plain, cls, strict=False))
    _check_fields(plain, cls)
    return message


def _validated(decode: Callable[[], Any]) -> Any:
    try:
        return decode()
    except (msgspec.MsgspecError, UnicodeError) as error:
        raise bad_request(str(error)) from None
    except RecursionError:
        raise bad_request("The request is nested too deeply.") from None
    except Exception:  # noqa: BLE001 (a validator's own exception is not for clients to read)
        raise bad_request("A value of the request is not valid.") from None


def _check_fields(plain: object, cls: type) -> None:
    if unknown := _validated(lambda: unknown_field(plain, cls)):
        path = "".join(
            f".{label}" if is_field else f"[{label}]" for label, is_field in unknown.path
        )
        names = ", ".join(unknown.known) or "none"
        raise bad_request(f"`${path}` has no field `{unknown.name}`; its fields are: {names}.")


@lru_cache(maxsize=1024)
def _shapes(cls: type) -> dict[str, tuple[bool, bool]]:
    """By field: whether it is a list, and whether its values are written as JSON."""
    info = msgspec.inspect.type_info(cls)
    assert isinstance(info, msgspec.inspect.DataclassType)
    shapes: dict[str, tuple[bool, bool]] = {}
    for field in info.fields:
        kind = _without_none(field.type)
        is_list = isinstance(kind, msgspec.inspect.CollectionType | msgspec.inspect.TupleType)
        if isinstance(kind, msgspec.inspect.CollectionType):
            kind = _without_none(kind.item_type)
        is_json = isinstance(kind, (*NESTED, msgspec.inspect.CustomType))  # A union of classes.
        shapes[field.name] = is_list, is_json
    return shapes


def _without_none(kind: msgspec.inspect.Type) -> msgspec.inspect.Type:
    if not isinstance(kind, msgspec.inspect.UnionType):
        return kind
    return next(member for member in kind.types if not isinstance(member, msgspec.inspect.NoneType))
