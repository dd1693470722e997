"""Ends a command's attempts to connect once all of its addresses keep refusing its token.

A long-running service goes on trying, since its token may yet be added to the replicas. A command
at a terminal should fail soon, because somebody is waiting for it.
"""

import os
from collections.abc import Collection

from attrs import define, field

from ...runtime.client.reconnecting.reconnect import Address
from ...runtime.errors import OperatorError
from ...runtime.protocol.client_frames import TOKEN_VARIABLE
from ...runtime.replica.host_address import address_text

RELOAD_S = 2.0
"""A token that was just added to the replicas' file takes effect within this time."""


class BadToken(OperatorError):
    """A replica has refused the token, or its absence."""


class OtherUser(OperatorError):
    """A replica without tokens has refused this process's user. Trying again cannot help."""


@define(eq=False)
class TokenRefusals:
    """The refusals that one command has met."""

    _first_s: dict[Address, float] = field(factory=dict[Address, float], init=False)

    def note(self, address: Address, given: Collection[Address], token: str, now_s: float) -> None:
        """Count a refusal. Raises BadToken if none of the `given` addresses is worth another try."""
        first_s = self._first_s.setdefault(address, now_s)
        may_be_new = bool(token) and now_s - first_s < RELOAD_S
        if not may_be_new and all(each in self._first_s for each in given):
            raise BadToken(refusal_text(address, token))


def refusal_text(address: Address, token: str) -> str:
    """Say what is wrong with a token, without showing it."""
    if not token:
        remedy = f"set {TOKEN_VARIABLE}"
    elif token != os.environ.get(TOKEN_VARIABLE):
        remedy = "it does not know the one that was given"
    elif token != token.lstrip():
        remedy = f"remove the space or line break at the start of {TOKEN_VARIABLE}"
    else:
        remedy = f"it does not know the one in {TOKEN_VARIABLE}"
    return f"The replica at {address_text(address)} requires a valid token: {remedy}."
