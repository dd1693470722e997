"""Which request goes where.

    /leftfold                 the WebSocket
    /leftfold.js              the client for the browser, and its modules
    /healthz                  whether there is a connection to the cluster
    /ask, /query, /events     the HTTP API (http_api.py), and /openapi.json
    everything else           the application's files

Pages of the origins that the operator names get CORS headers, with credentials.
"""

import asyncio
import re
import traceback
from functools import lru_cache
from http import HTTPStatus
from typing import TYPE_CHECKING

from aiohttp import web

from . import script
from .browser_connection import BrowserConnection
from .browser_protocol import PATH
from .http_api import HttpApi, login_request, overloaded
from .json_requests import Problem
from .origins import may_connect, normal_origin, proxy_advice
from .shedding import PlainRequest, encoded
from .static_files import Page, StaticFiles, not_found
from .websocket import WebSocket

if TYPE_CHECKING:
    from .process import WebServer

SCRIPTS = frozenset(f"/{file.name}" for file in script.FOLDER.glob("leftfold*.js"))
READING = ("GET", "HEAD")
API_METHODS = {"ask": ("POST",), "query": READING, "events": READING}
CALLS = (b"POST", b"ask"), (b"GET", b"query")
PREFLIGHT_S = 600
FULL = "The web server has too many connections."


