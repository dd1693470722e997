"""The failover rule that both clients and the web server share."""

import errno

import pytest

from leftfold.runtime.client.reconnecting import failover
from leftfold.runtime.client.reconnecting.failover import RETRIES_MAX, Ban, Redirect, Retry, TryNext
from leftfold.runtime.client.reconnecting.reconnect import Addresses
from leftfold.runtime.client.refusals import (
    DISK_FULL,
    DRAINING,
    NOT_LEADER,
    NOT_READY,
    REFUSAL_REASONS,
)
from leftfold.runtime.protocol.client_frames import Error, ProtocolError, Refused

LEADER = "127.0.0.3:7700"
A, B, C = (("127.0.0.1", 7700), ("127.0.0.2", 7700), ("127.0.0.3", 7700))


@pytest.mark.parametrize(
    ("reason", "hint", "has_alternatives", "retries", "decision"),
    [
        (NOT_LEADER, LEADER, True, 0, Redirect(REFUSAL_REASONS[NOT_LEADER], LEADER)),
        (NOT_LEADER, LEADER, False, 0, Redirect(REFUSAL_REASONS[NOT_LEADER], LEADER)),
        (NOT_LEADER, "", True, 0, Redirect(REFUSAL_REASONS[NOT_LEADER], "")),
        (NOT_LEADER, "", False, 99, Retry()),
        (DRAINING, "", True, 0, TryNext(REFUSAL_REASONS[DRAINING])),
        (DRAINING, "", False, 99, Retry()),
        (NOT_READY, "", True, RETRIES_MAX - 1, Retry()),
        (NOT_READY, "", True, RETRIES_MAX, TryNext(REFUSAL_REASONS[NOT_READY])),
        (NOT_READY, "", False, 99, Retry()),
        (DISK_FULL, "/data is full", True, 0, Retry()),
        (DISK_FULL, "/data is full", True, RETRIES_MAX, TryNext("/data is full")),
        (DISK_FULL, "/data is full", False, 99, Retry()),
        (77, "", True, 0, Retry()),
        (77, "", True, RETRIES_MAX, TryNext("the replica refused (reason 77)")),
    ],
)
def test_the_decision_after_a_rejection(
    reason: int, hint: str, has_alternatives: bool, retries: int, decision: object
) -> None:
    frame = Refused(reason, 3, bytes(16), 1, hint)
    actual = failover.on_rejection(frame, has_alternatives=has_alternatives, retries=retries)
    assert actual == decision


@pytest.mark.parametrize(("code", "kind"), [(1, TryNext), (2, Ban), (3, Ban), (4, TryNext)])
def test_the_decision_after_an_error_frame(code: int, kind: type) -> None:
    assert failover.on_error(Error(code, "text")) == kind("text")


@pytest.mark.parametrize(
    ("error", "decision"),
    [
        (TimeoutError(), TryNext("no answer in time", timed_out=True)),
        (ConnectionResetError(errno.ECONNRESET, "reset"), failover.Closed("reset")),
        (ProtocolError("a frame of 3 bytes"), TryNext("a frame of 3 bytes")),
    ],
)
def test_the_decision_after_an_exception(error: Exception, decision: TryNext) -> None:
    assert failover.on_exception(error) == decision


@pytest.mark.parametrize(
    ("departure", "following"),
    [
        (Redirect("", LEADER), [C, A, B]),
        (Redirect("", ""), [B, C, A]),
        (TryNext("closed"), [B, C, A]),
        (TryNext("silent", timed_out=True), [B, C, B]),
        (Ban("another cluster"), [B, C, B]),
    ],
)
def test_a_departure_determines_the_next_addresses(
    departure: failover.Departure, following: list[tuple[str, int]]
) -> None:
    addresses = Addresses([A, B, C])
    assert addresses.next(0.0)[0] == A
    failover.depart(addresses, departure, 0.0)
    for expected in following:
        assert addresses.next(0.0)[0] == expected
        failover.depart(addresses, failover.CLOSED, 0.0)
