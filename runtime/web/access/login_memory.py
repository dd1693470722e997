"""The logins that a caller function has verified, if it is declared with `remember_login`.

The *caller function* is the app's function that says which user a token belongs to (logins.py).

Guarantees: a login is recalled only within the stated time after its check began, and before its
expiry. Refusals, failures and the empty token are never remembered. Tokens are kept as hashes, and
guests have a table of their own, so that they evict no user. The tokens of `--token-file` are
checked by logins.py each time.

A web server keeps one caller function for as long as it runs, so no entry outlives its function.
"""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable
from functools import cached_property
from typing import NamedTuple

from attrs import define, field

from ..config import WebLimits
from .principal import Principal, digest


class Verified(NamedTuple):
    """A result of the caller function."""

    principal: Principal
    until_s: float
    """When the login is forgotten, by the event loop's clock, which is never set back."""


@define(eq=False, repr=False)
class SharedCheck:
    """A call of the caller function, which goes on for as long as any request waits for it."""

    task: asyncio.Task[Principal | BaseException | None]
    waiting: int = 0

    async def outcome(self) -> Principal | BaseException | None:
        """Wait for the function's verdict, or for what it raised."""
        self.waiting += 1
        try:
            return await asyncio.shield(self.task)
        finally:
            self.waiting -= 1
            if not self.waiting:
                self.task.cancel()


@define(eq=False, repr=False, slots=False)
class LoginMemory:
    """Remembers logins by their tokens."""

    for_s: float
    limits: WebLimits
    _users: OrderedDict[bytes, Verified] = field(factory=OrderedDict[bytes, Verified], init=False)
    _guests: OrderedDict[bytes, Verified] = field(factory=OrderedDict[bytes, Verified], init=False)
    """The guests' logins, oldest first, as in `_users`."""
    _checks: dict[bytes, SharedCheck] = field(factory=dict[bytes, SharedCheck], init=False)
    """The checks in progress. At least one request waits for each."""

    @cached_property
    def _clock(self) -> Callable[[], float]:
        return asyncio.get_running_loop().time

    def recall(self, token: str) -> Principal | None:
        """The login of this token; None if the caller function must be asked."""
        key = _key_of(token)
        verified = self._users.get(key) or self._guests.get(key)
        if verified is None or self._clock() >= verified.until_s:
            return None
        # Once the login has expired, ask the function again, since it may extend the login.
        return verified.principal if time.time() < verified.principal.expires_s else None

    async def verify(
        self, token: str, ask: Callable[[], Awaitable[Principal | None]]
    ) -> Principal | None:
        """Return the caller function's verdict. Simultaneous requests share a check that succeeds,
        even if the request that began it hangs up."""
        if not token:
            return await ask()
        key = _key_of(token)
        check = self._checks.get(key)
        if check is not None and check.waiting:
            # Only a success is shared, through the memory. After any other outcome, ask anew.
            await check.outcome()
            return self.recall(token) or await self._ask_and_keep(key, ask)
        check = SharedCheck(asyncio.create_task(self._outcome_of(key, ask)))
        self._checks[key] = check
        check.task.add_done_callback(lambda _: self._forget_check(key, check))
        outcome = await check.outcome()
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    async def _outcome_of(
        self, key: bytes, ask: Callable[[], Awaitable[Principal | None]]
    ) -> Principal | BaseException | None:
        """Call the function, and return its error instead of raising it.

        If the task raised, asyncio would log the error's text, which may hold a credential, or end
        on SystemExit.
        """
        try:
            # Later requests keep the check alive, so it needs a time limit of its own.
            async with asyncio.timeout(self.limits.login_s_max):
                return await self._ask_and_keep(key, ask)
        except (Exception, SystemExit, asyncio.CancelledError) as error:  # noqa: BLE001
            return error

    def _forget_check(self, key: bytes, check: SharedCheck) -> None:
        if self._checks.get(key) is check:  # A new one may have replaced an abandoned one.
            del self._checks[key]

    async def _ask_and_keep(
        self, key: bytes, ask: Callable[[], Awaitable[Principal | None]]
    ) -> Principal | None:
        # Count from before the call, since a slow function's verdict is already old when it
        # returns.
        until_s = self._clock() + self.for_s
        try:
            principal = await ask()
        finally:  # Whatever the outcome, it supersedes the earlier one.
            self._users.pop(key, None)
            self._guests.pop(key, None)
        if principal is not None and time.time() < principal.expires_s:
            self._keep(key, Verified(principal, until_s))
        return principal

    def _keep(self, key: bytes, verified: Verified) -> None:
        if verified.principal.guest is None:
            table, count_max = self._users, self.limits.remembered_users_max
        else:
            table, count_max = self._guests, self.limits.remembered_guests_max
        now_s = self._clock()
        while table:
            oldest = next(iter(table.values()))
            if len(table) < count_max and now_s < oldest.until_s:
                break
            table.popitem(last=False)
        table[key] = verified


def _key_of(token: str) -> bytes:
    return digest(token.encode(errors="surrogatepass"))
