"""Implements `leftfold fix --sessions`, which lists the FIX sessions of a cluster.

Each counterparty (a *member*) has one session. Sessions are actors, so the list comes from the
cluster, and is the same whichever acceptor process a member connects to.
"""

from typing import Any

import msgspec

from ...actors.app import App
from ...actors.fix.records import SessionStatus
from ...runtime.client import UnknownMessage
from ...runtime.errors import OperatorError
from ...runtime.fix.requests import session_class
from .system_client import system_client

COLUMNS = ("member", "state", "next in", "next out", "confirmed", "kept", "queued", "day ends")


def print_sessions(app: App, connect: str, *, json: bool) -> None:
    """Print the status of each FIX session. Raises OperatorError."""
    session: Any = session_class(app)
    statuses: list[SessionStatus] = []
    with system_client(connect) as client:
        try:
            while page := client.ask("", session.fix_sessions(_last_member(statuses))):
                statuses += page
        except UnknownMessage:
            raise OperatorError(
                "The cluster's active build cannot list its FIX sessions: see `leftfold upgrade`."
            ) from None
    if json:
        return print(msgspec.json.encode({"sessions": statuses}).decode())
    if not statuses:
        return print("No member has a session yet.")
    rows = [COLUMNS, *map(_row, statuses)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths)).rstrip())


def _last_member(statuses: list[SessionStatus]) -> str:
    """Return the member after which the next page begins, or "" for the first page."""
    return statuses[-1].member if statuses else ""


def _row(status: SessionStatus) -> tuple[str, ...]:
    numbers = status.next_in, status.next_out, status.confirmed, status.kept, status.queued
    ends = f"{status.day_ends:%Y-%m-%d %H:%M:%S} UTC" if status.day_ends else "-"
    return status.member, "logged on" if status.is_logged_on else "away", *map(str, numbers), ends
