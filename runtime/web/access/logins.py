"""Who is calling: the shared tokens, the application's caller function, or both.

    def who(token: str) -> str | None
    async def who(token: str, request: LoginRequest) -> tuple[str, float] | None

The function returns a name, a number, a UUID or a Guest, optionally with the time at which the login
expires, or None to refuse. It never runs on the event loop unless it is async, so a slow one delays only its own page.
An open connection is checked again at an interval, which is how a revocation reaches it. That check
never uses a remembered login (login_memory.py).

Guarantees: any refusal ends a login, whatever the client has sent meanwhile. Nothing that is printed
or raised here holds a token, a header or the text of the function's exceptions.

A successful check yields a *principal*: the caller's name, when the login expires, and whether the
caller may write. `Logins.check` tests the shared tokens first, and then asks the function.
`LoginWatch` repeats the check for one open connection.
"""

import asyncio
import errno
import hmac
import inspect
import math
import time
import traceback
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor, wait
from datetime import datetime
from functools import cached_property, partial
from pathlib import Path
from typing import Any, cast
from uuid import UUID

from attrs import define, evolve, field, frozen

from ....actors.access.web_options import Guest, RememberedCaller, request_parameter
from ...errors import OperatorError
from ...protocol.client_frames import CALLER_BYTES_MAX
from ...replica.durable_files import file_stamp
from ...replica.token_file import PREVIOUS_TOKENS_STAY, Token, read_token_file
from ..config import WebConfig
from ..time_limit import TimeLimit
from .login_memory import LoginMemory
from .principal import Principal
from .refusal_log import RefusalLog

THREADS_MAX = 256
CLOSE_WAIT_S = 1.0
TOKEN_POLL_S = 0.5
RENEW_BEFORE_S = 10.0
"""How long before its expiry a page is asked for a new token; at most half of what is left."""
SLOW_FAILURE_S = 0.5
"""A check that fails only after this time may have been waiting for the cluster's timers."""
NAME_TYPES = (str, int, UUID)
EXPIRED = "The login has expired."
OWN_FRAMES = (__name__, LoginMemory.__module__, "asyncio.", "concurrent.")
"""The modules that the report of a failure leaves out."""


@frozen
class LoginRequest:
    """The second argument of a caller function: the HTTP request, or the WebSocket's handshake.

    ```python
    def who(token: str, request: LoginRequest) -> str | None:
        return user_of_session(request.cookies.get("session", ""))
    ```
    """

    cookies: Mapping[str, str] = field(repr=False)
    headers: Mapping[str, str] = field(repr=False)
    address: str = ""
    """The client's IP address. Behind a proxy, it is the proxy's, unless `--trusted-proxy` names that."""


class LoginFailed(Exception):
    """The caller function gave no verdict; another attempt may succeed."""


class InvalidResult(Exception):
    """The caller function has returned something that is no login."""


