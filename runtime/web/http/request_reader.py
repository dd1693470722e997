"""Turns the bytes of one connection into requests. httptools (llhttp) parses them, in its strict mode.
No I/O.

Guarantees: a request's head and body each have a limit. A request that is malformed, ambiguous or too
large comes out with a `problem`, and nothing after it is read, so no part of it passes for another.
"""

from http import HTTPStatus
from time import monotonic_ns
from urllib.parse import urlsplit

from httptools import HttpParserCallbackError, HttpParserError, HttpParserUpgrade, HttpRequestParser
from multidict import CIMultiDict

from ..wire.http_messages import Problem, Request, bad_request, body_too_large, header_lines
lazy from .http_connection import HttpConnection

HEAD_BYTES_MAX = 64 * 1024
HEADERS_MAX = 128
SLICE_BYTES = 8 * 1024
"""How much is parsed at a time. It bounds the number of pipelined requests that are held as objects."""
VERSIONS = ("1.1", "1.0")


class RequestReader:
    """Add to `unread`, and call `next_request`. The methods named `on_` are httptools' callbacks."""

    def __init__(self, connection: HttpConnection, body_bytes_max: int) -> None:
        self.unread = b""
        self.is_within_request = False
        self.has_ended = False
        """Whether the connection's last request has been parsed."""
        self.awaits_continue = False
        """Whether the client wants "100 Continue" before it sends the body."""
        self.body = bytearray()
        """What has arrived of the current request's body."""
        self._connection = connection
        self._body_bytes_max = body_bytes_max
        self._parser = HttpRequestParser(self)
        self._complete: list[Request] = []  # A deque would take 600 bytes for each connection.
        self._target = b""
        self._headers: CIMultiDict[str] = CIMultiDict()
        self._request: Request | None = None
        """The current request, once its head is complete."""
        self._head_bytes = 0
        """The size of the head or the trailers that are arriving. It may be short by one slice."""

    @property
    def has_input(self) -> bool:
        """Whether any part of a request has arrived that `next_request` has not returned."""
        return bool(self.unread or self._complete or self.is_within_request)

    def next_request(self) -> Request | None:
        """Return the next request, if all of it has arrived."""
        while self.unread and not self._complete and not self.has_ended:
            data = self.unread[:SLICE_BYTES]
            self.unread = self.unread[SLICE_BYTES:]
            self._parse(data)
        return self._complete.pop(0) if self._complete else None

    def refuse(self, problem: Problem) -> None:
        """Refuse the request that is arriving, and read nothing after it."""
        if self.has_ended:
            return
        request = self._request or Request(self._connection, "GET", "", "", self._headers, "")
        request.problem = problem
        request.read_ns = monotonic_ns()
        request.is_last = self.has_ended = True
        self.body.clear()
        self._complete.append(request)

    def close(self) -> None:
        """Break the reference cycles, since the web server seldom collects old garbage."""
        self.has_ended = True
        self._complete.clear()
        self._request = None
        del self._parser, self._connection

    def _parse(self, data: bytes) -> None:
        self._head_bytes += len(data)
        if self._head_bytes > HEAD_BYTES_MAX:
            self.refuse(bad_request(f"The URL and the headers exceed {HEAD_BYTES_MAX} bytes."))
            return
        try:
            self._parser.feed_data(data)
        except HttpParserUpgrade as upgrade:
            (offset,) = upgrade.args
            self.unread = data[offset:] + self.unread
            self._take_upgrade()
        except HttpParserCallbackError as error:
            if not isinstance(error.__context__, Problem):
                raise
            self.refuse(error.__context__.with_traceback(None))
        except HttpParserError as error:
            self.refuse(bad_request(f"This is not valid HTTP: {error}."))

    def _take_upgrade(self) -> None:
        """Handle a request that asks for another protocol, after whose head the parser has
        stopped."""
        request = self._complete[-1]
        is_websocket = request.headers.get("Upgrade", "").lower() == "websocket"
        if (is_websocket and request.method == "GET") or request.method == "CONNECT":
            request.is_last = self.has_ended = True
            return
        # Java's client and `curl --http2` offer HTTP/2 in this way. httptools cannot decline, and
        # would take the body for the next request. So it gets the head again, without the offer.
        self._complete.pop()
        del request.headers["Upgrade"]
        line = f"{request.method} {request.path}?{request.query_string} HTTP/{request.version}\r\n"
        head = line.encode(errors="surrogateescape") + header_lines(request.headers)
        self.unread = head + b"\r\n" + self.unread
        self._parser = HttpRequestParser(self)
        self.has_ended = False

    def on_url(self, part: bytes) -> None:
        """Take a piece of the request's target."""
        self.is_within_request = True
        self._target += part

    def on_header(self, name: bytes, value: bytes) -> None:
        """Take a header. Raises Problem."""
        # This header follows a chunked body, so no proxy has checked it.
        if self._request is not None:
            return
        if len(self._headers) == HEADERS_MAX:
            raise bad_request(f"A request has at most {HEADERS_MAX} headers.")
        self._headers.add(name.decode(), value.rstrip().decode("utf-8", "surrogateescape"))

    def on_headers_complete(self) -> None:
        """Check the head. Raises Problem."""
        parser, headers, connection = self._parser, self._headers, self._connection
        target, _, _ = self._target.decode("utf-8", "surrogateescape").partition("#")
        path, _, query_string = target.partition("?")
        if not path.startswith("/"):
            path = _path_of_url(path)
        method = parser.get_method().decode()
        version = parser.get_http_version()
        is_last = not parser.should_keep_alive()
        remote = connection.client_address(headers)
        self._request = Request(
            connection, method, path, query_string, headers, remote, version, is_last
        )
        _check_head(version, headers)
        # Unlike `int`, `float` accepts any number of leading zeros.
        if float(headers.get("Content-Length", 0)) > self._body_bytes_max:
            raise body_too_large(self._body_bytes_max)
        self.awaits_continue = "Expect" in headers and headers["Expect"] != "" and version == "1.1"
        if self.awaits_continue and headers["Expect"].lower() != "100-continue":
            self.awaits_continue = False
            detail = "Only Expect: 100-continue is supported."
            raise Problem(HTTPStatus.EXPECTATION_FAILED, "ExpectationFailed", detail)

    def on_body(self, part: bytes) -> None:
        """Take a piece of the body. Raises Problem."""
        self._head_bytes = 0
        self.body += part
        if len(self.body) > self._body_bytes_max:
            raise body_too_large(self._body_bytes_max)

    def on_message_complete(self) -> None:
        """Queue the request, and prepare for the next."""
        request = self._request
        assert request is not None
        if self.body:
            request.body = bytes(self.body) if request.method == "POST" else b""
            self.body.clear()
        request.awaits_continue = self.awaits_continue
        request.read_ns = monotonic_ns()
        self._complete.append(request)
        self.has_ended = request.is_last
        self.is_within_request = self.awaits_continue = False
        self._request = None
        self._target = b""
        self._headers = CIMultiDict()
        self._head_bytes = 0


def _path_of_url(url: str) -> str:
    """Return the path of a whole URL, which a client sends if it takes this server for a proxy."""
    try:
        return "/" + urlsplit(url).path.removeprefix("/")
    except ValueError:
        raise bad_request("The URL is not valid.") from None


def _check_head(version: str, headers: CIMultiDict[str]) -> None:
    """Refuse what llhttp allows, but a proxy might have understood differently."""
    if version not in VERSIONS:
        raise bad_request(f"HTTP/{version} is not supported: use HTTP/1.1.")
    if len(headers.getall("Host", ())) > 1:
        raise bad_request("A request has only one Host header.")
    if "Transfer-Encoding" in headers:
        codings = ",".join(headers.getall("Transfer-Encoding")).lower()
        if codings != "chunked" or version != "1.1":
            raise bad_request("The only supported Transfer-Encoding is chunked, with HTTP/1.1.")
