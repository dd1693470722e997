"""Compares what the visitors have seen with the account's statement, which is the truth.

Until a machine is lost, no attempt may fail. From then on, an HTTP command may: the proxy cannot know
whether it has run. One with a key must then succeed when it is repeated. Nothing else may ever fail.
"""

from bisect import bisect_left
from collections import Counter
from itertools import accumulate

from attrs import frozen

from .visits import Call, Seen


@frozen
class Statement:
    """The references of the deposits, and of the receipts whose result has arrived, in order."""

    deposits: list[str]
    receipts: list[str]


def faults_in(
    seen: Seen, statement: Statement, attempts: list[tuple[str, str]], lost_s: float
) -> dict[str, list]:
    """The cases of each fault that has occurred. A machine was lost at `lost_s`.

    `attempts` has the reference and the key of each effect that a worker has run. One may run twice.
    """
    deposits = statement.deposits
    commands = [call for call in seen.calls if call.way != "query"]
    answered = [call for call in commands if call.answer is not None]
    queries = [call for call in seen.calls if call.way == "query" and call.answer is not None]
    places = {reference: place for place, reference in enumerate(deposits, 1)}
    found = {
        "failed requests": [call for call in seen.calls if _has_failed(call, lost_s)],
        "commands that ran twice": _repeated(deposits),
        "commands that nobody sent": sorted(places.keys() - {call.reference for call in commands}),
        "lost commands": [call for call in answered if call.reference not in places],
        "wrong replies": [
            call for call in answered if places.get(call.reference, call.answer) != call.answer
        ],
        "stale answers": _stale(queries, answered),
        "readers with other events": [
            _difference(reader, events, deposits)
            for reader, events in seen.events.items()
            if events != deposits
        ],
        "errors and gaps of readers": seen.troubles,
        "pages that are behind": [
            page for page, (count, _) in seen.shown.items() if count != len(deposits)
        ],
        "effects that never ran": sorted(places.keys() - dict(attempts).keys()),
        "effects with several keys": _repeated([reference for reference, _ in set(attempts)]),
        "lost results of effects": sorted(places.keys() - set(statement.receipts)),
        "repeated results of effects": _repeated(statement.receipts),
    }
    return {fault: cases for fault, cases in found.items() if cases}


def _has_failed(call: Call, lost_s: float) -> bool:
    if call.ended_s < lost_s or call.way in ("page", "query"):
        return bool(call.failures)
    return call.way == "keyed" and call.answer is None


def _repeated(references: list[str]) -> list[str]:
    return [reference for reference, count in Counter(references).items() if count > 1]


def _stale(queries: list[Call], commands: list[Call]) -> list[Call]:
    """The queries that lack a deposit which was confirmed before they were sent."""
    ends_s = [call.ended_s for call in commands]
    confirmed = [*accumulate((call.answer for call in commands), max, initial=0)]
    return [
        call for call in queries if call.answer[0] < confirmed[bisect_left(ends_s, call.sent_s)]
    ]


def _difference(reader: str, events: list[str], deposits: list[str]) -> str:
    missing = sorted(set(deposits) - set(events))
    return f"{reader} has {len(events)} of {len(deposits)}, lacks {missing[:9]}"