@define(eq=False, repr=False, slots=False)
class Logins:
    """Checks tokens."""

    config: WebConfig
    warn: Callable[[str], None]
    wait_for_timers: Callable[[], Awaitable[None]] | None = None
    """Returns once the cluster's requests get through."""
    _function: Callable[..., Any] | None = field(init=False)
    _memory: LoginMemory | None = field(default=None, init=False)
    _request_parameter: inspect.Parameter | None = field(default=None, init=False)
    """The parameter through which the caller function takes the `LoginRequest`, if it has one."""
    _threads: ThreadPoolExecutor = field(
        factory=lambda: ThreadPoolExecutor(THREADS_MAX, "caller"), init=False
    )
    _calls: set[Future[object]] = field(factory=set[Future[object]], init=False)
    """The calls that the threads have not finished, even if their pages have stopped waiting."""
    _file_tokens: tuple[Token, ...] = field(init=False)
    _is_async: bool = field(init=False)
    _refusals: RefusalLog = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._refusals = RefusalLog("a login", self.warn)
        function = self.config.caller_of
        if isinstance(function, RememberedCaller):
            self._memory = LoginMemory(function.for_s, self.config.limits)
            function = function.function
        self._function = function
        self._is_async = inspect.iscoroutinefunction(function)
        self._file_tokens = self.config.file_tokens
        if function is not None:
            self._request_parameter = request_parameter(function)

    @cached_property
    def _time_limit(self) -> TimeLimit:
        return TimeLimit(self.config.limits.login_s_max)

    async def check(
        self, token: str, request: LoginRequest, *, may_recall: bool = True
    ) -> Principal | None:
        """Return who sends this token, or None if the token is not accepted. Raises LoginFailed."""
        may_write = True
        if tokens := self._file_tokens:
            roles = _roles_of(token, tokens)
            if not roles:
                self._refusals.note(request.address, "it has none of the shared tokens")
                return None
            may_write = "read" not in roles
        if self._function is None:
            return Principal("", may_write=may_write)
        recalled = self._memory.recall(token) if self._memory and may_recall else None
        principal = recalled or await self._ask(self._function, token, request)
        if principal is None:
            self._refusals.note(request.address, "the caller function has named no user")
            return None
        if not principal.expires_s > time.time():
            self._refusals.note(request.address, "it has expired")
            return None
        return principal if may_write else evolve(principal, may_write=False)

    async def check_again(self, token: str, request: LoginRequest) -> Principal | None:
        """Check the login of an open connection again, without using a remembered login.

        While the cluster works off a backlog of timers, the app's requests wait. A caller function
        that queries the cluster may then exceed its time limit, which should not end the login. So
        after a slow failure, the function gets a second try once requests get through again.
        """
        clock = asyncio.get_running_loop().time
        began_s = clock()
        try:
            return await self.check(token, request, may_recall=False)
        except LoginFailed:
            if self.wait_for_timers is None or clock() - began_s < SLOW_FAILURE_S:
                raise
        await self.wait_for_timers()
        return await self.check(token, request, may_recall=False)

    async def _ask(
        self, function: Callable[..., Any], token: str, request: LoginRequest
    ) -> Principal | None:
        """Ask the caller function who has this token, within the time limit. Raises LoginFailed if
        it fails."""
        call, parameter = partial(function, token), self._request_parameter
        if parameter is not None and parameter.kind is parameter.POSITIONAL_ONLY:
            call = partial(call, request)
        elif parameter is not None:
            call = partial(call, **{parameter.name: request})
        try:
            with self._time_limit:
                if self._memory is None:
                    return await self._run(call)
                return await self._memory.verify(token, partial(self._run, call))
        except (Exception, SystemExit, asyncio.CancelledError) as error:  # noqa: BLE001
            # The function may also have awaited something that somebody else has cancelled.
            task = asyncio.current_task()
            if task is not None and task.cancelling():
                raise asyncio.CancelledError from None
            self.warn(f"--caller failed on a token: {_describe(error)}")
        # Raise outside the `except` block, so that no error tracker finds the function's exception
        # as the context.
        raise LoginFailed("The login could not be checked: try again.")

    async def _run(self, call: Callable[[], Any]) -> Principal | None:
        """Call the caller function, in a thread unless it is async, and interpret its result."""
        if self._is_async:
            return _principal_of(await call())
        future = self._threads.submit(call)
        self._calls.add(future)
        future.add_done_callback(self._calls.discard)
        result = await asyncio.wrap_future(future)
        return _principal_of(await result if inspect.isawaitable(result) else result)

    async def follow_token_file(self) -> None:
        """Reload the file of shared tokens whenever it has changed, until cancelled."""
        if (path := self.config.token_file) is None:
            return
        # A file's *stamp* is a value that changes when the file does.
        loaded_stamp = stamp = None
        while True:
            previous_stamp = stamp
            stamp = file_stamp(path)
            # Reload only once the file has stayed the same for two polls. One that is still being
            # written might end in the middle of a secret.
            if stamp == previous_stamp and stamp != loaded_stamp:
                loaded_stamp = stamp
                self._reload(path)
            await asyncio.sleep(TOKEN_POLL_S)

    def _reload(self, path: Path) -> None:
        ignored_lines: list[str] = []
        try:
            tokens = read_token_file(path, ignored_lines.append)
        except OperatorError as error:
            self.warn(f"{error} {PREVIOUS_TOKENS_STAY}")
            return
        if tokens != self._file_tokens:
            self._file_tokens = tokens
            self.warn("\n".join([*ignored_lines, f"Reloaded the tokens in {path}."]))

    def close(self) -> bool:
        """Wait briefly for the calls in progress, and return whether all have ended."""
        self._threads.shutdown(wait=False, cancel_futures=True)
        return not wait(self._calls.copy(), CLOSE_WAIT_S).not_done


def _roles_of(token: str, tokens: tuple[Token, ...]) -> list[str]:
    offered = token.encode(errors="replace")
    return [each.role for each in tokens if hmac.compare_digest(offered, each.secret.encode())]


