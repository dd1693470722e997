"""Which request goes where.

    /leftfold                 the WebSocket
    /leftfold.js              the client for the browser, and its modules
    /healthz                  whether there is a connection to the cluster
    /ask, /query, /events     the HTTP API (http_api.py), and /openapi.json
    everything else           the application's files

Pages of the origins that the operator names get CORS headers, with credentials.

`answer` is the entry point, and `_route` chooses by the path. A *newcomer* is a WebSocket or a
stream of server-sent events that has not been admitted yet, and so does not count toward the limit
on connections. `_make_room` keeps the newcomers within what is left of that limit.
"""

import asyncio
import traceback
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from http import HTTPStatus

from .. import script
from ..access.gate import Gate
from ..access.logins import LoginRequest
from ..access.origins import (
    is_embedded_by_other_site,
    is_own_host,
    may_connect,
    normal_origin,
    proxy_advice,
)
from ..access.refusal_log import RefusalLog
from ..cluster.cluster_link import ClusterLink
from ..config import WebConfig
from ..load.overload import Overload
from ..pages.browser_connection import BrowserConnection
from ..pages.websocket import WebSocket
from ..wire.browser_protocol import PATH
from ..wire.http_messages import TEXT, Problem, Request, Response, header_lines, unknown_outcome
from .file_responses import file_response
from .http_access import login_request
from .http_api import OVERLOADED, HttpApi
from .server_sent_events import Permitted, ServerSentEvents, refusal_of_stream
from .static_files import Page, StaticFiles, not_found

SCRIPTS = frozenset(f"/{file.name}" for file in script.FOLDER.glob("leftfold*.js"))
READING = ("GET", "HEAD")
FILE_METHODS = (*READING, "OPTIONS")
API_METHODS = {"ask": ("POST",), "query": READING, "events": READING}
"""The HTTP methods that each *verb* of the API takes. The verb is a path's first segment."""
CALLS = ("POST", "ask"), ("GET", "query")
"""The method and the verb of a command, and of a query."""
PREFLIGHT_S = 600
OTHER_ORIGIN = "Requests from other origins are not allowed: start the web server with --origin."
UNTRUSTED_PROXY = (
    "The X-Forwarded-For of a request from {} was ignored. If that is your proxy, name it with "
    "--trusted-proxy, or all of its visitors have one address and share that address's limits."
)
SECURITY_HEADERS = {
    "Strict-Transport-Security": "max-age=31536000",
    "Content-Security-Policy": "frame-ancestors 'self'",
    "Referrer-Policy": "same-origin",
}
FULL = "The web server has too many connections."


