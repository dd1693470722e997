"""The list of what a restore forgets, and its summary. docs/operations/restoring.md has the format.

It joins each effect's start with its result, and keeps in memory only the effects in between. Entries
that no log could show are reported as gaps, so that an incomplete list never looks complete.
"""

import time
from collections.abc import Callable, Iterator
from typing import Any

from attrs import Factory, asdict, define, field

from ...actors.effect import is_named_key
from ..history.decoding import Line
from ..history.moment import time_text
from ..terminal.plurals import counted
from .later_logs import LaterLogs

FATES = {
    "runs_again": "pending at that point: run again with the same key",
    "gives_up": "pending at that point, and now past the retry period: the actor gets GaveUp",
    "same_key": "started later with a named key: the same key if started again",
    "new_key": "started later without a named key: may happen TWICE if started again",
}
"""What the restored cluster does with an effect."""


@define(kw_only=True)
class Summary:
    """What has happened after the restored entry, up to entry `last`."""

    after: int
    last: int = 0
    last_time_ns: int | None = None
    """The time of the last entry that could be listed."""
    commands: int = 0
    effects: dict[str, int] = Factory(lambda: dict.fromkeys(FATES, 0))
    posts_sent: int = 0
    posts_received: int = 0
    posts_returned: int = 0
    """Those of the received posts that went back to their senders."""
    returns_received: int = 0
    streams: list[Line] = Factory(list[Line])
    gaps: list[tuple[int, int]] = Factory(list[tuple[int, int]])
    """The first and the last index of each range that could not be listed."""
    warnings: list[str] = Factory(list[str])

    @property
    def is_known(self) -> bool:
        """Whether there is a later log."""
        return self.last > self.after or self.last_time_ns is not None

    def fields(self) -> dict[str, Any]:
        """The summary as plain values."""
        return {"known": self.is_known, **asdict(self)}


def list_forgotten(logs: LaterLogs, restored_ns: int, write: Callable[[Line], object]) -> Summary:
    """Pass each line of the list to `write`. `restored_ns` is the time of the restored entry."""
    summary = Summary(after=logs.index, last=logs.index, warnings=logs.warnings)
    listing = _Listing(summary, restored_ns, write)
    for line in logs.lines():
        listing.take(line)
    listing.finish(logs.last)
    return summary


@define(eq=False)
class _Listing:
    summary: Summary
    restored_ns: int
    write: Callable[[Line], object]
    _unfinished: dict[str, Line] = field(factory=dict[str, Line], init=False)
    _streams: dict[tuple[str, str], Line] = field(factory=dict[tuple[str, str], Line], init=False)

    def take(self, line: Line) -> None:
        """Process the next line of forgotten_worker.py."""
        summary = self.summary
        match line["kind"]:
            case "entry":
                self._note_gap_until(line["index"] - 1)
                summary.last, summary.last_time_ns = line["index"], line["time_ns"]
                summary.commands += line["commands"]
            case "start":
                # Deleting an actor ends its effects without a result, and frees their names.
                if earlier := self._unfinished.pop(line["effect_key"], None):
                    self._write_effect(earlier)
                self._unfinished[line["effect_key"]] = line
            case "end":
                self._write_effect(line | self._unfinished.pop(line["effect_key"], {}))
            case "export" | "import":
                self._streams.setdefault((line["kind"], line["name"]), line)["to"] = line["to"]
            case "warning":
                summary.warnings.append(line["text"])
            case "post_sent":
                summary.posts_sent += 1
                self.write(line)
            case "post_received":
                summary.posts_received += 1
                summary.posts_returned += line["outcome"] == "returned"
                self.write(line)
            case kind:
                assert kind == "return_received", kind
                summary.returns_received += 1
                self.write(line)

    def finish(self, last: int) -> None:
        """Write the rest. The logs are known to go on to entry `last`."""
        self._note_gap_until(last)
        for line in self._unfinished.values():
            self._write_effect(line)
        self.summary.streams = list(self._streams.values())
        for line in self.summary.streams:
            self.write(line)
        self.write({"kind": "summary", **self.summary.fields()})

    def _note_gap_until(self, index: int) -> None:
        if index > self.summary.last:
            self.summary.gaps.append((self.summary.last + 1, index))
            self.summary.last = index

    def _write_effect(self, line: Line) -> None:
        started_ns, give_up_ns = line.pop("started_ns", None), line.pop("give_up_ns", None)
        # Without a start in the list, it was started either before the restored point or in a gap.
        if line["kind"] == "end" and started_ns is not None and started_ns <= self.restored_ns:
            fate = "gives_up" if give_up_ns <= time.time_ns() else "runs_again"
        else:
            fate = "same_key" if is_named_key(line["effect_key"]) else "new_key"
        self.summary.effects[fate] += 1
        line.setdefault("outcome", "unknown")
        line.setdefault("result", None)
        self.write(line | {"kind": "effect", "fate": fate})


def summary_lines(summary: Summary) -> Iterator[str]:
    """The summary for an operator."""
    if not summary.is_known:
        yield (
            f"No log at hand goes beyond entry {summary.after}, so leftfold cannot know what this "
            "restore forgets. If a data directory or a newer backup has survived, name it with --later."
        )
        return
    yield f"This restore forgets the entries after {summary.after}, up to {summary.last}:"
    if summary.last_time_ns is not None:
        yield from (f"  {line}" for line in _counts(summary))
        yield f"Whatever happened after {time_text(summary.last_time_ns)} is unknown."
    for first, last in summary.gaps:
        yield f"The list is INCOMPLETE: no usable log has entries {first} to {last}."
    yield from summary.warnings


def _counts(summary: Summary) -> Iterator[str]:
    yield counted(summary.commands, "command")
    for fate, count in summary.effects.items():
        if count:
            yield f"{counted(count, 'effect')} {FATES[fate]}"
    if summary.posts_sent:
        yield f"{counted(summary.posts_sent, 'post')} sent, which other clusters may have applied"
    if summary.posts_received:
        yield f"{counted(summary.posts_received, 'post')} received, to be imported again"
    if summary.posts_returned:
        yield (
            f"{summary.posts_returned:,} of them returned to the sender, and would be both "
            "refunded and credited if accepted now"
        )
    if summary.returns_received:
        yield f"{counted(summary.returns_received, 'post')} that this cluster had sent and got back"
    for stream in summary.streams:
        start = stream["from"] or "its start"
        yield f"{stream['kind']} {stream['name']!r}: from {start} to {stream['to']}"
