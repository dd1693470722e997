"""The wording of a supervisor's events, for `leftfold run` and for the replicas of `leftfold up`.

The supervisor is the process that starts and monitors a replica's four processes. It reports what
happens as *events*, each a name with fields. These have nothing to do with the events that actors
emit. An event that has no wording here is shown as JSON, so none is lost.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from traceback import format_list
from typing import Any

import msgspec

from ...actors.protocol.failure import Code
from ...actors.protocol.plain_text import one_line
from ...runtime.metrics.slow_events import SlowEvent, latest_events
from ...runtime.replica.config import MIB
from ...runtime.replica.out_of_memory import ending_of
from ...runtime.supervisor.stalls import SLICE, message_name
from ..terminal.log_lines import ERROR, INFO, NOTICE, WARNING

FRAMES_HEADER = "The handler's stack (most recent call last):\n"
"""The heading of a handler's stack. It differs from Python's usual one, so that a search of the
output for "Traceback" finds only real crashes.
"""
SLOW_SHOWN = 5
LOGGING_LEVELS = {"WARNING": WARNING, "ERROR": ERROR, "CRITICAL": ERROR}


def messages_of(event: str, fields: dict[str, Any], directory: Path) -> Iterator[tuple[str, int]]:
    """Yield what to say about an event of the replica in `directory`, each text with its level."""
    match event:
        case "starting":
            if fields["generation"] > 1:
                yield f"Starting, generation {fields['generation']}.", INFO
        case "died":
            process, how = fields["process"], ending_of(fields["status"])
            yield f"The {process} process {how}; all four are restarting from the log.", WARNING
        case "overrun":
            yield from _overrun(fields)
        case "slow":
            slow = msgspec.convert(fields, SlowEvent)
            remedy = f" To see why: {slow.remedy(directory)}" if slow.remedy(directory) else ""
            yield f"Slow: {slow.sentence()}.{remedy}", NOTICE
        case "draining":
            remedy = "Press Ctrl-C again to stop immediately."
            yield f"Stopping: finishing the commands that were accepted. {remedy}", INFO
        case "snapshot":
            size, seconds = fields["bytes"] / MIB, fields["seconds"]
            yield f"Snapshot of entry {fields['index']}: {size:.1f} MiB in {seconds:.1f} s.", INFO
        case "stopped":
            yield "Stopped.", INFO
        case "warning":
            yield fields["sentence"], WARNING
        case "notice":
            yield fields["sentence"], NOTICE
        case "output" if "position" in fields:
            level = LOGGING_LEVELS.get(fields["level"], INFO)
            yield f"{fields['process']}: {fields['line']} {_origin(fields)}", level
        case "output":
            yield f"{fields['process']}: {fields['line']}", INFO
        case "lost":
            count = fields["events"]
            yield f"{count} messages were dropped: the output could not keep up.", WARNING
        case "role":
            leader = f"replica {fields['leader']} leads" if fields["leader"] else "no leader"
            yield f"{fields['role'].capitalize()} in term {fields['term']}; {leader}.", INFO
        case "handler_failed":
            yield traceback_text(fields, directory), WARNING
        case "breakpoint":
            yield breakpoint_text(fields, directory), WARNING
        case "quarantined":
            yield from _quarantined(fields, directory)
        case "parked":
            yield fields["error"], ERROR
        case "failed":
            yield f"leftfold: {fields['error']}", ERROR
        case _:
            yield f"{event} {json.dumps(fields, default=str)}", INFO


def _origin(record: dict[str, Any]) -> str:
    """Where a handler's log record comes from, as in `(at 12.0, Account 'ann', for bob)`."""
    parts = [f"at {record['position']}"]
    if record["key"] is not None:
        parts.append(f"{record['actor']} {record['key']!r}")
    if record["caller"]:
        parts.append(f"for {record['caller']}")
    return f"({', '.join(parts)})"


