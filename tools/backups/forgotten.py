"""Lists and summarizes what a restore forgets. docs/operations/restoring.md has the format.

A restore takes the cluster back to an earlier entry, but the outside world has seen what came after
it. That includes *effects* (work that a worker has done for an actor, such as an HTTP call),
*posts* (commands to and from other clusters), and exported or imported streams. If a later log has
survived, forgotten_worker.py replays it, and this module turns that worker's lines into the list.

Each effect's start is joined with its result, and only the effects that have started but not ended
are kept in memory. Entries that no log could show are reported as gaps, so that an incomplete list
never looks complete.
"""

import time
from collections.abc import Callable, Iterator
from typing import Any

import msgspec
from attrs import Factory, asdict, define, field

from ...actors.effect import is_named_key
from ..history.moment import time_text
from ..terminal.plurals import counted
from .forgotten_lines import (
    EffectEvent,
    EntryDone,
    Fate,
    PostReceived,
    PostSent,
    Release,
    ReplayWarning,
    ReturnReceived,
    StreamMoved,
    WorkerLine,
    encode_line,
)
from .later_logs import LaterLogs

FATES: dict[Fate, str] = {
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
    """The index of the entry to which the cluster is restored."""
    last: int = 0
    last_time_ns: int | None = None
    """The time of the last entry that could be listed."""
    commands: int = 0
    effects: dict[Fate, int] = Factory(lambda: dict.fromkeys(FATES, 0))
    effects_revived: int = 0
    """The effects that run again, although they had been cancelled, given up or deleted since."""
    posts_sent: int = 0
    posts_received: int = 0
    posts_returned: int = 0
    """The received posts that went back to their senders."""
    returns_received: int = 0
    streams: list[dict[str, Any]] = Factory(list[dict[str, Any]])
    releases: list[dict[str, Any]] = Factory(list[dict[str, Any]])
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


def list_forgotten(logs: LaterLogs, restored_ns: int, write: Callable[[bytes], object]) -> Summary:
    """Pass each line of the list to `write`. `restored_ns` is the time of the restored entry."""
    summary = Summary(after=logs.index, last=logs.index, warnings=logs.warnings)
    listing = _Listing(summary, restored_ns, write)
    for line in logs.lines():
        listing.take(line)
    listing.finish(logs.last)
    return summary


@define(eq=False)
class _Listing:
    """The list while it is being written."""

    summary: Summary
    restored_ns: int
    write: Callable[[bytes], object]
    _unfinished: dict[str, EffectEvent] = field(factory=dict[str, EffectEvent], init=False)
    """The first event of each effect that has not ended, with the outcome so far."""
    _streams: dict[tuple[type, str], StreamMoved] = field(
        factory=dict[tuple[type, str], StreamMoved], init=False
    )
    """All moves of each stream, merged into one line, by the line's class and the stream's name."""

    def take(self, line: WorkerLine) -> None:
        """Process the next line of forgotten_worker.py."""
        summary = self.summary
        match line:
            case EntryDone():
                self._note_gap_until(line.index - 1)
                summary.last, summary.last_time_ns = line.index, line.time_ns
                summary.commands += line.commands
            case EffectEvent():
                self._take_effect(line)
            case StreamMoved():
                merged = self._streams.setdefault((type(line), line.name), line)
                merged.end = line.end
            case Release():
                summary.releases.append(msgspec.to_builtins(line))
                self.write(encode_line(line))
            case ReplayWarning():
                summary.warnings.append(line.text)
            case PostSent():
                summary.posts_sent += 1
                self.write(encode_line(line))
            case ReturnReceived():
                summary.returns_received += 1
                self.write(encode_line(line))
            case PostReceived():
                summary.posts_received += 1
                if line.outcome == "returned":
                    summary.posts_returned += 1
                self.write(encode_line(line))

    def finish(self, last: int) -> None:
        """Write the rest. The logs are known to go on to entry `last`."""
        self._note_gap_until(last)
        for event in self._unfinished.values():
            self._write_effect(event)
        self.summary.streams = msgspec.to_builtins(list(self._streams.values()))
        for stream in self.summary.streams:
            self.write(encode_line(stream))
        self.write(encode_line({"kind": "summary", **self.summary.fields()}))

    def _note_gap_until(self, index: int) -> None:
        """Record the entries after the last listed one, up to `index`, as a gap, if there
        are any."""
        if index > self.summary.last:
            self.summary.gaps.append((self.summary.last + 1, index))
            self.summary.last = index

    def _take_effect(self, event: EffectEvent) -> None:
        """Merge an event into the first one of its effect, and write the effect's line once it
        ends."""
        effect, key = event.effect, event.effect.effect_key
        # A second start with the same key means that the earlier effect has ended in a gap.
        if event.stage == "start" and key in self._unfinished:
            self._write_effect(self._unfinished.pop(key))
        first = self._unfinished.setdefault(key, event)
        if effect.outcome != "unknown":
            first.effect.outcome, first.effect.result = effect.outcome, effect.result
            # The list has no start of this effect, only a change such as a worker taking it. The
            # time of its outcome is of more interest than that.
            if first.stage == "change":
                first.effect.position, first.effect.time_ns = effect.position, effect.time_ns
        if event.stage == "end":
            self._write_effect(self._unfinished.pop(key))

    def _write_effect(self, first: EffectEvent) -> None:
        """Decide what the restored cluster will do with an effect, and write the effect's line.

        An effect's key lets its receiver recognize a repetition. If the app has *named* the key, an
        effect that is started again has the same key. Any other key may differ the second time.
        """
        effect, period = first.effect, first.period
        # `period` is the effect's retry period, which the worker gives only if it has not seen the
        # effect's start. Such an effect was started either before the restored point, so that the
        # restored cluster still has it, or later, in a gap.
        if period is not None and period.started_ns <= self.restored_ns:
            effect.fate = "gives_up" if period.give_up_ns <= time.time_ns() else "runs_again"
        else:
            effect.fate = "same_key" if is_named_key(effect.effect_key) else "new_key"
        self.summary.effects[effect.fate] += 1
        was_stopped = effect.outcome in ("abandoned", "removed")
        if was_stopped and effect.fate == "runs_again":
            self.summary.effects_revived += 1
        self.write(encode_line(effect))


def summary_lines(summary: Summary) -> Iterator[str]:
    """Yield the summary as lines for an operator."""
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
    for release in summary.releases:
        migrations = ", ".join(release["migrations"])
        which_ran = f", which ran {migrations}" if migrations else ""
        yield (
            f"the release of build {release['build']} at entry {release['index']}, of "
            f"{time_text(release['time_ns'])}{which_ran}"
        )
    for fate, count in summary.effects.items():
        if count:
            yield f"{counted(count, 'effect')} {FATES[fate]}"
    if summary.effects_revived:
        yield (
            f"{counted(summary.effects_revived, 'pending effect')} STOPPED later, which a worker "
            "will run unless you stop it again"
        )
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
