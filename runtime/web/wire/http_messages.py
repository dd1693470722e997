"""HTTP requests as the routes see them, and responses as they go on the wire. No I/O."""

from __future__ import annotations

import re
import time
from collections.abc import Mapping
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus

import msgspec
from multidict import CIMultiDict

from ....actors.checks.notices.limit_warnings import REQUEST_REMEDY
lazy from ..http.http_connection import HttpConnection

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"
WITHOUT_BODY = frozenset((HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED))
COOKIE_ESCAPE = re.compile(r"\\(?P<octal>[0-3][0-7]{2})|\\(?P<character>.)")


class Request(msgspec.Struct, eq=False):
    """A request that has arrived in full. Its path and query string are still percent-encoded."""

    connection: HttpConnection
    method: str
    path: str
    query_string: str
    headers: CIMultiDict[str]
    remote: str
    """The client's IP address (proxies.py)."""
    version: str = "1.1"
    is_last: bool = False
    """Whether the connection ends after the response."""
    body: bytes = b""
    """Only a POST keeps its body: no other route reads one, and a stream would hold it for hours."""
    problem: Problem | None = None
    """Why the request could not be read. A request with a problem reaches no route."""
    awaits_continue: bool = False
    """Whether the request has arrived without the "100 Continue" that it asked for."""
    read_ns: int = 0
    """When the request's end was read, by the monotonic clock."""

    def __repr__(self) -> str:
        """Show nothing of the request, since any part of it may hold a credential."""
        return "<Request>"

    def header_list(self, name: str) -> str:
        """A header whose value is a list, which a client may spread over several lines."""
        return ", ".join(self.headers.getall(name, ()))

    @property
    def cookies(self) -> dict[str, str]:
        """The request's cookies, by name. `SimpleCookie.load` would drop them all if one held JSON
        or a space."""
        cookies: dict[str, str] = {}
        if "Cookie" not in self.headers:
            return cookies
        for pair in ";".join(self.headers.getall("Cookie")).split(";"):
            name, _, value = pair.partition("=")
            if name := name.strip():
                cookies[name] = _unquoted(value.strip())
        return cookies


def _unquoted(cookie: str) -> str:
    """Undo `SimpleCookie`'s quoting. Its own decoder is private."""
    is_quoted = len(cookie) > 1 and cookie[0] == cookie[-1] == '"'
    return COOKIE_ESCAPE.sub(_unescaped, cookie[1:-1]) if is_quoted else cookie


def _unescaped(escape: re.Match[str]) -> str:
    return escape["character"] or chr(int(escape["octal"], 8))


class Response(msgspec.Struct, eq=False):
    """A response. It may be sent more than once."""

    status: HTTPStatus
    body: bytes | memoryview = b""
    content_type: str = ""
    headers: Mapping[str, str] | None = None
    cache_control: str = "no-store"

    def head(self) -> bytes:
        """Encode the status line and the headers, except for headers that depend on the
        connection."""
        head = _usual_head(self.status, self.content_type, self.cache_control, int(time.time()))
        return head + header_lines(self.headers) if self.headers else head


@lru_cache(maxsize=64)
def _usual_head(status: HTTPStatus, content_type: str, cache_control: str, now_s: int) -> bytes:
    headers = {
        "Date": formatdate(now_s, usegmt=True),
        "Cache-Control": cache_control,
        "X-Content-Type-Options": "nosniff",
    }
    if content_type:
        headers["Content-Type"] = content_type
    return f"HTTP/1.1 {status.value} {status.phrase}\r\n".encode() + header_lines(headers)


def header_lines(headers: Mapping[str, str]) -> bytes:
    """Encode headers, each with its line break."""
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    assert lines.count("\r") == lines.count("\n") == len(headers), "a header has a line break"
    return lines.encode(errors="surrogateescape")


class Problem(Exception):
    """Why a request gets no ordinary response, as problem+json (RFC 9457)."""

    def __init__(
        self, status: HTTPStatus, title: str, detail: str, headers: dict[str, str] | None = None
    ) -> None:
        super().__init__(detail)
        self.status, self.title, self.detail, self.headers = status, title, detail, headers
        self.members: dict[str, object] = {}
        """Further members of the JSON object."""

    def response(self) -> Response:
        """The HTTP response that reports it."""
        detail = self.detail.encode(errors="replace").decode()
        members = {"title": self.title, "status": self.status, "detail": detail, **self.members}
        body = msgspec.json.encode(members)
        return Response(self.status, body, "application/problem+json", self.headers)


def bad_request(detail: str) -> Problem:
    """A Problem with status 400."""
    return Problem(HTTPStatus.BAD_REQUEST, "BadRequest", detail)


def too_large(detail: str) -> Problem:
    """A Problem with status 413."""
    return Problem(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, "TooLarge", detail)


def body_too_large(bytes_max: int) -> Problem:
    """The Problem of a body above this limit."""
    return too_large(f"A request has at most {bytes_max} bytes: {REQUEST_REMEDY}.")


def too_many(detail: str, retry_s: int) -> Problem:
    """A Problem with status 429."""
    headers = {"Retry-After": str(retry_s)}
    return Problem(HTTPStatus.TOO_MANY_REQUESTS, "TooManyRequests", detail, headers)


def busy(detail: str) -> Problem:
    """A Problem with status 503."""
    return Problem(HTTPStatus.SERVICE_UNAVAILABLE, "Busy", detail, {"Retry-After": "1"})


def unknown_outcome(cause: str) -> Problem:
    """A Problem with status 504."""
    detail = f"{cause} A command may have been executed: retry with the same Idempotency-Key."
    return Problem(HTTPStatus.GATEWAY_TIMEOUT, "Unknown", detail)


def no_cluster(reason: str) -> Problem:
    """The Problem of a request for which the web server has not been ready in time."""
    return busy(f"There is no connection to the cluster: {reason}.")


def no_room_for_body() -> Problem:
    """The Problem of a large body, while others take up the memory that they all share."""
    return busy("Too many large requests are in progress.")