class Routes:
    """The handler of all requests."""

    def __init__(
        self,
        config: WebConfig,
        gate: Gate,
        link: ClusterLink,
        overload: Overload,
        api: HttpApi,
        streams: ServerSentEvents,
        new_page: Callable[[WebSocket, LoginRequest], BrowserConnection],
        warn: Callable[[str], None],
    ) -> None:
        """Raises OperatorError."""
        self._config, self._gate, self._link, self._overload = config, gate, link, overload
        self._api, self._streams, self._new_page, self._warn = api, streams, new_page, warn
        self._origins = frozenset(map(normal_origin, config.origins))
        self._prefix = config.prefix.rstrip("/")
        bytes_max = config.limits.file_bytes_max
        self._scripts = StaticFiles(script.FOLDER, bytes_max)
        self._files = None if config.static is None else StaticFiles(config.static, bytes_max)
        self._newcomers = OrderedDict[object, Callable[[], None]]()
        """The WebSockets and streams that are not admitted yet, oldest first. Each has a function
        that refuses it."""
        self._cors_headers = {origin: _cors_headers(origin) for origin in self._origins}
        self._security_headers = header_lines(SECURITY_HEADERS) if config.security_headers else b""
        self._refusals = RefusalLog("a request", warn)
        self._may_need_proxy_advice = True
        self.api_port: int | None = None
        """A second port, which serves neither pages nor WebSockets."""

    def early_refusal(self, request: Request) -> Response | None:
        """The response to a command or a query that can be turned away before its login is checked."""
        overload = self._overload
        if not overload.http.is_limited:
            return None
        _, verb, *names = self._path_of(request).split("/")
        is_call = (request.method, verb) in CALLS and self._names_actor(names)
        if not is_call:
            return None
        is_let_in = overload.let_in(self._api.sender(request))
        return None if is_let_in else OVERLOADED

    def common_headers(self, request: Request) -> bytes:
        """The security and CORS headers, which errors need too."""
        if not self._origins:
            return self._security_headers
        cors = self._cors_headers.get(request.headers.get("Origin", ""), b"Vary: Origin\r\n")
        return self._security_headers + cors

    async def answer(self, request: Request) -> Response | None:
        """The response; None once a stream or a WebSocket has ended."""
        if (
            self._may_need_proxy_advice
            and not request.connection.is_from_proxy
            and "X-Forwarded-For" in request.headers
        ):
            self._may_need_proxy_advice = False
            self._warn(UNTRUSTED_PROXY.format(request.remote))
        try:
            return await self._route(request)
        except Problem as problem:
            return problem.response()
        except ConnectionError:
            return None
        except Exception:  # noqa: BLE001 (one request must not stop the others)
            self._warn(traceback.format_exc())
            detail = "The web server failed; its log has the details."
            if request.method == "POST":
                return unknown_outcome(detail).response()
            return Problem(HTTPStatus.INTERNAL_SERVER_ERROR, "InternalError", detail).response()

    def _path_of(self, request: Request) -> str:
        has_prefix = self._prefix and request.path.startswith(f"{self._prefix}/")
        return request.path.removeprefix(self._prefix) if has_prefix else request.path

    def _names_actor(self, names: list[str]) -> bool:
        return bool(names) and names[0] in self._gate.exposure.actors

    async def _route(self, request: Request) -> Response | None:
        """Answer a request by its path.

        A path that begins like one of the API goes there at once if the request is a POST, names an
        actor class, or came to the API's port. Otherwise the app's files come first, and the API
        gets the path only if there is no such file. A file also takes precedence over
        /openapi.json.
        """
        if request.path == self._prefix:
            return _redirect_to_directory(request)
        path = self._path_of(request)
        _, verb, *names = path.split("/")
        if request.method == "OPTIONS" and "Access-Control-Request-Method" in request.headers:
            return self._preflight(request)
        # A file of the application may have a path such as /events/2026/index.html.
        may_be_api = verb in API_METHODS and bool(names)
        if may_be_api and (
            request.method == "POST" or self._names_actor(names) or self._is_on_api_port(request)
        ):
            return await self._call_api(request, verb, names)
        if self._is_on_api_port(request) and path not in ("/healthz", "/openapi.json"):
            raise Problem(HTTPStatus.NOT_FOUND, "Not Found", "This port serves only the HTTP API.")
        _check_method(request, FILE_METHODS)
        if path == "/healthz":
            return self._health()
        if request.method == "OPTIONS":  # HAProxy's health checks use it by default.
            return Response(HTTPStatus.NO_CONTENT, headers={"Allow": ", ".join(FILE_METHODS)})
        if path == PATH:
            return await self._connect(request)
        if path == "/openapi.json" and self._config.private_openapi:
            self._check_embedding(request)
            await self._api.check_user(request)
        page = await self._page(request, path)
        if page.status == HTTPStatus.NOT_FOUND and may_be_api:
            return await self._call_api(request, verb, names)
        if page.status == HTTPStatus.NOT_FOUND and path == "/openapi.json":
            return self._api.describe()
        if page.status == HTTPStatus.NOT_FOUND and path == "/favicon.ico":
            # Browsers request it unprompted, and would log a 404 as an error.
            return Response(HTTPStatus.NO_CONTENT)
        if page.status == HTTPStatus.PERMANENT_REDIRECT:
            return _redirect_to_directory(request)
        return file_response(request, page)

    def _is_on_api_port(self, request: Request) -> bool:
        if self.api_port is None:
            return False
        _, port, *_ = request.connection.transport.get_extra_info("sockname") or ("", 0)
        return port == self.api_port

    def _check_origin(self, request: Request) -> None:
        """Raise Problem if the request comes from a foreign page.

        Such a page either sends its origin, or has pointed its own host name at this server. In the
        second case it has neither a token nor a cookie, so the host is checked only if no login is
        required.
        """
        config = self._config
        origin, host = request.headers.get("Origin"), request.headers.get("Host")
        if origin is not None:
            if not may_connect(origin, host, self._origins):
                self._note_refused_origin(request)
                raise _forbidden(OTHER_ORIGIN + proxy_advice(origin, host))
            return
        self._check_embedding(request)
        if config.caller_of or config.has_tokens or host is None:
            return
        if not is_own_host(host, self._origins):
            self._refusals.note(request.remote, f"no --origin has its host, {host!r:.100}")
            raise _forbidden(
                f"The web server does not know the host {host!r:.100}. Behind a proxy, pass on the "
                "client's Host header. If this is the site's name, list its address with --origin."
            )

    def _check_embedding(self, request: Request) -> None:
        if is_embedded_by_other_site(request.headers) and "Origin" not in request.headers:
            self._refusals.note(request.remote, "a page of another origin has embedded the URL")
            raise _forbidden(
                "A page of another origin must use fetch with CORS, and needs --origin."
            )

    def _note_refused_origin(self, request: Request) -> None:
        origin = request.headers["Origin"]
        self._refusals.note(request.remote, f"--origin does not list {origin!r:.100}")

    def _preflight(self, request: Request) -> Response:
        self._check_origin(request)
        headers = {
            "Access-Control-Allow-Methods": "GET, HEAD, POST",
            "Access-Control-Allow-Headers": request.header_list("Access-Control-Request-Headers"),
            "Access-Control-Max-Age": str(PREFLIGHT_S),
        }
        return Response(HTTPStatus.NO_CONTENT, headers=headers)

    def _call_api(
        self, request: Request, verb: str, names: list[str]
    ) -> Awaitable[Response | None]:
        _check_method(request, API_METHODS[verb])
        self._check_origin(request)
        if verb == "events":
            return self._stream_events(request, names)
        return self._api.call(request, verb, names)

    async def _stream_events(self, request: Request, names: list[str]) -> Response | None:
        """Serve a request for server-sent events, or return its refusal."""
        try:
            permitted = await self._admit_stream(request, names)
            if permitted is None:
                raise Problem(HTTPStatus.SERVICE_UNAVAILABLE, "Busy", FULL, {"Retry-After": "5"})
            return await self._streams.serve(request, permitted)
        except Problem as problem:
            return refusal_of_stream(request, problem)

    async def _admit_stream(self, request: Request, names: list[str]) -> Permitted | None:
        """Admit a stream's subscription. Return None if the server has no room for it, or if it has
        to give way. Raises Problem."""
        if not self._make_room():
            return None
        with suppress(TimeoutError):
            # A timeout without a deadline, through which `_make_room` can interrupt the login.
            async with asyncio.timeout(None) as login:
                self._newcomers[login] = partial(login.reschedule, 0)
                try:
                    permitted = await self._streams.admit(request, names)
                    # `_make_room` may have just evicted this login, although the timeout takes
                    # effect only in the next loop iteration.
                    return permitted if login in self._newcomers else None
                finally:
                    self._forget_newcomer(login)
        return None

    def _make_room(self) -> bool:
        """Make room for another WebSocket or stream, and return whether there is any. Connections
        that have not logged in yet give way, or silent and slow ones could occupy the reserve for
        users."""
        free_count = self._gate.free_connections
        if free_count <= 0:
            return False
        while len(self._newcomers) >= free_count:
            _, refuse_oldest = self._newcomers.popitem(last=False)
            refuse_oldest()
        return True

    def _forget_newcomer(self, newcomer: object) -> None:
        self._newcomers.pop(newcomer, None)

    async def _connect(self, request: Request) -> Response | None:
        """Accept a page's WebSocket, and serve it until it closes."""
        if "Upgrade" not in request.headers:
            text, headers = b"This path accepts only WebSockets.", {"Upgrade": "websocket"}
            return Response(HTTPStatus.UPGRADE_REQUIRED, text, TEXT, headers)
        socket = await WebSocket.accept(request, self._config.limits)
        connection = self._new_page(socket, login_request(request))
        # A page learns nothing of a refused handshake, so the reason goes over the WebSocket.
        origin, host = request.headers.get("Origin"), request.headers.get("Host")
        if not may_connect(origin, host, self._origins):
            self._note_refused_origin(request)
            advice = f", unless it is started with --origin {origin}" if origin != "null" else ""
            reason = f"Pages of {origin} may not connect{advice}.{proxy_advice(origin, host)}"
            connection.refuse(reason.encode(errors="replace").decode())
        elif self._make_room():
            self._newcomers[connection] = partial(connection.refuse, FULL, again=True)
        else:
            connection.refuse(FULL, again=True)
        try:
            await connection.serve(on_admitted=partial(self._forget_newcomer, connection))
        finally:
            self._forget_newcomer(connection)
        return None

    def _health(self) -> Response:
        link = self._link
        if link.connected:
            return Response(HTTPStatus.OK, b"The cluster is connected.\n", TEXT)
        text = f"There is no connection to the cluster: {link.disconnect_reason}.\n"
        return Response(HTTPStatus.SERVICE_UNAVAILABLE, text.encode(), TEXT)

    async def _page(self, request: Request, path: str) -> Page:
        """Read the file for a path: one of leftfold's scripts, or one of the app's files."""
        files = self._scripts if path in SCRIPTS else self._files
        if files is None:
            return not_found("There are no pages here: start the web server with --static DIR.")
        page = await asyncio.to_thread(files.read, path)
        is_navigation = "text/html" in request.header_list("Accept")
        if page.status == HTTPStatus.NOT_FOUND and is_navigation and self._config.single_page:
            return await asyncio.to_thread(files.read, "/")
        return page


def _cors_headers(origin: str) -> bytes:
    headers = {
        "Vary": "Origin",
        "Access-Control-Allow-Origin": origin,
        "Access-Control-Allow-Credentials": "true",
        "Access-Control-Expose-Headers": "Retry-After",
    }
    return header_lines(headers)


def _forbidden(detail: str) -> Problem:
    return Problem(HTTPStatus.FORBIDDEN, "Forbidden", detail)


def _check_method(request: Request, allowed: tuple[str, ...]) -> None:
    if request.method not in allowed:
        detail, headers = f"Use {allowed[0]} here.", {"Allow": ", ".join(allowed)}
        raise Problem(HTTPStatus.METHOD_NOT_ALLOWED, "Method Not Allowed", detail, headers)


def _redirect_to_directory(request: Request) -> Response:
    """Redirect to the same path with a trailing slash. The location is relative, so it stays
    correct behind a proxy that removes a prefix."""
    _, _, name = request.path.rpartition("/")
    query = f"?{request.query_string}" if request.query_string else ""
    headers = {"Location": f"./{name}/{query}"}
    return Response(HTTPStatus.PERMANENT_REDIRECT, headers=headers)