class Routes:
    """The handler of all requests."""

    def __init__(self, server: "WebServer") -> None:
        """Raises OperatorError."""
        config = server.config
        self._server, self._api = server, HttpApi(server)
        self._origins = frozenset(map(normal_origin, config.origins))
        self._prefix = config.prefix.rstrip("/")
        bytes_max = config.limits.file_bytes_max
        self._scripts = StaticFiles(script.FOLDER, bytes_max)
        self._files = None if config.static is None else StaticFiles(config.static, bytes_max)
        self._connections = 0
        self._is_stopping = False
        self._call_pattern = re.compile(
            rb"(?:%s)?+/(ask|query)/([^/]+)/" % re.escape(self._prefix.encode())
        )
        self._refusal = lru_cache(self._encode_refusal)
        self.api_port: int | None = None
        """A second port, which serves neither pages nor WebSockets."""

    def application(self) -> web.Application:
        """What aiohttp serves."""
        application = web.Application(client_max_size=self._server.limits.body_bytes_max)
        application.router.add_route("*", r"/{path:[\s\S]*}", self._answer)
        application.on_response_prepare.append(self._prepare)
        application.on_shutdown.append(self._stop)
        return application

    def early_refusal(self, request: PlainRequest, address: str) -> bytes | None:
        """The response to a command or a query that can be turned away without a closer look."""
        server, call = self._server, self._call_pattern.match(request.target)
        if (
            call is not None
            and (request.method, call[1]) in CALLS
            and call[2].decode() in server.exposure.actors
            and request.body_bytes <= server.limits.body_bytes_max
            and not server.overload.let_in(self._api.sender(address, request.credentials))
        ):
            return self._refusal(request.origin, request.is_last)
        return None

    def _encode_refusal(self, origin: bytes, is_last: bool) -> bytes:
        response = overloaded()
        self._add_headers(response, origin.decode(errors="replace"))
        return encoded(response, is_last=is_last)

    async def _prepare(self, request: web.Request, response: web.StreamResponse) -> None:
        self._add_headers(response, request.headers.get("Origin", ""))
        if self._is_stopping and response.status != HTTPStatus.SWITCHING_PROTOCOLS:
            # aiohttp closes without saying so, and the client would lose its next request.
            response.headers["Connection"] = "close"

    async def _stop(self, _: web.Application) -> None:
        self._is_stopping = True

    def _add_headers(self, response: web.StreamResponse, origin: str) -> None:
        headers = response.headers
        headers["X-Content-Type-Options"] = "nosniff"
        headers.setdefault("Cache-Control", "no-store")
        if self._origins:
            headers.add("Vary", "Origin")
        if origin in self._origins:
            headers["Access-Control-Allow-Origin"] = origin
            headers["Access-Control-Allow-Credentials"] = "true"
            headers["Access-Control-Expose-Headers"] = "Retry-After"

    async def _answer(self, request: web.Request) -> web.StreamResponse:
        try:
            return await self._route(request)
        except Problem as problem:
            return problem.response()
        except web.HTTPException as error:
            return Problem(HTTPStatus(error.status), error.reason, error.text or "").response()
        except ConnectionError:
            raise
        except Exception:  # noqa: BLE001 (one request must not stop the others)
            self._server.warn(traceback.format_exc())
            detail = "The web server failed; its log has the details."
            return Problem(HTTPStatus.INTERNAL_SERVER_ERROR, "InternalError", detail).response()

    async def _route(self, request: web.Request) -> web.StreamResponse:
        path = request.rel_url.raw_path
        if self._prefix and path == self._prefix:
            return _redirect_to_directory(request)
        if path.startswith(f"{self._prefix}/"):
            path = path.removeprefix(self._prefix)
        _, first, *names = path.split("/")
        if request.method == "OPTIONS" and "Access-Control-Request-Method" in request.headers:
            return self._preflight(request)
        # A file of the application may have a path such as /events/2026/index.html.
        is_api = first in API_METHODS and bool(names)
        is_api_port = self.api_port is not None and _port_of(request) == self.api_port
        is_known = is_api and names[0] in self._server.exposure.actors
        if is_api and (is_known or is_api_port or request.method == "POST"):
            return await self._call_api(request, first, names)
        if is_api_port and path not in ("/healthz", "/openapi.json"):
            raise web.HTTPNotFound
        _check_method(request, READING)
        if path == PATH:
            return await self._connect(request)
        if path == "/healthz":
            return self._health()
        if path == "/openapi.json" and self._server.config.private_openapi:
            await self._api.check_user(request)
        page = await self._page(request, path)
        if page.status == HTTPStatus.NOT_FOUND and is_api:
            return await self._call_api(request, first, names)
        if page.status == HTTPStatus.NOT_FOUND and path == "/openapi.json":
            return self._api.describe()
        if page.status == HTTPStatus.NOT_FOUND and path == "/favicon.ico":
            # Browsers request it unprompted, and would log a 404 as an error.
            return web.Response(status=HTTPStatus.NO_CONTENT)
        return _response(request, page)

    def _check_origin(self, request: web.Request) -> None:
        """A foreign page either sends its origin, or points its own host name here, in which case
        it has neither a token nor a cookie."""
        config = self._server.config
        origin, host = request.headers.get("Origin"), request.headers.get("Host")
        if origin is None and (config.has_tokens or config.caller_of or host is None):
            return
        origins = [origin] if origin is not None else [f"http://{host}", f"https://{host}"]
        if not any(may_connect(candidate, host, self._origins) for candidate in origins):
            detail = (
                "Requests from other origins are not allowed: start the web server with --origin."
            )
            raise Problem(HTTPStatus.FORBIDDEN, "Forbidden", detail + proxy_advice(origin, host))

    def _preflight(self, request: web.Request) -> web.Response:
        self._check_origin(request)
        headers = {
            "Access-Control-Allow-Methods": "GET, HEAD, POST",
            "Access-Control-Allow-Headers": request.headers.get(
                "Access-Control-Request-Headers", ""
            ),
            "Access-Control-Max-Age": str(PREFLIGHT_S),
        }
        return web.Response(status=HTTPStatus.NO_CONTENT, headers=headers)

    async def _call_api(
        self, request: web.Request, verb: str, names: list[str]
    ) -> web.StreamResponse:
        _check_method(request, API_METHODS[verb])
        self._check_origin(request)
        if verb != "events":
            return await self._api.call(request, verb, names)
        if self._connections >= self._server.limits.connections_max:
            raise Problem(HTTPStatus.SERVICE_UNAVAILABLE, "Busy", FULL, {"Retry-After": "5"})
        self._connections += 1
        try:
            return await self._api.events(request, names)
        finally:
            self._connections -= 1

    async def _connect(self, request: web.Request) -> web.StreamResponse:
        if "Upgrade" not in request.headers:
            text, headers = "This path accepts only WebSockets.", {"Upgrade": "websocket"}
            return web.Response(status=HTTPStatus.UPGRADE_REQUIRED, text=text, headers=headers)
        server = self._server
        socket = await WebSocket.accept(request, server.limits)
        connection = BrowserConnection(server, socket, login_request(request))
        # A page learns nothing of a refused handshake, so the reason goes over the WebSocket.
        origin, host = request.headers.get("Origin"), request.headers.get("Host")
        if not may_connect(origin, host, self._origins):
            advice = f", unless it is started with --origin {origin}" if origin != "null" else ""
            reason = f"Pages of {origin} may not connect{advice}.{proxy_advice(origin, host)}"
            connection.refuse(reason.encode(errors="replace").decode())
        elif self._connections >= server.limits.connections_max:
            connection.refuse(FULL, again=True)
        self._connections += 1
        try:
            await connection.serve()
        finally:
            self._connections -= 1
        return socket.response

    def _health(self) -> web.Response:
        link = self._server.link
        if link.connected:
            return web.Response(text="The cluster is connected.\n")
        text = f"There is no connection to the cluster: {link.disconnect_reason}.\n"
        return web.Response(status=HTTPStatus.SERVICE_UNAVAILABLE, text=text)

    async def _page(self, request: web.Request, path: str) -> Page:
        files = self._scripts if path in SCRIPTS else self._files
        if files is None:
            return not_found("There are no pages here: start the web server with --static DIR.")
        page = await asyncio.to_thread(files.read, path)
        is_navigation = "text/html" in request.headers.get("Accept", "")
        if (
            page.status == HTTPStatus.NOT_FOUND
            and is_navigation
            and self._server.config.single_page
        ):
            return await asyncio.to_thread(files.read, "/")
        return page


