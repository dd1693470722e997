"""The subscriptions of a session: each event arrives once and in order, from whichever replica.
No I/O.

Each subscription knows the position up to which it has all of its events: the last event's
position, or a later position that the gateway has reported while it was quiet. After a reconnect,
to the same replica or to another, it asks for the events after it, and ignores duplicates. If the
cluster no longer keeps them, the reader gets EventsLost. If the reader is slower than the events,
the subscription is stopped, and started again when its queue is empty.

A cluster that was restored from a backup reuses the positions of the entries that it has lost
(protocol/restore_point.py). A `ClusterPosition` names its cluster, while a plain tuple does not. So
the reader also gets EventsLost if it starts at another cluster's position that the two logs do not
share, or at a plain tuple that is beyond the leader's log. A plain tuple after the restore point
may be from either log, and is refused.

A subscription from now on has no position until the cluster has answered. Until then the session
sends no request (`starting`): a request could overtake the subscription, and its events would be
missed.

The life of a subscription:

1. `_request_events` gives it a new number, and `_check_and_subscribe` checks its position. If only
   the cluster knows the ids of its classes, a *lookup* queries them first.
2. SUBSCRIBE goes out, and `take_subscribed` takes the answer. The *retained* events follow, which
   are the past ones that the cluster still keeps.
3. If those were all, the subscription is `live`, and gets new events as they happen.
4. If they were only one page, or if its queue overflows, it is `behind`. It returns to 1 when its
   reader has emptied the queue.

A *position* is the tuple (index of a log entry, command within that entry, event of that command).
Three special values stand in for real ones: BEFORE_ALL precedes every event, OLDEST_RETAINED asks
for whatever the cluster still keeps, and `(index, END_OF_INDEX, END_OF_INDEX)` follows all events
of an entry. The *gateway* is the replica's process that sends the events.
"""

from collections import deque
from collections.abc import Callable, Mapping
from typing import Any, Protocol

from attrs import define, field

from ...actors.access.private_events import may_receive
from ...actors.protocol.client_errors import AnsweredPosition
from ...actors.system_messages.system_requests import Ids
from ..protocol import client_frames as frames
from ..protocol.client_frames import BEFORE_ALL, END_OF_INDEX, OLDEST_RETAINED, Position
from ..protocol.restore_point import last_shared_index, restore_point
from .errors import EventsLost, Forbidden
from .key_checks import ids_in, ids_query, unknown_name
from .positions import ClusterPosition, check_position, position_in

EVENTS_QUEUED_MAX = 4096


LOOKUPS = 1 << 62
"""The queries for subscriptions' ids have numbers above this."""


class Named(Protocol):
    """A filter with classes whose ids only the cluster knows (codec.py)."""

    @property
    def names(self) -> list[str]: ...
    @property
    def actor_name(self) -> str: ...
    def take_ids(self, ids: Mapping[str, int]) -> int: ...


@define(eq=False)
class Subscription:
    """One stream of events, with the position up to which it was queued."""

    actor_type: int
    """The id of the actors' class, or 0 for all classes."""
    key: bytes
    """The actor's key, or empty for all actors."""
    position: Position | None
    """The position up to which all events were queued. None means "from now on", until the cluster
    has said where that is."""
    wake: Callable[[], Any]
    """Tells the reader that there are new events, or that the subscription has stopped."""
    number: int = 0
    """The request number of its latest SUBSCRIBE, by which the answers name it."""
    live: bool = False
    """Whether the replica sends new events as they happen, because the subscription has caught
    up."""
    behind: bool = False
    """Whether there are more events, which are requested once the queue is empty."""
    events: deque[frames.EventFrame] = field(factory=deque["frames.EventFrame"])
    error: Exception | None = None
    caller: bytes = b""
    """The user whose private events are wanted. An event is private if it has an `audience`."""
    all_private: bool = False
    """Whether the private events of all users are wanted."""
    named: Named | None = None
    """The filter whose ids must be looked up, until the cluster has reported all of them."""
    floor: Position = BEFORE_ALL
    """What OLDEST_RETAINED stands for, according to the cluster."""
    began_index: int = 0
    """The log index when the subscription began, if it began at OLDEST_RETAINED."""
    unconfirmed: Position | None = None
    """The position at which the reader has asked to begin, until it is known to be in this log."""

    def wants(self, event: frames.EventFrame) -> bool:
        """Return whether the event matches the filter and is not queued yet."""
        return bool(self.select([event]))

    def select(self, events: list[frames.EventFrame]) -> list[frames.EventFrame]:
        """Return the events that match the filter and are not queued yet."""
        if actor_type := self.actor_type:
            events = [event for event in events if event.actor_type == actor_type]
        if key := self.key:
            events = [event for event in events if event.key == key]
        last = self.position or BEFORE_ALL
        caller, all_private = self.caller, self.all_private
        selected: list[frames.EventFrame] = []
        for event in events:
            if event.audience and not (all_private or may_receive(event.audience, caller)):
                continue
            if event.position > last:
                last = event.position
                selected.append(event)
        return selected


