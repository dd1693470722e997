"""The console's HTTP server, and the indexer process that it owns.

It listens on loopback only, and every path begins with a secret, so other users of the machine can
neither read the state nor start a replay. A cookie would not do: browsers send it to every port of
the host. A request must also name this server in `Host`, and must not come from another origin.
Nothing here writes to the replica's directory.

The *indexer* (indexer.py) replays the replica's log into an SQLite *index* in a temporary
directory. `ConsoleServer` starts and restarts it, and answers the page's requests, mostly from that
index (queries.py). `_Handler` checks each request, serves the page's FILES for a GET, and passes a
POST to one of the ROUTES on to `ConsoleServer.answer`.
"""

import inspect
import json
import os
import secrets
import sqlite3
import subprocess
import threading
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Self, get_type_hints
from urllib.parse import urlsplit

import msgspec

from ...runtime.errors import OperatorError
from ...runtime.gateway.local_users import is_own_user
from ...runtime.journal.kept_files import read_kept
from ...runtime.replica.identity import load_identity
from ..history.comparing.fold_worker import FROM_LOG
from ..history.comparing.worker import command_for
from ..history.fold import environment_of
from ..history.log_reader import BEGINNING
from ..replicas.temporary_directory import temporary_directory
from ..sql import run_sql
from .index_files import DATABASE, create_index
from .index_lag import IndexLag
from .indexer import EXIT_LOG_REWRITTEN
from .ordering import Sorted
from .queries import Grid, Queries
from .replicas import Replicas
from .values import Row

HOST = "127.0.0.1"
HOST_NAMES = (HOST, "localhost", "::1")
WRONG_LINK = "Open the link that `leftfold console` or `leftfold dev` printed when it last started."
NO_SUCH_PAGE = b"There is no such page: remove the last part of the address."
PAGE = Path(__file__).parent / "page"
FILES = {
    "/": ("index.html", "text/html"),
    "/palette.css": ("palette.css", "text/css"),
    "/console.css": ("console.css", "text/css"),
    "/dom.js": ("dom.js", "text/javascript"),
    "/live.js": ("live.js", "text/javascript"),
    "/console.js": ("console.js", "text/javascript"),
}
HEADERS = {
    "Content-Security-Policy": "default-src 'self'; img-src data:; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cache-Control": "no-store",
    "Referrer-Policy": "same-origin",
}
ROUTES = (
    *("overview", "locate", "actors", "actor", "change", "steps", "summary", "explain", "pytest"),
    "visits",
    *("counts", "neighbor", "live", "sql"),
)
BODY_BYTES_MAX = 1 << 16
REQUESTS_MAX = 8
SQL_ROWS_MAX = 1_000
SQL_COLUMNS_MAX = 20_000


