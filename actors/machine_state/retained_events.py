"""The most recent events, kept as replicated state for subscribers that connect late.

An event has the position (index, ordinal, number); `number` counts from 1 within its command. A
subscriber that reconnects, to any replica, resumes after the last event that it saw. The last
100,000 events are kept, up to 16 MiB (actors/limits.py). `floor` is the position of the newest
event that is gone: a client that resumes from an earlier position is told that some are lost. The
gateway knows which connection gets a new event. A private event goes only to its audience, and to
subscribers that asked for all private events (private_events.py).

While an exporter has a hold (streams.py), all events after it are kept, plus 16 MiB before it, to
refill a sink that has lost its tail.

A *slot* is one encoded message, and a *run* is several of them back to back. A *guard* is the app's
`allow=`, which says who may receive an actor's events. A *step* is one try at answering a
subscriber. If the guards take too long, the step ends without an answer, and the next one goes on
from `ReaderCheck.skipped`.

`RetainedEvents.answer` has three phases. First it reads the next events that the subscriber may
see. Then it deals with *withheld* events, which were public before their class had a guard: it
either cuts the run short before the last of them, or moves its local `floor` up to report them as
lost. Last, it puts the slots together. An EVENTS_LOST for `floor` comes first, and one for an event
whose guard gave no verdict comes last.
"""

from collections.abc import Callable, Iterator, Mapping
from itertools import takewhile

from attrs import define, field

from .. import _native
from ..access.private_events import SEPARATOR, is_from_class, sender_in
from ..protocol.slot_layout import (
    EVENT,
    EVENTS_LOST,
    SUBSCRIBE,
    SUBSCRIBE_ALL_PRIVATE,
    SUBSCRIBE_FROM_NOW,
    SUBSCRIBED,
    SlotType,
    parse_event,
)
from .unguarded_events import ActorTypes, UnguardedEvents

Position = tuple[int, int, int]
MayRead = Callable[[str, int, bytes, int, str | None], bool | None]
"""A function that returns whether a caller is now in an actor's audience, or None if the guard gave
no verdict. Its arguments are:

- the caller
- the actor's type and key
- the event's message id if the event has a guard of its own, or else 0
- the sender of the command that emitted the event, if the event stores one
"""
Verdicts = dict[tuple[int, bytes, int, str | None], bool | None]
"""The results of `MayRead` for one caller, by its other arguments."""
Part = tuple[bytes, int, bool]
"""A run of events, their count, and whether more may follow."""
SUBSCRIBED_TYPE = int(SlotType.SUBSCRIBED)
EVENTS_LOST_TYPE = int(SlotType.EVENTS_LOST)
END_OF_TIME_NS = (1 << 63) - 1

ANSWER_BYTES_MAX = 256 * 1024
"""The maximum size of the events in one answer to SUBSCRIBE. If more remain, the answer's tag is 1
and the subscriber asks again from the last one, so a late subscriber cannot fill a ring or a
connection's buffer."""


def position_of(slot: bytes) -> Position:
    """The position of an EVENT slot in the stream."""
    _, _, _, index, ordinal, number, *_ = EVENT.unpack_from(slot)
    return index, ordinal, number


def _slots_of(run: bytes) -> Iterator[bytes]:
    """Split a run into its padded slots."""
    at = 0
    while at < len(run):
        length = EVENT.unpack_from(run, at)[0]
        end = at + ((length + 7) & ~7)  # Round up to a multiple of 8 bytes.
        yield run[at:end]
        at = end


def _slots_before(run: bytes, position: Position) -> list[bytes]:
    """The padded slots at the start of a run that precede a position."""
    return [*takewhile(lambda slot: position_of(slot) < position, _slots_of(run))]


