"""A page, a stream or an HTTP request that has logged in. Only the gate (gate.py) creates one.

Its quota, and whether it may use the reserve for users (user_reserve.py), are decided once, at the
login.
"""

from attrs import define, field

from .logins import LoginRequest
from .principal import Principal
from .quotas import Quota


@define(eq=False)
class Client:
    """The sender of a request."""

    token: str = field(repr=False)
    request: LoginRequest
    principal: Principal
    account: str
    """The account whose limits this client uses, or empty if it has no lasting limits."""
    quota: Quota
    is_restricted: bool
    """Whether this client is kept out of the reserve for users."""
    is_page: bool