@define(eq=False)
class _Lookup:
    """A query for the ids of some names, and the numbers of the subscriptions that wait for it."""

    frame: bytes
    names: list[str]
    numbers: list[int] = field(factory=list[int])


@define(eq=False)
class Subscriptions:
    """All subscriptions of one session."""

    session: bytes
    out: list[bytes]
    """The frames that the session is going to send."""
    flowing: bool = field(default=False, init=False)
    """Whether SUBSCRIBE may be sent: connected, and the session is open."""
    cluster_id: bytes = field(default=frames.ANY_CLUSTER, init=False)
    ended: Exception | None = field(default=None, init=False)
    _restored: ClusterPosition | None = field(default=None, init=False)
    """The last position that the old and the new log share, if the client has moved to a restored
    cluster."""
    starting: set[int] = field(factory=set[int], init=False)
    """The numbers of the subscriptions that start from now and have no answer yet."""
    _by_number: dict[int, Subscription] = field(factory=dict[int, Subscription], init=False)
    _by_key: dict[bytes, dict[int, Subscription]] = field(
        factory=dict[bytes, dict[int, Subscription]], init=False
    )
    """The subscriptions by actor key, so that an event costs no more if many other keys are
    followed. Subscriptions to all actors are under the empty key."""
    _last_number: int = field(default=0, init=False)
    _lookups: dict[int, _Lookup] = field(factory=dict[int, _Lookup], init=False)
    _last_lookup: int = field(default=LOOKUPS, init=False)
    _retaining: Subscription | None = field(default=None, init=False)
    """The subscription whose past events are arriving. They follow the answer to its SUBSCRIBE."""
    _retained_left: int = field(default=0, init=False)
    """How many of those past events are still to come."""
    _has_more_retained: bool = field(default=False, init=False)
    """Whether they are only one page, so that the subscription must ask for more."""

    def __len__(self) -> int:
        return len(self._by_number)

    def subscribe(
        self,
        actor_type: int,
        key: bytes,
        after: Position | None,
        wake: Callable[[], Any],
        *,
        caller: bytes = b"",
        all_private: bool = False,
        named: Named | None = None,
    ) -> Subscription:
        """Start a stream of events."""
        check_position(after)
        subscription = Subscription(
            actor_type,
            key,
            after,
            wake,
            caller=caller,
            all_private=all_private,
            named=named if named and named.names else None,
            unconfirmed=after,
        )
        self._request_events(subscription)
        if after is None:
            self.starting.add(subscription.number)
        return subscription

    def unsubscribe(self, subscription: Subscription) -> None:
        """End a subscription."""
        self.starting.discard(subscription.number)
        if self._remove(subscription) and self.flowing:
            self.out.append(frames.unsubscribe(self.session, subscription.number))

    def next_event(self, subscription: Subscription) -> frames.EventFrame | None:
        """Take the oldest queued event; None if there is none now. Raises what ended the stream."""
        if subscription.events:
            return subscription.events.popleft()
        if subscription.error is not None:
            raise subscription.error
        if (shared := self._restored) is not None:
            # The reader can go on from its own position, or from the end of the backup if that is
            # earlier.
            last_valid = min(subscription.position or shared, shared)
            floor = position_in(shared.cluster_id, last_valid)
            reason = f"the cluster was restored from a backup that ends with entry {shared[0]}"
            raise EventsLost(floor, f"{reason}: later events may never have happened there")
        if self.ended is not None:
            raise self.ended
        if subscription.behind:
            self._request_events(subscription)
        return None

    def next_events(self, subscription: Subscription) -> deque[frames.EventFrame]:
        """Take all queued events. If there are none, raises what ended the stream.

        If the cluster has more, they are requested now, and arrive while the reader handles these.
        """
        if not subscription.events:
            self.next_event(subscription)  # It raises, or asks for more if the reader is behind.
        events, subscription.events = subscription.events, deque()
        if subscription.behind and self.flowing:
            self._request_events(subscription)
        return events

    # The connection

    def start(self) -> None:
        """Resume each subscription after its last event, now that the session is open on a
        connection."""
        self.flowing = True
        for subscription in list(self._by_number.values()):
            if not subscription.behind:
                self._check_and_subscribe(subscription)

    def stop(self) -> None:
        """Stop all subscriptions, because the connection is gone."""
        self.flowing = False
        self._lookups.clear()
        self._retaining, self._retained_left = None, 0
        for subscription in self._by_number.values():
            subscription.live = False

    def end(self, error: Exception) -> None:
        """End all subscriptions with this error, because the session is over."""
        self.ended = error
        for subscription in self._by_number.values():
            subscription.wake()

    def end_at_restore(self, shared: ClusterPosition) -> None:
        """Record that the session has ended because the cluster was restored. `shared` is the last
        position that the old and the new log share."""
        self._restored = shared

    def forbid(self, reason: str) -> None:
        """End the subscriptions that want private events, because the token's role does not permit
        them."""
        for subscription in list(self._by_number.values()):
            if subscription.all_private or subscription.caller:
                self._fail(subscription, Forbidden(reason))

    def ask_again(self, number: int) -> bool:
        """Repeat a SUBSCRIBE that was refused for now. Return whether its subscription is still
        wanted."""
        subscription = self._by_number.get(number)
        if subscription is not None:
            self._check_and_subscribe(subscription)
        return subscription is not None

    def look_up_again(self, request: int) -> bool:
        """Repeat a query for ids that was refused for now. Return whether any subscription still
        needs it."""
        waiting = self._end_lookup(request)
        for subscription in waiting:
            self._check_and_subscribe(subscription)
        return bool(waiting)

    # Receiving

    def take_ids(self, answer: frames.Answer) -> None:
        """Take the answer to a query for ids."""
        if waiting := self._end_lookup(answer.request):
            ids = ids_in(answer)
            for subscription in waiting:
                self._give_ids(subscription, ids, answer.index)

    def _end_lookup(self, request: int) -> list[Subscription]:
        """End a lookup, and return the subscriptions that waited for it and are still wanted."""
        lookup = self._lookups.pop(request, None)
        numbers = lookup.numbers if lookup else []
        return [self._by_number[number] for number in numbers if number in self._by_number]

    def _give_ids(self, subscription: Subscription, ids: Ids, index: int) -> None:
        """Continue a subscription with the result of its lookup, which the leader answered at entry
        `index`.

        An event class that the cluster does not know yet is no error, since it is expected with the
        next build.
        """
        if (position := subscription.unconfirmed) and position[0] > index:
            # The leader has answered, so its log ends before that position.
            point = restore_point(self.cluster_id)
            last_shared = min(index, point.last_index) if point else index
            self._fail_beyond(subscription, last_shared)
            return
        subscription.unconfirmed = None
        named = subscription.named
        if named is None:
            return  # The lookup only served to check the position. SUBSCRIBE was sent already.
        if named.actor_name and named.actor_name not in ids.assigned:
            self._fail(subscription, unknown_name(named.actor_name))
            return
        subscription.actor_type = named.take_ids(ids.expected | ids.assigned)
        # An id that is only expected for the next build may still change, so the lookup is repeated
        # for each SUBSCRIBE until the log has assigned all ids.
        if len(ids.assigned) == len(named.names):
            subscription.named = None
        self._send_subscribe(subscription)

    def take_subscribed(self, frame: frames.Subscribed) -> None:
        """Take the answer to SUBSCRIBE. The subscription's retained events follow it."""
        subscription = self._by_number.get(frame.request)
        self._retaining, self._retained_left = subscription, frame.count
        if subscription is None:
            return
        subscription.live = not frame.partial
        if (position := subscription.unconfirmed) and position[0] > frame.index:
            # This replica may merely be behind. A query goes to the leader, so its answer tells how
            # far the log really goes.
            self._look_up(subscription, [])
        else:
            subscription.unconfirmed = None
        if subscription.position is None:
            # "From now" means after all events of the index that the replica had applied.
            subscription.position = (frame.index, END_OF_INDEX, END_OF_INDEX)
            self.starting.discard(subscription.number)
        elif subscription.position is OLDEST_RETAINED:
            # Fix the position now, so that events which the cluster drops from here on count as
            # lost.
            subscription.position, subscription.began_index = subscription.floor, frame.index
        self._has_more_retained = frame.partial
        if frame.partial and not frame.count:
            self._fall_behind(subscription)

    def take_events(self, events: list[frames.EventFrame]) -> None:
        """Queue events. The retained events that follow an answer to SUBSCRIBE are for that
        subscription only, and live events are for all that want them."""
        retained_count = min(self._retained_left, len(events))
        if retained_count:
            self._retained_left -= retained_count
            if self._retaining is not None:
                self._queue_retained(self._retaining, events[:retained_count])
            if self._retaining is not None and self._has_more_retained and not self._retained_left:
                self._fall_behind(self._retaining)
            events = events[retained_count:]
        for key, events_of_key in self._by_followed_key(events).items():
            for subscription in list(self._by_key.get(key, {}).values()):
                if subscription.live and (selected := subscription.select(events_of_key)):
                    self._queue(subscription, selected)

    def _by_followed_key(
        self, events: list[frames.EventFrame]
    ) -> dict[bytes, list[frames.EventFrame]]:
        """Group events by the keys that have subscriptions. The empty key gets all events."""
        if not events:
            return {}
        followed = self._by_key
        # With only one key followed, `select` is quicker than sorting the events by key.
        if len(followed) == 1:
            return dict.fromkeys(followed, events)
        by_key = {b"": events}
        for event in events:
            if event.key and event.key in followed:
                by_key.setdefault(event.key, []).append(event)
        return by_key

    def take_progress(self, position: Position) -> None:
        """Advance the live subscriptions to a position up to which the gateway has sent all events.

        That is safe because a live subscription has queued everything that it was sent. One without
        room would have been stopped.
        """
        for subscription in list(self._by_number.values()):
            if subscription.live:
                subscription.position = max(subscription.position or BEFORE_ALL, position)

    def take_lost(self, frame: frames.Lost) -> None:
        """Take the news that the requested events are no longer retained."""
        subscription = self._by_number.get(frame.request)
        if subscription is None:
            return
        if subscription.position is OLDEST_RETAINED:
            subscription.floor = frame.floor  # The retained events follow.
            return
        # An upgrade can add a guard that withholds older events. A reader that asked for whatever
        # is retained loses nothing by that, if those events are from before it began.
        is_harmless = frame.is_withheld and frame.floor[0] <= subscription.began_index
        if not is_harmless:
            self._fail(subscription, EventsLost(position_in(self.cluster_id, frame.floor)))

    def _fail_beyond(self, subscription: Subscription, index: int) -> None:
        """Fail a subscription whose position is after `index`, the last entry that its log has in
        common with this cluster's."""
        floor = position_in(self.cluster_id, (index, END_OF_INDEX, END_OF_INDEX))
        reason = (
            f"the position {subscription.unconfirmed} is not in this cluster's log, which may have been "
            f"restored from a backup: what was read after entry {index} may never have happened here"
        )
        self._fail(subscription, EventsLost(floor, reason))

    def _fail(self, subscription: Subscription, error: Exception) -> None:
        subscription.error = error
        subscription.behind = False
        self.unsubscribe(subscription)
        subscription.wake()

    def _remove(self, subscription: Subscription) -> bool:
        """Remove a subscription, and return whether it was there."""
        with_same_key = self._by_key.get(subscription.key, {})
        with_same_key.pop(subscription.number, None)
        if not with_same_key:
            self._by_key.pop(subscription.key, None)
        return self._by_number.pop(subscription.number, None) is not None

    def _request_events(self, subscription: Subscription) -> None:
        """Ask for the events after a subscription's position, under a new number."""
        self._remove(subscription)
        self._last_number += 1
        subscription.number = self._last_number
        subscription.live = subscription.behind = False
        self._by_key.setdefault(subscription.key, {})[subscription.number] = subscription
        self._by_number[subscription.number] = subscription
        if self.flowing:
            self._check_and_subscribe(subscription)

    def _check_and_subscribe(self, subscription: Subscription) -> None:
        """Check a subscription's starting position, and send SUBSCRIBE, or first the query for its
        ids."""
        position = subscription.unconfirmed
        if isinstance(position, ClusterPosition):
            shared = last_shared_index(self.cluster_id, position.cluster_id)
            if position.cluster_id != self.cluster_id and position[0] > shared:
                self._fail_beyond(subscription, shared)
                return
            subscription.unconfirmed = None
        elif position and (refusal := self._ambiguity_of(position)):
            self._fail(subscription, refusal)
            return
        if subscription.named is None:
            self._send_subscribe(subscription)
        else:
            self._look_up(subscription, subscription.named.names)

    def _ambiguity_of(self, position: Position) -> ValueError | None:
        """Return an error if `position` is a plain tuple that could be from before or after a
        restore.

        The error is not EventsLost, because a reader that accepts the gap would repeat events at
        each start.
        """
        point = restore_point(self.cluster_id)
        if not point or position[0] <= point.last_index or isinstance(position, AnsweredPosition):
            return None
        if_new = position_in(self.cluster_id, position)
        if_old = position_in(self.cluster_id, (point.last_index, END_OF_INDEX, END_OF_INDEX))
        return ValueError(
            f"this cluster was restored, and the plain tuple {position} does not say whether it was "
            f"read after the restore. If so, pass ClusterPosition.parse({if_new.text!r}). If not, "
            f"the events after entry {point.last_index} may never have happened here: pass "
            f"ClusterPosition.parse({if_old.text!r}). From now on, save `event.position.text`."
        )

    def _look_up(self, subscription: Subscription, names: list[str]) -> None:
        """Ask the cluster for the ids of these names.

        A burst of subscriptions shares one query. But no subscription joins a query that has
        already been sent, since its answer could be older than the subscription.
        """
        lookup = self._lookups.get(self._last_lookup)
        # The last lookup is still unsent if its frame is at the end of `out`.
        if lookup is None or lookup.names != names or self.out[-1:] != [lookup.frame]:
            self._last_lookup += 1
            lookup = _Lookup(ids_query(self.session, self._last_lookup, names), names)
            self._lookups[self._last_lookup] = lookup
            self.out.append(lookup.frame)
        lookup.numbers.append(subscription.number)

    def _send_subscribe(self, subscription: Subscription) -> None:
        self.out.append(
            frames.subscribe(
                self.session,
                subscription.number,
                subscription.position,
                subscription.actor_type,
                subscription.key,
                caller=subscription.caller,
                all_private=subscription.all_private,
            )
        )

    def _fall_behind(self, subscription: Subscription) -> None:
        """Pause a subscription after a full page of events, until its reader needs the next
        page."""
        subscription.behind = True
        subscription.wake()

    def _queue_retained(self, subscription: Subscription, events: list[frames.EventFrame]) -> None:
        """Queue retained events, without any that were queued before.

        Duplicates are possible because a replica answers on the session's newest connection. After
        a reconnect, it may answer both the old SUBSCRIBE and the new one.
        """
        last = subscription.position or BEFORE_ALL
        if events[0].position <= last:
            events = [event for event in events if event.position > last]
        if events:
            self._queue(subscription, events)

    def _queue(self, subscription: Subscription, events: list[frames.EventFrame]) -> None:
        """Queue as many of the events as fit, and stop the subscription if some do not."""
        room = EVENTS_QUEUED_MAX - len(subscription.events)
        if room > 0:
            queued = subscription.events + deque(events[:room])
            # Assign both in one step, so that an interrupt neither loses an event nor repeats one.
            subscription.events, subscription.position = queued, queued[-1].position
            subscription.wake()
        if len(events) > room and (subscription.live or self._retaining is subscription):
            # The reader is slower than the stream: stop it, and ask again after what is queued.
            self.unsubscribe(subscription)
            subscription.live = False
            subscription.behind = True
            if self._retaining is subscription:
                self._retaining = None
