"""The web server's options, and all its limits."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from attrs import field, frozen

from ..client.transport.credentials import Credentials
from ..errors import OperatorError
from ..replica.host_address import is_loopback
from ..replica.token_file import Token

KIB = 1024
MIB = 1024 * KIB
DEFAULT_WEB_PORT = 8080
BODIES_BYTES_MAX = 128 * MIB
"""The limit for all large bodies together, while they arrive and until their requests are
answered."""
SMALL_BODY_BYTES = 64 * KIB
"""A body up to this size does not count toward BODIES_BYTES_MAX."""


@frozen(kw_only=True)
class WebLimits:
    """What one browser, one caller and all of them may use. Anonymous pages cannot be told apart,
    so each counts as a caller of its own."""

    connections_max: int = 10_000
    requests_per_s_max: int = 200
    """The rate limit for each caller. A faster page is throttled, and a faster HTTP client gets
    429."""
    requests_burst_max: int = 400
    message_bytes_max: int = 1 * MIB
    """The size limit of one WebSocket message, which may hold many requests."""
    subscriptions_max: int = 256
    """The most subscriptions and live queries of one browser. Each page of a paginated list counts
    as one."""
    live_queries_max: int = 200_000
    """The most distinct live queries, across all browsers."""
    caller_connections_max: int = 64
    """The most WebSockets and event streams of one caller."""
    caller_live_queries_max: int = 512
    caller_sessions_per_hour_max: int = 1_000
    """The most sessions that one caller may open in an hour, which is how long the cluster keeps a
    session."""
    caller_actors_per_hour_max: int = 1_000
    caller_keys_max: int = 10_000
    """The most idempotency keys that one caller may use within an hour, as counted by the
    cluster."""
    anonymous_keys_max: int = 200_000
    """The most idempotency keys for all anonymous clients together."""
    user_reserve_percent: int = 0
    """The part of each shared limit that guests cannot use."""
    body_bytes_max: int = 2 * MIB
    """The size limit of one HTTP request's body. With its escapes, JSON can be six times as long as
    the arguments."""
    login_s_max: float = 10.0
    """How long the caller function may take."""
    remembered_users_max: int = 100_000
    """The most users' tokens that `remember_login` remembers. The oldest is forgotten first."""
    remembered_guests_max: int = 10_000
    output_bytes_max: int = 256 * KIB
    """The most output that is queued for one browser. Above this, it gets no more events and is not
    read."""
    slow_s_max: float = 60.0
    """How long a browser may read nothing, or take to send an HTTP request."""
    silence_s_max: float = 30.0
    """How long a browser may send nothing, not even the answer to a ping."""
    hello_s_max: float = 5.0
    events_kept_max: int = 100_000
    """The most events that are retained for each actor class."""
    events_kept_bytes_max: int = 16 * MIB
    file_bytes_max: int = 64 * MIB


@frozen(kw_only=True)
class WebConfig:
    """The options of `leftfold web`."""

    app: str
    app_build: str = ""
    """The names of the build that was imported. By default, they are computed from the files on
    disk."""
    app_directory: Path | None = None
    """The directory from which the app was imported. The default is the working directory."""
    connect: str = "127.0.0.1:7700"
    host: str = "127.0.0.1"
    port: int = DEFAULT_WEB_PORT
    listening_fds: tuple[int, ...] = ()
    """The descriptors of listening sockets on that port, which the parent process keeps open across
    restarts."""
    http_port: int | None = None
    """A second port that serves only the HTTP API."""
    http_fds: tuple[int, ...] = ()
    """The descriptors of inherited listening sockets for the second port."""
    static: Path | None = None
    single_page: bool = False
    """Answer a navigation to a path without a file with index.html."""
    prefix: str = ""
    """The path below which a proxy forwards requests, such as /shop."""
    origins: tuple[str, ...] = ()
    trusted_proxies: tuple[str, ...] = ()
    """The addresses and networks of the proxies whose X-Forwarded-For counts."""
    security_headers: bool = False
    file_tokens: tuple[Token, ...] = ()
    """The tokens in `token_file` at startup. If there are any, each browser must send one. One with the
    role read may send no commands."""
    token_file: Path | None = None
    """The file to reload, if any."""
    caller_of: Callable[..., Any] | None = None
    """The application's function that says who is calling (logins.py)."""
    private_openapi: bool = False
    """Whether /openapi.json needs a login."""
    recheck_s: float = 30.0
    """How often the login of an open connection is checked again."""
    grace_s: float = 10.0
    """How long a user may be disconnected without having left."""
    tls_certificate: str = ""
    tls_key: str = ""
    insecure: bool = False
    """Allow an address that other machines can reach without TLS."""
    credentials: Credentials = field(factory=Credentials)
    """The credentials with which the web server connects to the replicas."""
    limits: WebLimits = field(factory=WebLimits)

    def __attrs_post_init__(self) -> None:
        if bool(self.tls_certificate) != bool(self.tls_key):
            raise OperatorError("TLS needs two files: give --tls-certificate and --tls-key.")
        if not (self.tls_certificate or self.insecure or is_loopback(self.host)):
            raise OperatorError(
                f"{self.host} can be reached from other machines, and without a certificate anybody in between could "
                "read and write: give --tls-certificate and --tls-key, stay on a loopback address behind a server "
                "that has them, or pass --insecure-i-know."
            )
        if self.static is not None and not self.static.is_dir():
            raise OperatorError(
                f"There is no directory {self.static}: name the one with the pages."
            )
        if self.prefix and not self.prefix.startswith("/"):
            raise OperatorError(f"A prefix begins with a slash: write --prefix /{self.prefix}.")
        if self.private_openapi and not self.has_tokens and self.caller_of is None:
            raise OperatorError("--private-openapi needs a login: give --caller or --token-file.")

    @property
    def has_tokens(self) -> bool:
        """Whether browsers need a shared token. A reload never changes that."""
        return bool(self.file_tokens)
