"""The web server retains events, and each reader gets those of its topic once, or sees a gap."""

import random

from leftfold.actors.access.private_events import encode_audience
from leftfold.actors.protocol.slot_layout import EVENT, SlotType
from leftfold.runtime.protocol.client_frames import Decoder
from leftfold.runtime.web.events.event_stream import Cursor, EventStream

TRADED, CHANGED, HIDDEN = 120, 121, 122


def event(index: int, message: int = TRADED, key: bytes = b"BTC") -> bytes:
    """An EVENT frame without fields."""
    length = EVENT.size + len(key)
    return EVENT.pack(length, SlotType.EVENT, message, index, 0, 1, 1, len(key), 0, 0) + key


def stream(*frames: bytes, kept_max: int = 1000) -> EventStream:
    events = EventStream(1, frozenset((TRADED, CHANGED)), kept_max, 1 << 20)
    take(events, *frames)
    return events


def take(into: EventStream, *frames: bytes) -> None:
    for frame in frames:
        (decoded,) = Decoder().receive(frame)
        into.take(decoded, frame)


def test_a_reader_gets_each_event_of_its_topic_once_and_in_order() -> None:
    events = stream(event(1), event(2, CHANGED), event(3, key=b"ETH"), event(4))
    take(events, event(4), event(2))  # Duplicates, as after a reconnect.

    assert events.scan((TRADED, b"BTC"), 0, 1000).read(b"") == (event(1) + event(4), 2, 4)
    assert events.scan((TRADED, None), 1, 1000).read(b"") == (event(3, key=b"ETH") + event(4), 2, 4)
    assert events.scan((TRADED, b"BTC"), events.serial_after((1, 0, 1)), 1000).read(b"")[
        0
    ] == event(4)


def test_events_that_browsers_may_not_see_are_not_kept() -> None:
    events = stream(event(1, HIDDEN), event(2))

    assert events.end == 1
    assert events.scan((HIDDEN, None), 0, 1000).read(b"") == (b"", 0, 1)


def test_a_reader_can_start_at_the_last_events_of_a_topic() -> None:
    events = stream(event(1), event(2), event(3, key=b"ETH"), event(4))

    assert events.serial_of_last(2, (TRADED, b"BTC")) == 1
    assert events.serial_of_last(9, (TRADED, b"BTC")) == 0
    assert events.serial_of_last(0, (TRADED, b"BTC")) == events.end
    assert events.position_before(1) == (1, 0, 1)
    assert events.position_before(events.end) == (4, 0, 1)


def test_readers_are_woken_before_old_events_are_trimmed() -> None:
    woken: list[int] = []
    events = stream(kept_max=80)
    events.wake[(TRADED, b"quiet")] = {1: lambda: woken.append(events.end)}
    for index in range(1, 201):
        take(events, event(index))
        events.wake_readers()

    assert 80 <= events.end - events.first <= 90
    assert events.floor == (events.first, 0, 1)
    assert woken == list(range(10, 201, 10))


def test_events_that_the_cluster_no_longer_retains_are_a_gap() -> None:
    events = stream(event(1))
    events.lost((7, 0, 1))
    take(events, event(7), event(8))

    assert events.floor == (7, 0, 1)
    assert events.scan((TRADED, None), events.first, 1000).read(b"")[0] == event(8)


def test_a_reader_ahead_of_the_stream_gets_no_duplicates() -> None:
    events = stream(event(1))
    cursor = Cursor.after(events, (TRADED, None), (5, 0, 1))
    take(events, event(2))
    assert (cursor.skip_gap(), cursor.read(1000)) == (False, (b"", 0))

    events.lost((4, 0, 1))
    take(events, event(5), event(6))
    assert (cursor.skip_gap(), cursor.read(1000)) == (False, (event(6), 1))


def test_an_up_to_date_reader_sees_a_gap_exactly_once() -> None:
    events = stream(event(1))
    cursor = Cursor(events, (TRADED, None), events.end)
    woken: list[bool] = []
    events.wake[cursor.topic] = {cursor: lambda: woken.append(cursor.has_more)}
    events.wake_readers()
    events.lost((7, 0, 1))
    events.wake_readers()

    assert woken == [False, True]
    assert [cursor.skip_gap(), cursor.skip_gap()] == [True, False]


def test_the_reader_of_a_quiet_topic_does_not_scan_the_events_of_others(monkeypatch):
    """A page is flushed for each of its pings, and a scan would delay every other page."""
    events, scanned, scan = stream(), [], EventStream._scan
    monkeypatch.setattr(EventStream, "_scan", lambda *call: scanned.append(call[2]) or scan(*call))
    cursor = Cursor(events, (TRADED, b"quiet"), 0)
    cursor.watch(lambda: None)

    def announce(*frames):
        take(events, *frames)
        events.wake_readers()

    announce(*map(event, range(1, 31)))
    assert cursor.read(1000) == (b"", 0) and not cursor.has_more
    announce(*map(event, range(31, 61)))
    announce(event(61, key=b"quiet"))
    assert cursor.read(1000) == (event(61, key=b"quiet"), 1)
    assert scanned == [30, 60], "each scan starts behind the events of others"


def test_watching_readers_miss_nothing_whenever_they_read():
    rng, keys = random.Random(1), (b"a", b"b", b"c")
    events, sent = stream(kept_max=10_000), []
    cursors = {Cursor(events, (TRADED, key), 0): [] for key in (*keys, None)}
    for cursor in cursors:
        cursor.watch(lambda: None)
    for index in range(1, 5000):
        cursor = rng.choice([*cursors])
        match rng.randrange(3):
            case 0:
                key = rng.choices(keys, (20, 5, 1))[0]
                sent.append((key, event(index, key=key)))
                take(events, sent[-1][1])
            case 1:
                events.wake_readers()
            case 2:
                cursors[cursor].append(cursor.read(rng.choice((1, 1000)))[0])
    for cursor, received in cursors.items():
        expected = (frame for key, frame in sent if cursor.topic[1] in (key, None))
        assert b"".join(received) + cursor.read(1 << 20)[0] == b"".join(expected)


def test_readers_share_the_frames_that_they_may_all_receive():
    events = stream(event(1))
    for index, callers in [(2, ["ann", "bob", "cy"]), (3, ["ann", "bob"])]:
        (decoded,) = Decoder().receive(event(index))
        decoded.audience = encode_audience(callers)
        events.take(decoded, event(index))

    def read(caller):
        return events.scan((TRADED, None), 0, 1000).read(caller)[0]

    assert read(b"ann") is read(b"bob") == event(1) + event(2) + event(3)
    assert read(b"cy") == event(1) + event(2)
    assert read(b"an") == read(b"") == event(1)


def test_a_readers_position_passes_only_what_it_has_read_or_need_not_read() -> None:
    events = stream(event(1), event(2, key=b"ETH"))
    cursor = Cursor.after(events, (TRADED, b"BTC"), (0, 0, 0))
    ahead = Cursor.after(events, (TRADED, b"BTC"), (5, 0, 1))
    assert cursor.new_position() is ahead.new_position() is None

    assert not cursor.skip_gap() and cursor.read(1000)[1] == 1
    take(events, event(6, HIDDEN))
    assert cursor.new_position() == ahead.new_position() == (6, 0, 1)
    assert cursor.new_position() is None

    events.lost((9, 0, 1))
    assert cursor.new_position() is ahead.new_position() is None
    assert cursor.skip_gap() and ahead.skip_gap()