class ConsoleServer(ThreadingHTTPServer):
    """Serves one replica's directory for the length of a `with` block."""

    def __init__(
        self,
        directory: Path,
        port: int,
        app: str | None = None,
        *,
        secret: str,
        follows_cluster: bool = False,
        since: int = BEGINNING,
        as_json: bool = False,
    ) -> None:
        self._indexer_options = [since, "--json"] if as_json else [since]
        self.directory, self.app = directory.resolve(), app
        self.secret = secret
        self.ticket: str | None = None
        """The path of `link_for_browser`, until it is used."""
        self.identity = load_identity(directory)
        self.kept = read_kept(directory)
        """The description of a state that was kept from before a release, or None for the directory
        of a replica.
        """
        # The directory may be a state that a replica has kept from before a release. The metrics
        # then come from that replica.
        replica = self.directory.parent.parent if self.kept else self.directory
        self.replicas = Replicas(replica, follows_cluster)
        self.generation = 0
        """Counts how often indexing has started. Step numbers are valid in one generation only."""
        self.request_slots = threading.BoundedSemaphore(REQUESTS_MAX)
        self._lock = threading.Lock()
        self._files = ExitStack()
        super().__init__((HOST, port), _Handler)

    def __enter__(self) -> Self:
        self._start_indexer()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._stop_indexer()
        self.server_close()

    @property
    def url(self) -> str:
        """The address of the page, with the secret."""
        return f"http://{HOST}:{self.server_address[1]}/{self.secret}/"

    def link_for_browser(self) -> str:
        """Return a link to pass to a browser on its command line. Every user can read a command
        line, so the link has a ticket instead of the secret. It leads to the page once, and only
        for this process's user or root.
        """
        self.ticket = f"/{secrets.token_hex()}"
        return f"http://{HOST}:{self.server_address[1]}{self.ticket}"

    def service_actions(self) -> None:
        """Sample the replicas, and restart the indexer if necessary. This runs on the main thread,
        which matters: the indexer dies with its parent thread."""
        self.replicas.sample()
        self._lag.sample()
        directory = self.directory if self.kept else self.replicas.source
        # Index anew if the log no longer matches the index, or if another replica has become the
        # source.
        if self._indexer.poll() == EXIT_LOG_REWRITTEN or directory != self.directory:
            with self._lock:
                self._stop_indexer()
                if directory != self.directory:
                    self.directory, self.identity = directory, load_identity(directory)
                self._start_indexer()

    def answer(self, name: str, arguments: dict[str, Any]) -> Row:
        """Answer a request to one of the ROUTES. All but "live" and "sql" are methods of
        `Queries`."""
        local_routes: dict[str, Callable[..., Row]] = {
            "live": self.replicas.report,
            "sql": self._sql,
        }
        if name in local_routes:
            return _call(local_routes[name], arguments)
        with self._lock:
            work, generation, exit_code = self._work, self.generation, self._indexer.poll()
            database = sqlite3.connect(work / DATABASE, timeout=60)
            queries, lag = Queries(database, work, self._orders), self._lag
        with closing(database):
            # One transaction lets the whole request see the index as it is at one moment.
            database.execute("begin")
            response = _call(getattr(queries, name), arguments)
        if name == "overview":
            # Add what only the server knows: the indexer's fate, how far the log has got meanwhile,
            # and whether it is the cluster's current log.
            if exit_code not in (None, EXIT_LOG_REWRITTEN):
                response.setdefault(
                    "error", f"The indexer exited with code {exit_code}: see the terminal."
                )
            if "indexed_entry" in response:
                indexed, known = response["indexed_entry"], response["last_entry"]
                response["last_entry"] = lag.last_entry(indexed, known)
            about = {"app": self.identity.app, "directory": str(self.directory)}
            response |= about | {"generation": generation}
            note = (
                f"This is the {self.kept}, not today's." if self.kept else self.replicas.warning()
            )
            if note:
                response["warning"] = f"{note} {response.get('warning') or ''}".strip()
        return response

    def _sql(self, statement: str | None = None, at: str | None = None) -> Row:
        """Run a statement, or without one list the columns of all tables."""
        rows_max = SQL_ROWS_MAX if statement is not None else SQL_COLUMNS_MAX
        self._leave_deleted_folder()
        # The page shows the notes beside the rows.
        result = run_sql(
            self.directory, statement, at=at, app=self.app, rows_max=rows_max, accepts_inexact=True
        )
        return {
            "columns": [column.name for column in result.columns],
            "rows": result.rows,
            "truncated": result.truncated,
            "position": at or str(result.index),
            "notes": result.notes,
        }

    def _leave_deleted_folder(self) -> None:
        """Leave the working directory if a release has removed it, since a child could not run
        there. The log has the app's code too."""
        try:
            os.getcwd()
        except FileNotFoundError:
            os.chdir(self.directory)

    def _start_indexer(self) -> None:
        self._leave_deleted_folder()
        self._work = self._files.enter_context(temporary_directory("leftfold-console"))
        create_index(self._work)
        self._orders: dict[Grid, Sorted] = {}
        self._lag = IndexLag(self.directory)
        self.generation += 1
        arguments = (
            self.directory,
            self._work,
            self.app or FROM_LOG,
            os.getpid(),
            *self._indexer_options,
        )
        self._indexer = subprocess.Popen(
            [*command_for("indexer", "console"), *map(str, arguments)],
            env=environment_of(self.identity) | {"PYTHONDONTWRITEBYTECODE": "1"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,  # The replica has already shown what handlers print.
        )

    def _stop_indexer(self) -> None:
        self._indexer.kill()
        self._indexer.wait()
        self._files.close()


def _call(method: Callable[..., Row], arguments: dict[str, Any]) -> Row:
    """Call a method with arguments from a request, after checking them against its signature."""
    hints = get_type_hints(method)
    try:
        inspect.signature(method).bind(**arguments)
        checked = {name: msgspec.convert(value, hints[name]) for name, value in arguments.items()}
    except (TypeError, msgspec.ValidationError) as error:
        raise OperatorError(f"The request is not valid: {error}.") from None
    try:
        return method(**checked)
    except OverflowError:
        raise OperatorError("The request is not valid: a number is out of range.") from None


class _Handler(BaseHTTPRequestHandler):
    server: ConsoleServer  # pyright: ignore[reportIncompatibleVariableOverride]
    timeout = 30

    def do_GET(self) -> None:
        if self.path == self.server.ticket and is_own_user(self.connection.fileno()):
            self.server.ticket = None
            self._redirect_to_page()
        elif self._is_allowed():
            if self._route in FILES:
                name, content_type = FILES[self._route]
                self._send(HTTPStatus.OK, (PAGE / name).read_bytes(), content_type)
            elif not self._route:
                self._redirect_to_page()  # The page's relative links need the final slash.
            else:
                self._send(HTTPStatus.NOT_FOUND, NO_SUCH_PAGE, "text/plain")

    def do_POST(self) -> None:
        if not self._is_allowed():
            return
        length, name = self.headers.get("Content-Length", ""), self._route.removeprefix("/api/")
        if not length.isdecimal() or int(length) > BODY_BYTES_MAX:
            self._refuse(HTTPStatus.BAD_REQUEST, f"Send at most {BODY_BYTES_MAX} bytes of JSON.")
        elif name not in ROUTES:
            self._refuse(HTTPStatus.NOT_FOUND, "There is no such route.")
        else:
            try:
                arguments = msgspec.json.decode(self.rfile.read(int(length)), type=dict[str, Any])
                with self.server.request_slots:
                    answer = self.server.answer(name, arguments)
            except (OperatorError, msgspec.DecodeError) as error:
                self._refuse(HTTPStatus.BAD_REQUEST, str(error))
            else:
                self._send(HTTPStatus.OK, json.dumps(answer).encode(), "application/json")

    @property
    def _route(self) -> str:
        """The path after the secret."""
        return self.path.partition("?")[0].removeprefix(f"/{self.server.secret}")

    def _is_allowed(self) -> bool:
        """Return whether the request has the right host, secret and origin. Any port passes, so
        that the page works through an SSH tunnel."""
        host, name = self.headers.get("Host", ""), None
        with suppress(ValueError):
            name = urlsplit(f"//{host}").hostname
        prefix = f"/{self.server.secret}".encode()
        has_secret = secrets.compare_digest(self.path.encode()[: len(prefix)], prefix)
        if name not in HOST_NAMES or not has_secret:
            self._refuse_link()
        elif self.headers.get("Origin", f"http://{host}") != f"http://{host}":
            self._refuse(HTTPStatus.FORBIDDEN, "Only the console's own page may use it.")
        else:
            return True
        return False

    def _refuse(self, status: HTTPStatus, reason: str) -> None:
        self._send(status, json.dumps({"error": reason}).encode(), "application/json")

    def _refuse_link(self) -> None:
        """Refuse a wrong link: with a page for a GET, which a person reads, and with JSON for a
        POST, which comes from a page that is already open.
        """
        if self.command == "GET":
            self._send(HTTPStatus.FORBIDDEN, (PAGE / "refused.html").read_bytes(), "text/html")
        else:
            self._refuse(HTTPStatus.FORBIDDEN, WRONG_LINK)

    def _redirect_to_page(self) -> None:
        self._send(HTTPStatus.SEE_OTHER, b"", "text/plain", Location=f"/{self.server.secret}/")

    def _send(self, status: HTTPStatus, body: bytes, content_type: str, **headers: str) -> None:
        with suppress(ConnectionError):  # The tab was closed.
            self.send_response(status)
            self.send_header("Content-Type", f"{content_type}; charset=utf-8")
            self.send_header("Content-Length", str(len(body)))
            for name, value in (HEADERS | headers).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:
        """Requests are not logged: the page polls."""
