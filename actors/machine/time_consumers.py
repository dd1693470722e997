"""The parts of the state that log time changes: when each next needs a TIME entry, and what that
entry does to it.

`CONSUMERS` is the only list of these parts, so none can have a deadline that no entry serves. Its
order is replicated. An entry with a batch of jobs reaches none of them (machine.py).

A machine has no clock, so time passes only when the leader writes an entry. A *TIME entry* is one
that is written for that purpose. An entry *ahead of requests* has the body `TimersOnly`: it fires
the timers that waiting requests must not overtake.

Each part has a pair of functions below. The parts are clients' sessions, *throttles* (the rates and
pauses of effects), timers, *receipts* (stored replies for idempotency keys), *wills* (commands that
run when a web page has disconnected), and the *sweep* that forgets old data (sweeps.py).
"""

from collections.abc import Callable
from typing import NamedTuple

from attrs import define

from ..app import App
from ..machine_state.state import State
from ..protocol.rules import Rules
from ..protocol.time_bodies import MemoryWait, TimeBody, TimersOnly
from . import sweeps
from .due_timers import DueTimers
from .execution import Executor
from .replay_only.listed_timers import fire_listed
from .requests.web_requests import WebRequests

EXPIRIES_PER_TIMEOUT = 8
"""How often sessions and receipts are expired within one session timeout. They may expire late, so
that many expire together."""


@define(eq=False)
class TimeEntry:
    """The TIME entry that is being applied."""

    body: TimeBody
    app: App
    state: State
    rules: Rules
    executor: Executor
    timers: DueTimers


class Consumer(NamedTuple):
    """One part of the state."""

    deadline_ns: Callable[[State], int | None]
    """Returns the log time at which this part needs an entry, or None if never."""
    pass_time: Callable[[TimeEntry], None]
    may_be_renewed: bool = False
    """Whether a request can keep this part's items alive. An entry ahead of requests then leaves
    them alone."""


def _in_next_expiry(state: State, clock_ns: int | None) -> int | None:
    """Convert a deadline on the session clock to the log time of the first expiry at or after it.
    The *session clock* is log time less `state.jumps_ns`, the time for which no request could be
    served."""
    if clock_ns is None:
        return None
    step_ns = max(1, state.sessions.timeout_ns // EXPIRIES_PER_TIMEOUT)
    return -(-clock_ns // step_ns) * step_ns + state.jumps_ns  # The division rounds up.


def _sessions_deadline_ns(state: State) -> int | None:
    return _in_next_expiry(state, state.sessions.next_check_ns)


def _expire_sessions(entry: TimeEntry) -> None:
    entry.state.sessions.expire(entry.state.clock_ns)


def _throttles_deadline_ns(state: State) -> int | None:
    throttles = state.timers.throttles
    is_throttled = throttles.not_before_ns or throttles.pauses
    return throttles.next_deadline_ns(state.time_ns) if is_throttled else None


def _ease_throttles(entry: TimeEntry) -> None:
    entry.state.timers.throttles.pass_time(entry.state.time_ns)


def _timers_deadline_ns(state: State) -> int | None:
    return state.timers.next_deadline_ns


def _fire_timers(entry: TimeEntry) -> None:
    body, timers = entry.body, entry.timers
    if not entry.rules.timers_ordered:
        fire_listed(timers, body.pace if entry.rules.timers_paced else None)
    elif isinstance(body, TimersOnly):
        timers.fire_for_requests(body)
    elif isinstance(body, MemoryWait):
        timers.fire_during_memory_wait(body.freeing)
    else:
        timers.fire(body.pace)


def _receipts_deadline_ns(state: State) -> int | None:
    receipts = state.receipts
    return _in_next_expiry(state, receipts.next_expiry_ns) if receipts.by_key else None


def _expire_receipts(entry: TimeEntry) -> None:
    entry.state.receipts.expire(entry.state.clock_ns)


def _wills_deadline_ns(state: State) -> int | None:
    clock_ns = state.wills.next_deadline_ns if state.wills.by_owner else None
    return None if clock_ns is None else clock_ns + state.jumps_ns


def _run_wills(entry: TimeEntry) -> None:
    """Run the wills that are due. A will must not overtake the requests that reached the leader
    before its deadline, so the entry says in `wait_ns` how far to stay behind the clock. Under the
    rule `wills_wait_for_queue`, an entry that does not say so runs no wills. The wills get the
    ordinals after those of the entry's timers."""
    wait_ns = entry.body.wait_ns
    if not entry.state.wills.by_owner or (wait_ns is None and entry.rules.wills_wait_for_queue):
        return
    requests = WebRequests(entry.app, entry.state, entry.executor)
    requests.run_wills(len(entry.timers.fired), wait_ns or 0)


def _sweep_deadline_ns(state: State) -> int | None:
    return state.forgetting.swept.time_ns if sweeps.is_unfinished(state) else None


def _continue_sweep(entry: TimeEntry) -> None:
    sweeps.proceed(entry.state)


CONSUMERS = (
    Consumer(_sessions_deadline_ns, _expire_sessions, may_be_renewed=True),
    Consumer(_throttles_deadline_ns, _ease_throttles),
    Consumer(_timers_deadline_ns, _fire_timers),
    Consumer(_receipts_deadline_ns, _expire_receipts, may_be_renewed=True),
    Consumer(_wills_deadline_ns, _run_wills, may_be_renewed=True),
    Consumer(_sweep_deadline_ns, _continue_sweep),
)


def next_deadline_ns(state: State) -> int | None:
    """The log time at which a TIME entry is wanted; None if never."""
    first_ns = None
    for consumer in CONSUMERS:
        deadline_ns = consumer.deadline_ns(state)
        if deadline_ns is not None and (first_ns is None or deadline_ns < first_ns):
            first_ns = deadline_ns
    return first_ns


def pass_time(entry: TimeEntry) -> None:
    """Let each consumer do what is due."""
    is_ahead_of_requests = isinstance(entry.body, TimersOnly)
    for consumer in CONSUMERS:
        if not (is_ahead_of_requests and consumer.may_be_renewed):
            consumer.pass_time(entry)
