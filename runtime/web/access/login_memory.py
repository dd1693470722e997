"""The logins that a caller function has verified, if it is declared with `remember_login`.

Guarantees: a login is recalled only within the stated time after its check began, and before its
expiry. Refusals, failures and the empty token are never remembered. Tokens are kept as hashes, and
guests have a table of their own, so that they evict no user. Shared tokens are left to logins.py.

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
    """By the event loop's clock, which is never set back."""


@define(eq=False, repr=False, slots=False)
class LoginMemory:
    """Remembers logins by their tokens."""

    for_s: float
    limits: WebLimits
    _users: OrderedDict[bytes, Verified] = field(factory=OrderedDict[bytes, Verified], init=False)
    _guests: OrderedDict[bytes, Verified] = field(factory=OrderedDict[bytes, Verified], init=False)
    """The oldest come first, as in `_users`."""
    _checks: dict[bytes, asyncio.Event] = field(factory=dict[bytes, asyncio.Event], init=False)
    """The checks in progress that other requests wait for. Each belongs to a request."""

    @cached_property
    def _clock(self) -> Callable[[], float]:
        return asyncio.get_running_loop().time

    def recall(self, token: str) -> Principal | None:
        """The login of this token; None if the caller function must be asked."""
        key = _key_of(token)
        verified = self._users.get(key) or self._guests.get(key)
        if verified is None or self._clock() >= verified.until_s:
            return None
        # After the expiry, the function may extend the login.
        return verified.principal if time.time() < verified.principal.expires_s else None

    async def verify(
        self, token: str, ask: Callable[[], Awaitable[Principal | None]]
    ) -> Principal | None:
        """Return the caller function's verdict. Simultaneous requests share a check that succeeds."""
        if not token:
            return await ask()
        key = _key_of(token)
        if (check := self._checks.get(key)) is not None:
            await check.wait()
            return self.recall(token) or await self._ask_and_keep(key, ask)
        self._checks[key] = asyncio.Event()
        try:
            return await self._ask_and_keep(key, ask)
        finally:
            self._checks.pop(key).set()

    async def _ask_and_keep(
        self, key: bytes, ask: Callable[[], Awaitable[Principal | None]]
    ) -> Principal | None:
        until_s = self._clock() + self.for_s  # A slow function's verdict is already old.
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
        while table and (len(table) >= count_max or next(iter(table.values())).until_s <= now_s):
            table.popitem(last=False)
        table[key] = verified


def _key_of(token: str) -> bytes:
    return digest(token.encode(errors="surrogatepass"))