@define(eq=False)
class ReaderCheck:
    """Leaves out the past events whose actors no longer admit a subscriber. That runs the app's
    guards, so it can take several steps."""

    may_read: MayRead = lambda _caller, _actor_type, _key, _event, _sender: False
    is_late: Callable[[], bool] = lambda: False
    """Returns whether this step has run too long, and must end."""
    skipped: Position = field(default=(0, 0, 0), init=False)
    """The subscriber gets none of the events up to here."""
    undecided: Position = field(default=(0, 0, 0), init=False)
    """The event whose guard has given no verdict, so that it must be reported as lost."""

    def read(
        self, read: Callable[[Position], Part], after: Position, caller: str, actors: ActorTypes
    ) -> Part | None:
        """Return the events from `read(after)` that the caller may see, or None if that needs
        another step.

        Reading goes on until an event passes, since the subscriber resumes after the last event
        that it has received.
        """
        verdicts: Verdicts = {}
        while True:
            run, _, has_more = read(max(after, self.skipped))
            readable, is_complete = self._filter(run, caller, actors, verdicts)
            has_more |= not is_complete
            if readable or not has_more or self.undecided > after:
                return b"".join(readable), len(readable), has_more
            if not is_complete or self.is_late():
                return None

    def _filter(
        self, run: bytes, caller: str, actors: ActorTypes, verdicts: Verdicts
    ) -> tuple[list[bytes], bool]:
        """Return the slots of a run that the caller may read, and whether the whole run was
        checked. The check ends early if the step is late, or if a guard gives no verdict."""
        readable: list[bytes] = []
        for slot in _slots_of(run):
            event = parse_event(slot)
            verdict = True
            # Callers that `to=` has named keep their access. Those that a guard has named must
            # still pass that guard.
            if is_from_class(event.audience):
                actor = actors.get(event.actor_type)
                has_own_guard = actor is not None and event.message_id in actor.event_audiences
                guard = event.message_id if has_own_guard else 0
                audience = event.actor_type, event.key, guard, sender_in(event.audience)
                if audience not in verdicts:
                    if self.is_late():
                        return readable, False
                    verdicts[audience] = self.may_read(caller, *audience)
                verdict = verdicts[audience]
            if verdict is None:
                # Report the loss only in an answer without events, since an older client would
                # read on past a loss that follows events. Otherwise the next answer reports it.
                if not readable:
                    self.undecided = position_of(slot)
                return readable, False
            if verdict:
                readable.append(slot)
            elif not readable:
                self.skipped = position_of(slot)
        return readable, True