def _describe(error: BaseException) -> str:
    """Say what was raised, and where. An exception's text may quote a credential in any encoding,
    so no filter could make it safe."""
    if isinstance(error, InvalidResult):
        return str(error)
    text = type(error).__name__
    response = getattr(error, "response", error)
    status = getattr(response, "status", None) or getattr(response, "status_code", None)
    if isinstance(status, int):
        text += f" (status {status})"
    elif isinstance(error, OSError) and isinstance(error.errno, int):
        text += f" ({errno.errorcode.get(error.errno, error.errno)})"
    locations = [
        f"{Path(frame.f_code.co_filename).name}:{line}"
        for frame, line in traceback.walk_tb(error.__traceback__)
        if not frame.f_globals.get("__name__", "").startswith(OWN_FRAMES)
    ]
    if locations:
        text += f" at {' > '.join(locations)}"
    return f"{text}. Its text is not shown, since it may hold a credential."


def _principal_of(result: object) -> Principal | None:
    """Turn what a caller function has returned into a principal, or into None for a refusal. Raises
    InvalidResult."""
    name, expires = cast("tuple[Any, Any]", result) if isinstance(result, tuple) else (result, None)
    if name is None or name is False or name == "":
        return None
    if isinstance(expires, datetime):
        expires = expires.timestamp()
    expires_s = math.inf if expires is None else float(expires)
    if isinstance(name, Guest):
        return Principal("", expires_s, name)
    if isinstance(name, bool) or not isinstance(name, NAME_TYPES):
        raise InvalidResult(
            f"it returned {type(name).__name__}; return a name, (name, expiry), Guest() or None"
        )
    caller = str(name)
    if len(caller.encode()) > CALLER_BYTES_MAX:
        raise InvalidResult(f"it returned a name of more than {CALLER_BYTES_MAX} bytes")
    return Principal(caller, expires_s)


@define(eq=False, repr=False)
class LoginWatch:
    """Keeps the login of an open connection valid, from `start` to `stop`, or calls `end`."""

    logins: Logins
    token: str
    request: LoginRequest
    principal: Principal
    end: Callable[[str], None]
    """Ends the connection. It is called with the reason."""
    expiring: Callable[[], None] = lambda: None
    """Called shortly before the login expires, so that a page can be asked for a new token."""
    _timers: list[asyncio.TimerHandle] = field(factory=list[asyncio.TimerHandle], init=False)
    _planned_expiry_s: float = field(default=0.0, init=False)
    """The expiry for which `_renew_before_s` was chosen."""
    _renew_before_s: float = field(default=0.0, init=False)
    """How long before the expiry a new token is asked for."""
    _checking: asyncio.Task[None] | None = field(default=None, init=False)

    def start(self) -> None:
        """Schedule the next check, and the expiry."""
        if self.logins.config.caller_of is None and self.logins.config.token_file is None:
            return
        later = asyncio.get_running_loop().call_later
        self._timers.append(later(self.logins.config.recheck_s, lambda: self.renew(self.token)))
        left_s = self.principal.expires_s - time.time()
        if left_s < math.inf:
            # A recheck of the same login must not postpone the request for a new token.
            if self._planned_expiry_s != self.principal.expires_s:
                self._planned_expiry_s = self.principal.expires_s
                self._renew_before_s = min(RENEW_BEFORE_S, left_s / 2)
            self._timers.append(later(left_s - self._renew_before_s, self.expiring))
            self._timers.append(later(left_s, self._expire))

    def renew(self, token: str) -> None:
        """Check this token, and continue with it. The old expiry applies meanwhile."""
        if self._checking is None:
            self._checking = asyncio.create_task(self._check())
        self.token = token

    def _expire(self) -> None:
        # Stop first. After a stall, a recheck is due too, and would report the old token as a
        # refused login.
        self.stop()
        self.end(EXPIRED)

    async def _check(self) -> None:
        """Check the token. End the connection unless only the login's expiry has changed."""
        checked = self.token
        try:
            principal = await self.logins.check_again(checked, self.request)
        except LoginFailed as failed:
            self.end(str(failed))
            return
        if principal is None or not principal.continues(self.principal):
            self.end(EXPIRED)
            return
        # Clear `_checking` first, or `stop` would cancel this very task.
        self.principal, self._checking = principal, None
        self.stop()
        self.start()
        if self.token != checked:  # A new token has arrived during the check.
            self.renew(self.token)

    def stop(self) -> None:
        """Cancel all checks, since the connection has closed."""
        while self._timers:
            self._timers.pop().cancel()
        if self._checking is not None:
            self._checking.cancel()
