"""The app's login service, and the visitors who hold its credentials.

Every credential contains MARKER, and so does every exception of the caller function.
"""

import asyncio
from math import inf

from attrs import define

from leftfold import Guest, remember_login
from leftfold.runtime.replica.token_file import Token

from .model import Login, client_address
from .wire import EPOCH_S

MARKER = "s3cr3t"
PROXY = "127.0.1.1"
SHARED_TOKENS = {
    True: Token(secret=f"{MARKER}-writer", name="writer", role="client"),
    False: Token(secret=f"{MARKER}-reader", name="reader", role="read"),
}
"""By whether they permit commands. They go with a login by cookie."""


@define(eq=False)
class Visitor:
    """A browser or a program."""

    login: Login
    peer: str
    forwarded_for: list[str]
    keys_used: int = 0


class LoginService:
    def __init__(self, cluster, rng):
        self._cluster = cluster
        self._rng = rng
        self._logins = {}
        self._renewals = 0
        self.uses_cookies = rng.random() < 0.3
        self.check_s = rng.choice((0, 0.01, 0.03))
        self.remembered_s = 0 if self.uses_cookies else rng.choice((0, 0, 0, 0.2, 0.7))
        self.trusted_proxies = rng.choice(((), (PROXY,)))
        self.is_down = False
        self.wrong_addresses = []

    def log_in(self, caller, *, may_write=True):
        lasts_s = self._rng.choice((inf, inf, inf, 60, self._rng.uniform(0.2, 3)))
        secret = f"{MARKER}-{len(self._logins)}"
        expires_s = self._cluster.now_s + lasts_s
        login = Login(secret, caller, may_write, expires_s, remembered_s=self.remembered_s)
        self._logins[secret] = login
        return login

    def visitor(self, caller):
        """Some come through the proxy, and some forge the header that it adds to."""
        rng = self._rng
        login = self.log_in(caller, may_write=not self.uses_cookies or rng.random() < 0.8)
        address = f"127.0.2.{rng.randint(1, 9)}"
        forged = rng.choice(([], ["127.0.3.1"], ["127.0.3.1", PROXY]))
        if rng.random() < 0.5:
            return Visitor(login, PROXY, [*forged, address])
        return Visitor(login, address, forged)

    def token(self, login, *, is_fresh=False):
        if self.uses_cookies:
            return SHARED_TOKENS[login.may_write].secret
        self._renewals += 1
        return f"{login.secret}.{self._renewals}" if is_fresh else login.secret

    def headers(self, visitor):
        address = client_address(visitor.peer, visitor.forwarded_for, self.trusted_proxies)
        headers = {"Cookie": f"session={visitor.login.secret}", "Expected-Address": address}
        if visitor.forwarded_for:
            headers["X-Forwarded-For"] = ", ".join(visitor.forwarded_for)
        return headers

    def caller_function(self):
        if self.remembered_s:
            return remember_login(for_s=self.remembered_s)(self._who_has)
        return self._who_sends

    async def _who_sends(self, token, request):
        if request.address != request.headers["Expected-Address"]:
            self.wrong_addresses.append((request.address, dict(request.headers)))
        if self.is_down:
            raise ConnectionError(token, dict(request.headers)) from KeyError(token)
        return await self._who_has(request.cookies["session"] if self.uses_cookies else token)

    async def _who_has(self, token):
        """Its verdict is already old when it returns."""
        if self.is_down:
            raise ConnectionError(token)
        login = self._logins[token.partition(".")[0]]
        is_revoked = login.revoked_s <= self._cluster.now_s
        if self.check_s:
            await asyncio.sleep(self.check_s)
        return None if is_revoked else (login.caller or Guest(), EPOCH_S + login.expires_s)
