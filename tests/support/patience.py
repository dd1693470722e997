"""For tests that must wait until a timeout expires, but need something else to happen before it.

No fixed timeout suits them: a long one slows down every run, and a short one fails on a busy machine.
So they wait for that event with a long one, and only then let the time run out.
"""

import time
from collections.abc import Callable
from itertools import islice
from typing import Any

import pytest

from leftfold import BlockingClient, Event
from leftfold.runtime.client.reconnecting.reconnect import Addresses

LONG_S = 30.0
SHORT_S = 0.2


def assert_times_out(
    attempt: Callable[[float], object],
    error: type[Exception],
    *patterns: str,
    lasting: pytest.MonkeyPatch | None = None,
) -> None:
    """Assert that `attempt(timeout_s)` gives up with this error, and that its message matches each
    pattern. Once the client has tried every address, its clock skips most of the timeout.

    The clock is set back afterwards. A client that outlives the call needs `lasting` to prevent that.
    """
    monotonic, pause_s = time.monotonic, Addresses.pause_s
    skipped_s = next_skip_s = 0.0

    def pause_and_skip(addresses: Addresses) -> float:
        nonlocal skipped_s, next_skip_s
        # A client that was retrying already may skip before the call has set its deadline.
        if monotonic() >= next_skip_s:
            skipped_s, next_skip_s = skipped_s + LONG_S - SHORT_S, monotonic() + SHORT_S
        return pause_s(addresses)

    with pytest.MonkeyPatch.context() as patch, pytest.raises(error) as raised:
        (lasting or patch).setattr(time, "monotonic", lambda: monotonic() + skipped_s)
        patch.setattr(Addresses, "pause_s", pause_and_skip)
        attempt(LONG_S)
    for pattern in patterns:
        raised.match(pattern)


def events_until_silence(client: BlockingClient, count: int, **options: Any) -> list[Event]:
    """The events that arrive until the subscription falls silent, which must be exactly `count`."""
    events = [*islice(client.events(silence_s=LONG_S, **options), count)]
    assert len(events) == count
    assert not [*client.events(silence_s=SHORT_S, **options | {"after": events[-1].position})]
    return events