def _port_of(request: web.Request) -> int:
    return request.get_extra_info("sockname", (0, 0))[1]


def _check_method(request: web.Request, allowed: tuple[str, ...]) -> None:
    if request.method not in allowed:
        detail, headers = f"Use {allowed[0]} here.", {"Allow": ", ".join(allowed)}
        raise Problem(HTTPStatus.METHOD_NOT_ALLOWED, "Method Not Allowed", detail, headers)


def _redirect_to_directory(request: web.Request) -> web.Response:
    """The location is relative, so it stays correct behind a proxy that removes a prefix."""
    url = request.rel_url
    query = f"?{url.raw_query_string}" if url.raw_query_string else ""
    headers = {"Location": f"./{url.raw_name}/{query}"}
    return web.Response(status=HTTPStatus.PERMANENT_REDIRECT, headers=headers)


def _response(request: web.Request, page: Page) -> web.Response:
    if page.status == HTTPStatus.PERMANENT_REDIRECT:
        return _redirect_to_directory(request)
    body, headers = page.body, {"Content-Type": page.kind, "Cache-Control": "no-cache"}
    if page.gzipped:
        headers["Vary"] = "Accept-Encoding"
    if page.etag:
        headers["ETag"] = f'W/"{page.etag}"'
        if any(tag.value in (page.etag, "*") for tag in request.if_none_match or ()):
            return web.Response(status=HTTPStatus.NOT_MODIFIED, headers=headers)
    if page.gzipped and _accepts_gzip(request.headers.get("Accept-Encoding", "")):
        body, headers["Content-Encoding"] = page.gzipped, "gzip"
    return web.Response(status=page.status, body=body, headers=headers)


def _accepts_gzip(header: str) -> bool:
    for coding in header.lower().replace(" ", "").split(","):
        name, has_weight, weight = coding.partition(";q=")
        if name == "gzip":
            return not has_weight or bool(weight.strip("0."))
    return False
