"""The client with which operators' commands send system requests, such as queries about effects.

Unlike a worker's client, this one waits only briefly before it reports an error.
"""

import sys
from collections.abc import Generator
from contextlib import contextmanager
from typing import TypeVar

from attrs import define, field

from ...actors.errors import Rejected
from ...actors.protocol import error_texts
from ...actors.protocol.slot_layout import SessionKind
from ...runtime.client import BlockingClient, ClientError, UnknownMessage
from ...runtime.client.reconnecting.failover import Departure, TokenRefused
from ...runtime.client.transport.credentials import Credentials
from ...runtime.errors import OperatorError
from .token_refusals import TokenRefusals


@define(eq=False)
class SystemClient(BlockingClient):
    """A blocking client that gives up early if the cluster keeps refusing its token."""

    _token_refusals: TokenRefusals = field(factory=TokenRefusals, init=False)

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        self.session.kind = SessionKind.SERVICE

    def _depart(self, departure: Departure, now_s: float) -> None:
        address = self._addresses.current
        super()._depart(departure, now_s)
        # Give up early only before the session is open. After that, a command may have been sent,
        # and the usual error says whether it has run.
        if isinstance(departure, TokenRefused) and not self.session.opened:
            assert address is not None
            self._token_refusals.note(address, self._addresses.given, self.token, now_s)


C = TypeVar("C", bound=SystemClient)


@contextmanager
def system_client(addresses: str, cls: type[C] = SystemClient) -> Generator[C]:
    """Yield a client of the cluster at `addresses`, and turn its errors into OperatorError."""
    credentials = Credentials.from_environment()
    try:
        client = cls.connect(addresses, authority=credentials.authority, token=credentials.token)
    except ValueError as error:
        raise OperatorError(f"--connect: {error}.") from None
    try:
        with client:
            yield client
    except KeyboardInterrupt:
        if client.last_request:  # Queries are not counted.
            print(
                "leftfold: Interrupted after the command was sent, so it may have run, or may still "
                "run. Check before you repeat it.",
                file=sys.stderr,
            )
        raise
    except (ClientError, Rejected) as error:
        if isinstance(error, UnknownMessage) and error_texts.is_unknown_system_request(str(error)):
            raise OperatorError(
                "This needs a newer cluster version: restart all replicas with this release first."
            ) from None
        raise OperatorError(f"{str(error).rstrip('.')}.") from None