class RetainedEvents:
    """The retained EVENT slots, oldest first. They are stored in C, which produces most of them."""

    def __init__(self, kept_max: int, kept_bytes_max: int) -> None:
        self.kept = _native.RetainedEvents(kept_max, kept_bytes_max)
        self._unguarded: UnguardedEvents | None = None

    def __repr__(self) -> str:
        # This is replicated: it appears in the reply if a handler's error includes its context.
        return f"<leftfold.actors.events.Events object at {id(self):#x}>"

    def __len__(self) -> int:
        return len(self.kept)

    def __iter__(self) -> Iterator[bytes]:
        """Every kept event, oldest first. It copies only a few at a time, since they may fill memory."""
        position = self.floor
        while run := self.read(position, ANSWER_BYTES_MAX):
            slots = [*_slots_of(run)]
            yield from slots
            position = position_of(slots[-1])

    @property
    def floor(self) -> Position:
        """The position of the newest event that is no longer kept."""
        return self.kept.floor

    @floor.setter
    def floor(self, position: Position) -> None:
        self.kept.floor = position

    def keep(self, slot: bytes) -> None:
        """Append an event and evict the oldest beyond the limits."""
        self.kept.keep(slot)

    def expire(self, time_ns: int) -> None:
        """Drop the events up to this log time, except for any that a hold still needs."""
        self.kept.expire(time_ns)

    def replace(self, slots: Mapping[bytes, bytes]) -> None:
        """Replace each retained slot that is a key of `slots` with its value, by dropping all
        events and keeping them again. This sets a hold on all events, so that none is evicted
        meanwhile. Call `Streams.protect` afterward, to return to the exporters' holds."""
        kept, floor = self.all(), self.floor
        self.kept.hold(None)
        self.kept.expire(END_OF_TIME_NS)
        self.floor = floor
        self.kept.hold(floor)
        for slot in kept:
            self.kept.keep(slots.get(slot, slot))

    @property
    def oldest_ns(self) -> int:
        """The log time of the oldest kept event; 0 if there is none."""
        return self.kept.oldest_ns

    def all(self) -> list[bytes]:
        """Every kept event, oldest first."""
        return self.kept.all()

    def read(self, after: Position, bytes_max: int, *, private: bool = True) -> bytes:
        """The next events after a position: as many as fit, but at least one if there are any."""
        # No audience contains an empty name, so asking for one selects the public events.
        wanted = None if private else SEPARATOR * 2
        run, _, _ = self.kept.after(*after, 0, b"", bytes_max, wanted)
        return run

    def answer(
        self,
        slot: bytes,
        index: int,
        actors: ActorTypes | None = None,
        check: ReaderCheck | None = None,
    ) -> bytes:
        """Return the run that answers a SUBSCRIBE slot: EVENTS_LOST if some events are gone, then
        SUBSCRIBED, then the events. The module's docstring describes the phases.

        With `actors`, the active build's guards also apply to events that were stored as public.
        `check` runs the guards of private events again. The run is empty if it needs another step.
        """
        length, _, _, session, request, after_index, ordinal, number, actor, key_length, flags = (
            SUBSCRIBE.unpack_from(slot)
        )
        key = slot[SUBSCRIBE.size : min(length, SUBSCRIBE.size + key_length)]
        caller = slot[SUBSCRIBE.size + key_length : length]
        # `wanted` is what a private event's audience must contain. None takes every event.
        wanted = None if flags & SUBSCRIBE_ALL_PRIVATE else SEPARATOR + caller + SEPARATOR
        after = (after_index, ordinal, number)
        from_now = bool(flags & SUBSCRIBE_FROM_NOW)
        run, count, has_more = b"", 0, False
        # Three kinds of event are reported as lost: those up to `floor` are no longer retained,
        # those up to `last_withheld` were public before their class had a guard
        # (unguarded_events.py), and the one at `undecided` has a guard that gave no verdict.
        floor = last_withheld = undecided = self.floor
        owned = None
        if not from_now:
            if actors is not None and wanted is not None:
                if self._unguarded is None or self._unguarded.actors is not actors:
                    self._unguarded = UnguardedEvents(actors, self.kept)
                last_withheld = max(floor, self._unguarded.floor(actor))
                owned = self._unguarded.owned_keys(caller) or None

            def read(start: Position) -> Part:
                return self.kept.after(*start, actor, key, ANSWER_BYTES_MAX, wanted, owned)

            if caller and wanted is not None:
                check = check or ReaderCheck()
                name = caller.decode(errors="replace")
                part = check.read(read, max(after, floor), name, actors or {})
                if part is None:
                    return b""
                run, count, has_more = part
                undecided = check.undecided
            else:
                run, count, has_more = read(max(after, floor))
            # An undecided event before the withheld ones has to be reported first.
            has_earlier_gap = floor < undecided < last_withheld
            if max(after, floor) < last_withheld and not has_earlier_gap:
                # A subscriber resumes after a reported loss. So it must first get any readable
                # events from before `last_withheld`, and hears of the loss in a later answer.
                if earlier := _slots_before(run, last_withheld):
                    run, count, has_more = b"".join(earlier), len(earlier), True
                else:
                    floor = last_withheld
        head = SUBSCRIBED.pack(
            SUBSCRIBED.size, SUBSCRIBED_TYPE, has_more, session, request, index, len(run), count
        )
        # This loss goes last. Before SUBSCRIBED, a new subscriber would take it for its start.
        if undecided > floor:
            run += EVENTS_LOST.pack(
                EVENTS_LOST.size, EVENTS_LOST_TYPE, False, session, request, *undecided
            )
        if from_now or after >= floor:
            return head + run
        # If the subscriber has missed no evicted event, the loss is only of withheld ones.
        is_withheld = after >= self.floor
        lost = EVENTS_LOST.pack(
            EVENTS_LOST.size, EVENTS_LOST_TYPE, is_withheld, session, request, *floor
        )
        return lost + head + run
