"""For tests that must wait until a timeout expires, but need something else to happen before it.

No fixed timeout suits them: a long one slows down every run, and a short one fails on a busy machine.
"""

from collections.abc import Callable
from typing import Any

import pytest

from leftfold import BlockingClient, ClientError, Event

TIMEOUTS_S = (0.2, 1.0, 5.0, 30.0)


def with_growing_timeout(check: Callable[[float], object]) -> None:
    """Call `check` with ever longer timeouts until its assertions hold. It must be repeatable."""
    for timeout_s in TIMEOUTS_S[:-1]:
        try:
            check(timeout_s)
        except AssertionError:
            continue
        return
    check(TIMEOUTS_S[-1])


def assert_times_out(
    attempt: Callable[[float], object], error: type[Exception], *patterns: str
) -> None:
    """Assert that `attempt(timeout_s)` gives up with this error, and that its message matches each
    pattern."""

    def check(timeout_s: float) -> None:
        with pytest.raises(ClientError) as raised:
            attempt(timeout_s)
        assert isinstance(raised.value, error)
        for pattern in patterns:
            raised.match(pattern)

    with_growing_timeout(check)


def events_until_silence(client: BlockingClient, count: int, **options: Any) -> list[Event]:
    """The events that arrive until the subscription falls silent, which must be exactly `count`."""
    events: list[Event] = []

    def check(silence_s: float) -> None:
        events[:] = client.events(silence_s=silence_s, **options)
        assert len(events) >= count

    with_growing_timeout(check)
    assert len(events) == count
    return events
