"""Who a connection or a request acts for. Only the login check (logins.py) creates a principal.

A principal alone decides in which session, under whose limits and with which idempotency keys a
request runs. Guarantee: nothing that a client chooses selects another user's session, limits or
keys.
"""

import math
from hashlib import blake2b

from attrs import evolve, frozen

from ....actors.access.web_options import Guest
from ....actors.protocol.guest_sessions import PAGE_MARK, alias_of


def digest(data: bytes) -> bytes:
    """A hash with the size of a session id."""
    return blake2b(data, digest_size=16).digest()


@frozen
class Principal:
    """An accepted login."""

    caller: str
    """The user's name. It is empty for a guest, and if callers are not told apart."""
    expires_s: float = math.inf
    """When the login expires, in seconds since 1970."""
    guest: Guest | None = None
    may_write: bool = True

    def account(self, own: str) -> str:
        """Return the account whose limits this principal uses, or "" if it has no lasting limits.

        `own` identifies a guest who belongs to no group.
        """
        # The NUL sets the accounts of guests apart from the names of users.
        return self.caller if self.guest is None else f"\0{self.guest.group or own}"

    def address_of(self, session: bytes) -> bytes:
        """Return the id that a page's session has in the cluster.

        Every release of leftfold must compute the same id, or a page that moves to another web
        server could run a command twice.
        """
        if not self.caller:
            return alias_of(session)
        address = digest(session + self.caller.encode())
        while address.startswith(PAGE_MARK):  # That prefix is reserved (guest_sessions.py).
            address = digest(address)
        return address

    @property
    def key_space(self) -> bytes:
        """The prefix that separates this principal's idempotency keys from other principals'. A
        guest's address may change between two attempts, so guests without a group share the empty
        prefix."""
        if self.guest is not None and self.guest.group:
            return digest(self.account("").encode(errors="surrogatepass"))
        return self.caller.encode()

    def continues(self, earlier: Principal) -> bool:
        """Return whether this principal differs from `earlier` in nothing but its expiry."""
        return evolve(self, expires_s=earlier.expires_s) == earlier
