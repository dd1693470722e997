"""A log in which commands arrive in every way, and end in every way."""

import warnings
from contextlib import suppress

import arrivals
from arrivals import FAIL, REJECT, Counter

from leftfold import GaveUp, Rejected
from leftfold.actors.post import EncodedCommand, by_name
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.system_messages import system_requests, web_requests
from leftfold.testing import CommandFailed, Folded, carry

NAME = "arrivals:app"
OUTCOMES = "OK", "REJECTED", "FAILED"
STEPS = [
    *(("client", "Counter.add", status) for status in OUTCOMES),
    ("client", "Counter.add", "DUPLICATE"),
    ("client", None, "FORBIDDEN"),
    *(("idempotency_key", "Counter.add", status) for status in OUTCOMES),
    ("idempotency_key", "Counter.add", "DUPLICATE"),
    ("idempotency_key", "Counter.add", "KEY_REUSED"),
    *(("import", "Counter.add", status) for status in OUTCOMES),
    ("internal", "ImportMessage", "OK"),
    ("import", "Counter.steal", "BAD_REQUEST"),
    ("import", None, "BAD_REQUEST"),
    ("client", "Counter.later", "OK"),
    *[("internal", "SetWill", "OK")] * 3,
    *(("timer", "Counter.ring", status) for status in (*OUTCOMES, "OK")),
    *(("on_leave", "Counter.add", status) for status in OUTCOMES),
    *(
        step
        for status in OUTCOMES
        for step in (("client", "Counter.fetch", "OK"), ("effect", "Fetch", status))
    ),
    ("client", "Counter.fetch", "OK"),
    ("internal", "GiveUpEffect", "OK"),
    ("effect", "Fetch", "OK"),
    *(("post", "Counter.add", status) for status in OUTCOMES),
    *[("client", "Counter.forward", "OK")] * 2,
    ("returned_post", "Counter.add", "REJECTED"),
    ("returned_post", "Counter.add", "FAILED"),
    ("client", "Counter.forward", "OK"),
    ("client", "Counter.close", "OK"),
    ("returned_post", "Counter.add", "FAILED"),
    *[("client", "Counter.announce", "OK")] * 3,
    ("client", "Counter.daily", "OK"),
    ("schedule", "Counter.ring", "OK"),
]
"""How each arrived, its message and its status."""


def arrivals_log() -> Folded:
    """The steps that succeed add 1, 10, 100 and so on to the counter "a"."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "W202")  # It rejects timers and results on purpose.
        return _write()


def _write() -> Folded:
    fold, other = Folded(arrivals.app), Folded(arrivals.app)
    counter, ask = fold.at(Counter, "a", caller="ann"), fold.ask_system

    def encoded(n: int, key: bytes = b"a") -> EncodedCommand:
        message = Counter.add(n)
        message_id, body = fold.app.encode(message)
        return EncodedCommand("str", key, message_id, 0, body)

    def take(position: int, **content: object) -> None:
        previous = str(position - 1) if position > 1 else ""
        ask(system_requests.ImportMessage("stream", previous, str(position), 0, **content))

    for n in (1, REJECT, FAIL):
        with suppress(Rejected, CommandFailed):
            counter.add(n)
    fold.apply(EntryKind.COMMANDS, fold.log[-1].body)
    with suppress(CommandFailed):
        ask(system_requests.Denied("the token may only read"))

    for key, fingerprint, n in ((1, 1, 10), (2, 2, REJECT), (3, 3, FAIL), (1, 1, 10), (1, 4, 7)):
        ask(web_requests.RunOnce(bytes([key] * 16), bytes([fingerprint] * 16), 9, encoded(n)))

    for position, n in ((1, 100), (2, REJECT), (3, FAIL), (3, FAIL)):
        take(position, command=by_name(encoded(n), type(Counter.add(n))))
    take(4, command=EncodedCommand("str", b"a", 0, 0, b"Counter.steal\0\x80"))
    take(5, unreadable="it is not JSON")

    counter.later([1_000, REJECT, FAIL, 10_000])
    for owner, n in enumerate((100_000, REJECT, FAIL)):
        ask(web_requests.SetWill(bytes([owner] * 8), 0, encoded(n)))
    fold.time_ns += 10**9
    fold.apply(EntryKind.TIME, b"")

    for result in (1_000_000, REJECT, FAIL, GaveUp()):
        counter.fetch()
        with suppress(CommandFailed):
            fold.finish(fold.effects[0], result)

    for n in (5, REJECT, FAIL):
        other.at(Counter, "b").forward("this", n)
    carry(clusters := {"this": fold, "other": other})
    counter.forward("other", REJECT)
    counter.forward("other", FAIL)
    carry(clusters)
    fold.at(Counter, "gone").forward("other", REJECT)
    fold.at(Counter, "gone").close()
    carry(clusters)

    for to in (None, ["ben", "ann"], []):
        counter.announce(to)
    counter.daily(10_000_000)
    fold.advance(seconds=86_400)
    return fold