def _overrun(fields: dict[str, Any]) -> Iterator[tuple[str, int]]:
    """Word the event that the app's code has run for longer than its budget. That code is a query,
    a command's handler, a slice of the preparation for a release, or the entry that changes the
    build.
    """
    position = f"{fields.get('index')}.{fields.get('ordinal')}"
    what = "A query" if fields.get("query") else f"The handler at {position}"
    running = f"has been running for more than {fields['budget_ms']} ms"
    stack = fields["stack"].rstrip()
    if fields.get("is_preparation"):
        yield f"{SLICE} {running}. Its stack:\n{stack}", WARNING
        return
    if fields.get("is_build_change"):
        what = f"Entry {fields['index']}"
    yield f"{what} ({message_name(fields)}) {running}. Its stack:\n{stack}", WARNING
    if fields["replaying"] and not fields.get("is_build_change"):
        remedy = f"stop the replica and start with --skip {position} to skip the command"
        waiting = "The log is being replayed, and no client is served until that finishes."
        yield f"{waiting} If it never does, {remedy}.", WARNING


def _quarantined(fields: dict[str, Any], directory: Path) -> Iterator[tuple[str, int]]:
    for message in quarantine_lines(fields, new=True):
        yield message, WARNING
    if fields["ended"]:
        yield "Quarantined actors are back in service.", NOTICE
    if not fields["new"]:
        return
    newest = fields["newest"][0]
    command = f"leftfold replay {directory} --to {newest['index']}.{newest['ordinal']} --pdb"
    effect = "They refuse commands and keep their state; all other actors continue."
    yield f"{effect} To investigate: {command}", INFO


def quarantine_lines(report: dict[str, Any] | None, *, new: bool = False) -> Iterator[str]:
    """Yield a line for each quarantined actor in the logic process's report, newest first. With
    `new`, list only the actors that the report counts as new.
    """
    if report is None:
        return
    count = report["new"] if new else report["count"]
    records = report["newest"][:count]
    for record in records:
        where = f"{record['index']}.{record['ordinal']}"
        code = record["code"]
        # These two codes say that results have differed, and not that a handler has failed.
        differs = code in (Code.DIFFERENT, Code.DIFFERENT_STATES)
        what = f"at {where}" if differs else f"{record['handler']} failed at {where}"
        if new and code == Code.DIFFERENT_STATES:  # The next entry usually settles the state.
            code = f"{Code.DIFFERENT} once all have the leader's state, {code} until then"
        yield (
            f"{record['actor']} {record['key']!r} is quarantined: {what}: {one_line(record['error'])} "
            f"({code})"
        )
    if count > len(records):
        yield f"{count - len(records)} more actors are quarantined."


def slow_lines(status: dict[str, Any], directory: object) -> Iterator[str]:
    """Yield the latest entries of the slow log, and how to look into the longest call among
    them."""
    events = latest_events(status, SLOW_SHOWN)
    for event in events:
        yield f"slow: {event.line()}"
    if calls := [event for event in events if event.remedy(directory)]:
        yield f"to see why: {max(calls, key=lambda call: call.took_ms).remedy(directory)}"


def breakpoint_text(fields: dict[str, Any], directory: object) -> str:
    """Return what the replica prints for a `breakpoint` event."""
    skipped = f"A replica does not stop at the breakpoint() in {fields['place']}."
    if fields["position"] is None:
        return f"{skipped} Queries are not in the log: to stop there, run this one in a Folded."
    command = f"leftfold replay {directory} --to {fields['position']} --pdb"
    return f"{skipped} To stop there, type `c` in: {command}"


def traceback_text(failure: dict[str, Any], directory: object) -> str:
    """Return what the replica prints for a `handler_failed` event."""
    where = f"{failure['index']}.{failure['ordinal']}"
    outcome = (
        "rolled back and parked (`leftfold parked`)" if failure["is_parked"] else "rolled back"
    )
    count = f"; it has failed {failure['count']:,} times" if failure["count"] > 1 else ""
    # A method's name is `Class.method`. A handler without a dot is a function, which has no actor.
    actor = f", for {failure['actor']} {failure['key']!r}," if "." in failure["handler"] else ""
    frames = format_list([(file, line, name, None) for file, line, name in failure["stack"]])
    return (
        f"{failure['handler']} failed at {where}{actor} and was "
        f"{outcome}{count}.\n"
        + "".join([FRAMES_HEADER, *frames] if frames else [])
        + f"{one_line(failure['error'])} ({failure['code']})\n"
        f"To debug it: leftfold replay {directory} --to {where} --pdb"
    )
