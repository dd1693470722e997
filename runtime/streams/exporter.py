"""Writes a cluster's events to a *sink*, such as a stream, a table or a file, exactly once and in
order.

The sink itself records the progress: on each connection it is asked where it *ends*, which is the
position of its last event. Each write names the end that it expects, and fails if the sink has
another. So exporter, sink and leader may die at any time, and two exporters never write the same
event.

A cluster keeps events only for a while. The position up to which it has discarded them is its
*floor*. An export's *hold* is a position after which the cluster retains all events, and the
exporter moves it forward as the sink fills. The hold only follows the sink, which is the source of
truth. The one exception is a file whose events have all been rotated away: it is taken to end where
the hold says.

The exporter exits with the reason, and an operator decides where to resume, in three cases: events
are missing, even at the first start; a table or a file has been emptied; or the sink ends with an
event that this cluster never emitted.

An event's *position* is (index, ordinal, number): its entry in the log, its command within that
entry, and its number within that command. BEFORE_ALL is the position before the first event. A
*post* is a command for another cluster, and is exported like an event.

On each connection to the sink, `_resume` finds the position to continue from, and `_export` then
reads, converts and writes batches. `SinkMoved` says that the sink has another end than expected,
and makes the export start over from `_resume`. Three positions are in play:

    _end             the last record that the sink has
    position         how far the sink is complete, counting the events that were left out
    _hold_position   where the cluster's hold is; it follows `position` about once a second
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import ceil
from shlex import quote
from typing import TypeVar

from attrs import define, field

from ...actors.limits import HOLD_BYTES, NO_LIMIT, SECOND_NS
from ...actors.machine_state.streams import Hold, SinkEnd
from ...actors.post import is_hold_of_posts
from ...actors.protocol.slot_layout import RawEvent, events_of
from ...actors.system_messages.system_requests import (
    Events,
    KeepHold,
    ReadEvents,
    ReadFormerClasses,
    ReadOverview,
)
from ..client.service_client import Outage, Poll, ServiceClient
from ..errors import OperatorError
from ..protocol.client_frames import BEFORE_ALL, Position
from .read_ahead import ReadAhead
from .records import EventRecords, Record, position_text
from .stream import (
    EndUnknown,
    HasLocks,
    Rotates,
    Sink,
    SinkMoved,
    SinkWarning,
    Unacceptable,
    keep_open,
)

T = TypeVar("T")

RENEW_S = 1.0
"""The interval at which the hold is moved, and at which an idle sink is checked for still having
the same end."""
RENEW_BYTES = 1 << 20
"""The hold is also moved after this many bytes, which the replicas can then free."""
STALLED_S = 60.0
"""The longest interval at which the hold of an export that makes no progress is renewed."""
SLOW_S = 3.0
"""The operator is told when a sink takes longer than this to answer."""
STOP_S = 2.0
"""How long a stopping exporter tries to move its hold."""


@define(eq=False)
class Exporter:
    """One export. `record_of` returns None for the events that are left out."""

    cluster: ServiceClient
    sink: Sink
    record_of: Callable[[RawEvent], Record | None]
    hold_name: str
    hold_bytes_max: int = NO_LIMIT
    hold_age_max_ns: int = NO_LIMIT
    after: Position = BEFORE_ALL
    """The operator has chosen to skip the events up to here."""
    accept_gap: bool = False
    """Whether to also skip the events that are no longer retained at startup."""
    once: bool = False
    """Exit when the sink has all events."""
    written: int = field(default=0, init=False)
    position: Position = field(default=BEFORE_ALL, init=False)
    """The position up to which the sink is complete. It is beyond the sink's last record if the
    events after that were left out."""
    _end: SinkEnd | None = field(default=None, init=False)
    """The last record in the sink, or None while the sink is empty."""
    _hold_position: Position = field(default=BEFORE_ALL, init=False)
    _ahead: ReadAhead = field(factory=ReadAhead, init=False)
    """The events that were read from the cluster, and not written yet."""
    _unreleased_bytes: int = field(default=0, init=False)
    """The bytes of the events that were read since the hold was last due to move."""
    _is_synced: bool = field(default=False, init=False)
    """Whether `position` was determined for the current `_end`."""
    _changing_hold: asyncio.Lock = field(factory=asyncio.Lock, init=False)

    async def run(self) -> None:
        """Export, until the task is cancelled. Raises OperatorError."""
        outage = self.cluster.outage_of(self.sink.location)
        renewing = asyncio.create_task(self._renew_while_stalled())
        try:
            await keep_open(self.sink, outage, lambda: self._export(outage), writing=True)
        except asyncio.CancelledError:
            renewing.cancel()
            # Move the hold a last time, so that the cluster can free what the sink already has.
            if self.written and self._is_synced and self.position != self._hold_position:
                with suppress(TimeoutError, OperatorError):
                    await asyncio.wait_for(self._move_hold(), STOP_S)
            raise
        finally:
            renewing.cancel()

    async def _renew_while_stalled(self) -> None:
        """Keep the hold from expiring while events wait for the sink. This does not use the sink,
        which may have been unreachable since the start."""
        previous_hold = None
        while True:
            await asyncio.sleep(min(STALLED_S, self.hold_age_max_ns / SECOND_NS / 8))
            # The export's main task meets the same error, and ends with it.
            with suppress(OperatorError):
                async with self._changing_hold:
                    overview = await self.cluster.query(ReadOverview())
                    hold = overview.holds.get(self.hold_name)
                    has_backlog = bool(overview.held_bytes.get(self.hold_name))
                    # The export is stalled if events wait, and yet its hold has not changed since
                    # the previous check. Renewing the hold leaves it at its position.
                    if (
                        hold is not None
                        and hold == previous_hold
                        and has_backlog
                        and not hold.dropped
                    ):
                        await self._keep_hold(hold.position, hold.sink_end)
                    previous_hold = hold

    async def _export(self, outage: Outage) -> None:
        """Export over one connection to the sink. This returns only if `once` is set."""
        await self._resume()
        poll, renew_s = Poll(), time.monotonic() + RENEW_S
        wait_s = 0.0
        while True:
            was_empty = self._end is None
            has_written = await self._write_batch(wait_s)
            outage.end()
            is_done = self.once and not has_written
            is_due = time.monotonic() >= renew_s or self._unreleased_bytes >= RENEW_BYTES
            # Check the sink's end and move the hold: before exiting, when that is due, and after
            # the first write to an empty sink.
            was_first_write = was_empty and self._end is not None
            if is_done or is_due or was_first_write:
                renew_s, self._unreleased_bytes = time.monotonic() + RENEW_S, 0
                actual_end = await self._await_sink(self.sink.end())
                if not _is_same_end(actual_end, self._end):
                    raise SinkMoved
                if self.position != self._hold_position:
                    await self._move_hold()
            if is_done:
                return
            await poll.wait(found_work=has_written)
            wait_s = 0.0 if self.once else max(0.0, renew_s - time.monotonic())

    async def _write_batch(self, wait_s: float) -> bool:
        """Write the next batch of events, and return whether there were any. The cluster may wait
        for `wait_s` for the first event."""
        if not self._ahead.has_events_after(self.position):
            await self._read_ahead(wait_s)
        batch = self._ahead.take_batch()
        records: list[Record] = []
        position = self.position
        for event in batch:
            try:
                record = self.record_of(event)
            except OperatorError:
                if records:
                    # Write all earlier events first, so that the operator can skip just this one
                    # with --after.
                    break
                # This code may lack the event's class. Try once more with the cluster's description
                # of it. If that fails too, the error ends the export.
                await self._learn_missing_classes()
                record = self.record_of(event)
            position = event.position
            if record is not None:
                records.append(record)
        if records:
            await self._append(records)
        self.position = position
        return bool(batch)

    async def _read_ahead(self, wait_s: float) -> None:
        """Read the events after `position` into `_ahead`. They arrive as a *run*: many encoded
        events in one string of bytes."""
        events = await self._read(self.position, wait_s)
        if events.floor > self.position:
            # The next events are gone. That is no gap if another exporter has written them.
            if not _is_same_end(await self.sink.end(), self._end):
                raise SinkMoved
            raise await self._gap_error()
        self._ahead.fill(events.run)
        self._unreleased_bytes += len(events.run)

    async def _await_sink(self, request: Awaitable[T]) -> T:
        """Await a request to the sink, and say so if that takes long."""
        has_reported = False

        async def report() -> None:
            nonlocal has_reported
            cause = await self.sink.cause_of_delay() if isinstance(self.sink, HasLocks) else ""
            cause = cause or f"no answer within {SLOW_S:g} s"
            self.cluster.report("warning", f"Waiting for {self.sink.location}: {cause}.")
            has_reported = True

        reports: list[asyncio.Task[None]] = []
        loop = asyncio.get_running_loop()
        timer = loop.call_later(SLOW_S, lambda: reports.append(loop.create_task(report())))
        try:
            answer = await request
        finally:
            for pending in (timer, *reports):
                pending.cancel()
        if has_reported:
            self.cluster.report("info", f"{self.sink.location} has answered.")
        return answer

    async def _read(self, after: Position, wait_s: float = 0.0) -> Events:
        """Read the next events. Afterwards, refresh the ids that the log has assigned to classes,
        so that they cover any new build that has emitted these events."""
        events = await self.cluster.query(
            ReadEvents(after, private=True, wait_ms=ceil(wait_s * 1e3), read_ahead=True)
        )
        if events.run and isinstance(self.record_of, EventRecords):
            await self.record_of.ids.refresh(self.cluster)
        return events

    async def _learn_missing_classes(self) -> None:
        """Ask the cluster to describe the classes that this code may lack."""
        if isinstance(self.record_of, EventRecords):
            self.record_of.former = await self.cluster.query(ReadFormerClasses(with_active=True))

    async def _append(self, records: list[Record]) -> None:
        """Write records to the sink. If it rejects one permanently, find that one by bisection,
        write all records before it, and raise OperatorError."""
        try:
            self._end = await self._await_sink(self.sink.append(records, self._end))
        except SinkWarning as warning:
            self.cluster.report("warning", str(warning))
            await self._append(records)
        except Unacceptable as refusal:
            if len(records) == 1:
                position = position_text(records[0].position)
                raise OperatorError(
                    f"{self.sink.location} cannot take event {position}: {refusal}. It has all "
                    "earlier events. Change the sink or the --format, or leave the event out "
                    f"with --after {position}."
                ) from None
            await self._append(records[: len(records) // 2])
            await self._append(records[len(records) // 2 :])
        else:
            self.written += len(records)
            self.position = records[-1].position

    async def _resume(self) -> None:
        """Find out where to resume, and move the hold there."""
        self._is_synced = False
        overview = await self.cluster.query(ReadOverview())
        hold = overview.holds.get(self.hold_name)
        # `former_end` is the latest end that this process or the hold remembers.
        end_in_hold = None if hold is None else hold.sink_end
        remembered_ends = [end for end in (self._end, end_in_hold) if end is not None]
        former_end = max(remembered_ends, key=lambda end: end.position, default=None)
        self._end = await self._find_end(former_end)
        # The first post to another cluster creates the hold of its export. So if there is no hold,
        # no post was among the events that are gone, and skipping them loses nothing.
        has_no_posts = is_hold_of_posts(self.hold_name) and self._is_first_export(hold)
        self.position = max(self.after, await self._position_of(hold))
        await self._move_hold(accept_gap=has_no_posts or self.accept_gap)
        self.accept_gap, self._is_synced = False, True
        if self._end is None and former_end is not None:
            self.cluster.report(
                "warning",
                f"{self.sink.location} is empty, although it had the events up to "
                f"{position_text(former_end.position)}. It is refilled with those after "
                f"{position_text(self.position)}.",
            )

    def _is_first_export(self, hold: Hold | None) -> bool:
        """Whether this export has never run, and is to begin with the first event."""
        return hold is None and self._end is None and self.after == BEFORE_ALL

    async def _find_end(self, former_end: SinkEnd | None) -> SinkEnd | None:
        """Return where the sink ends, or where it ended before its last events were rotated
        away."""
        end = await self._await_sink(self.sink.end())
        if former_end is None or not isinstance(self.sink, Rotates):
            return end
        try:
            return self.sink.end_after_rotation(former_end)
        except EndUnknown as doubt:
            # The operator's --accept-gap and --after count only at the start of this process, and
            # not for a sink that is emptied later.
            is_starting = self.position == BEFORE_ALL
            has_consent = is_starting and (self.accept_gap or self.after != BEFORE_ALL)
            if has_consent or is_hold_of_posts(self.hold_name):  # Importers skip a repeated post.
                return end
            raise OperatorError(
                f"{self.sink.location} is empty, although it had the events up to "
                f"{position_text(former_end.position)}, and {doubt}. Or, for one start only, name "
                "the last event that was saved with --after, or write all retained events again "
                "with --accept-gap."
            ) from None

    async def _position_of(self, hold: Hold | None) -> Position:
        """Return the position up to which the sink is complete, given its end and the export's
        hold. Raises OperatorError if that is unknown, or if the sink's last event is not this
        cluster's.

        The cases, in order:

            1  The sink ends where the hold says. The hold's position applies.
            2  The sink is empty. The export begins where the hold began, or with the first event.
            3  The sink's last message has expired, which shows as an end at BEFORE_ALL. The
               position is counted from the hold, or else the operator must name it.
            4  The sink ends elsewhere. Its end applies, unless the cluster's events contradict it.
        """
        end = self._end
        if hold is not None and _is_same_end(end, hold.sink_end):
            # Take the hold's copy of the end, which is complete even if the record has expired.
            self._end = hold.sink_end
            return hold.position
        if end is None:
            return BEFORE_ALL if hold is None else hold.start
        if end.position == BEFORE_ALL:
            if hold is not None:
                counted = await self._count_to(end, hold)
                if counted is not None:
                    return counted
            # An --after before the hold cannot be right: the sink has had the events up to there.
            is_after_outdated = hold is not None and self.after < hold.position
            if self.after == BEFORE_ALL or is_after_outdated:
                known = (
                    ""
                    if hold is None
                    else f" It had all events up to {position_text(hold.position)}."
                )
                raise OperatorError(
                    f"The last message of {self.sink.location} has expired, so its position is "
                    f"unknown.{known} Name the last event that it received with --after."
                )
            return self.after
        # Read from just before the sink's last event, to compare that event with the cluster's.
        index, ordinal, number = end.position
        events = await self.cluster.query(
            ReadEvents((index, ordinal, max(0, number - 1)), private=True)
        )
        event = next(events_of(events.run), None)
        is_ours = event and event.position == end.position and end.time_ns in (0, event.time_ns)
        # An event that the cluster has discarded cannot be compared, and is taken on trust.
        is_retained = events.floor < end.position
        if is_retained and not is_ours:
            raise OperatorError(
                f"{self.sink.location} ends with an event {position_text(end.position)} that this cluster "
                "never emitted: it is another cluster's, or this one was restored to an earlier "
                "time. Keep it as it is, and export to a new stream or file."
                + self._advice_on(hold)
            )
        return end.position

    def _advice_on(self, hold: Hold | None) -> str:
        """Say what else it takes to move this export to a new stream."""
        if is_hold_of_posts(self.hold_name):
            return (
                " The new stream gets the posts that are waiting. Let the other cluster import "
                "all of the old stream first."
            )
        if hold is None:
            return ""
        release = f"`leftfold streams --release {quote(self.hold_name)}`"
        return f" Once that export has started, end the old one's hold with {release}."

    async def _count_to(self, end: SinkEnd, hold: Hold) -> Position | None:
        """Return the position of a sink whose last message is gone, as happens in a work queue.

        The sink's sequence number tells how many records were written since the hold last moved, so
        this counts that many records from the hold. It returns None if the cluster has fewer.
        """
        if hold.sink_end is None or self.after > hold.position:
            return None
        await self._learn_missing_classes()
        records_left = end.sequence - hold.sink_end.sequence
        position = hold.position
        while records_left > 0:
            events = await self._read(position)
            if events.floor > position or not events.run:
                break
            for event in events_of(events.run):
                position, record = event.position, self.record_of(event)
                if record is None:  # The event was left out, so the sink has not counted it.
                    continue
                records_left -= 1
                if records_left == 0:
                    prefix = (
                        f"The last message of {self.sink.location} is gone. Judging by its "
                        "message count,"
                    )
                    self.cluster.report(
                        "info", f"{prefix} it has all events up to {position_text(position)}."
                    )
                    self._end = record.as_end(end.sequence)
                    return position
        return None

    async def _keep_hold(
        self, position: Position, end: SinkEnd | None, *, accept_gap: bool = False
    ) -> Position | None:
        """Move or renew the hold. Return where it is now, or None if the events after `position`
        are gone."""
        # Older cluster versions need a byte limit in each hold. So an export without a limit sends
        # the default, with a flag that tells newer versions to ignore it.
        limits_bytes = self.hold_bytes_max != NO_LIMIT
        bytes_max = self.hold_bytes_max if limits_bytes else HOLD_BYTES
        limits = bytes_max, self.hold_age_max_ns, limits_bytes
        request = KeepHold(self.hold_name, position, accept_gap, end, *limits)
        return (await self.cluster.ask_or_end(request)).position

    async def _move_hold(self, *, accept_gap: bool = False) -> None:
        """Move the hold to `position`. If the next events are gone, raise OperatorError, or with
        `accept_gap`, move both the hold and `position` past them."""
        async with self._changing_hold:
            position = await self._keep_hold(self.position, self._end, accept_gap=accept_gap)
        if position is None:
            raise await self._gap_error()
        if position != self.position:
            warning = f"The events up to {position_text(position)} are no longer kept."
            self.cluster.report("warning", f"{warning} The export resumes after them.")
        self.position = self._hold_position = position

    async def _gap_error(self) -> OperatorError:
        """Return the error for a sink that lacks events which the cluster no longer keeps."""
        overview = await self.cluster.query(ReadOverview())
        hold, floor = overview.holds.get(self.hold_name), position_text(overview.floor)
        if self._is_first_export(hold):
            return OperatorError(
                f"{self.sink.location} would lack the events up to {floor}, which the cluster no "
                "longer keeps. Nothing was written. To begin with the oldest event that it has, add "
                "--accept-gap, for this start only."
            )
        has_all_unsent = hold is not None and hold.position >= overview.floor
        if has_all_unsent and self._end is None and is_hold_of_posts(self.hold_name):
            return OperatorError(
                f"{self.sink.location} is empty, and the posts up to {floor} are no longer kept. "
                "They were all exported before, so none is lost if the other cluster has "
                "imported all of the earlier stream. In that case, add --accept-gap, for this "
                "start only."
            )
        cause = f": its hold was dropped, since {hold.dropped}" if hold and hold.dropped else ""
        return OperatorError(
            f"{self.sink.location} lacks the events after {position_text(self.position)}, and those "
            f"up to {floor} are no longer kept{cause}. Export them from a restored backup, or "
            "continue without them: --accept-gap."
        )


def _is_same_end(actual: SinkEnd | None, known: SinkEnd | None) -> bool:
    """Whether a sink still has the end that is known. If its last record has expired, the position
    or the time of `actual` is missing, and is not compared."""
    if actual is None or known is None:
        return actual is known
    return (
        actual.sequence == known.sequence
        and actual.position in (BEFORE_ALL, known.position)
        and actual.time_ns in (0, known.time_ns)
    )
