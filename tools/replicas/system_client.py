"""An operator's queries about effects, holds and sources, and their results as text.

Unlike a worker's client, this one waits only briefly before it reports an error.
"""

import sys
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

import msgspec
from attrs import define, field

from ...actors.errors import Rejected
from ...actors.protocol import error_texts
from ...actors.protocol.error_texts import explained_dead_letter
from ...actors.protocol.plain_text import one_line
from ...actors.protocol.slot_layout import SessionKind
from ...actors.system_messages.system_requests import Overview
from ...runtime.client import BlockingClient, ClientError, UnknownMessage
from ...runtime.client.reconnecting.failover import Departure, TokenRefused
from ...runtime.client.transport.credentials import Credentials
from ...runtime.errors import OperatorError
from ...runtime.replica.config import MIB
from .token_refusals import TokenRefusals
lazy from ...runtime.streams.records import position_text


@define(eq=False)
class SystemClient(BlockingClient):
    """Does not use up its time to connect on a token that the cluster refuses."""

    _token_refusals: TokenRefusals = field(factory=TokenRefusals, init=False)

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        self.session.kind = SessionKind.SERVICE

    def _depart(self, departure: Departure, now_s: float) -> None:
        address = self._addresses.current
        super()._depart(departure, now_s)
        # Later on, the error must say whether a command has run.
        if isinstance(departure, TokenRefused) and not self.session.opened:
            assert address is not None
            self._token_refusals.note(address, self._addresses.given, self.token, now_s)


C = TypeVar("C", bound=SystemClient)


@contextmanager
def system_client(addresses: str, cls: type[C] = SystemClient) -> Generator[C]:
    """A client whose errors are OperatorError."""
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


def overview_fields(overview: Overview) -> dict[str, Any]:
    """The overview as plain values."""
    holds = {
        name: {
            "position": position_text(hold.position),
            "waiting_bytes": overview.held_bytes[name],
            "bytes_max": hold.limit_bytes,
            "age_max_s": hold.limit_s,
            "dropped": hold.dropped or None,
            "has_lost_events": hold.position < overview.floor,
        }
        for name, hold in overview.holds.items()
    }
    sources = msgspec.to_builtins(overview.sources)
    for name, source in sources.items():
        source["dead_letters_waiting"] = overview.dead_letters.get(name, 0)
    return {"effects": overview.effects, "holds": holds, "sources": sources}


def overview_lines(fields: dict[str, Any]) -> Iterator[str]:
    """The result of `overview_fields` in human-readable form. Each value may be None."""
    if fields["effects"]:
        yield f"effects: {fields['effects']} pending; `leftfold effects` lists them"
    for name in fields["holds"] or ():
        hold = fields["holds"][name]
        line = f"hold {name!r}: exported up to {hold['position']}"
        if hold["dropped"]:
            lost = "events are lost" if hold["has_lost_events"] else "no event is lost yet"
            yield f"{line}; DROPPED, since {hold['dropped']}; {lost}"
        else:
            limit = f" of {hold['bytes_max'] / MIB:g}" if hold["bytes_max"] else ""
            yield f"{line}; {hold['waiting_bytes'] / MIB:.1f}{limit} MiB pending"
    for name in fields["sources"] or ():
        source = fields["sources"][name]
        line = (
            f"source {name!r}: {source['taken']} imported, up to {source['position']}; "
            f"{source['returned']} returned, {source['set_aside']} dead-lettered"
        )
        for letter in source["dead_letters"][-1:]:
            reason = one_line(explained_dead_letter(letter["reason"]))
            line += f", last {letter['position']}: {reason}"
        yield line
        if count := source["dead_letters_waiting"]:
            yield f"    {count} dead letters are pending; `leftfold dead-letters` lists and retries them"
