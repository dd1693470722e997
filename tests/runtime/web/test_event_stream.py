from leftfold.actors.protocol.slot_layout import EVENT, SlotType
from leftfold.runtime.protocol.client_frames import Decoder
from leftfold.runtime.web.event_stream import Cursor, EventStream

TRADED, CHANGED, HIDDEN = 120, 121, 122


def event(index: int, message: int = TRADED, key: bytes = b"BTC") -> bytes:
    """An EVENT frame without fields."""
    length = EVENT.size + len(key)
    return EVENT.pack(length, SlotType.EVENT, message, index, 0, 1, 1, len(key), 0, 0) + key


def stream(*frames: bytes, kept_max: int = 1000) -> EventStream:
    made = EventStream(1, frozenset((TRADED, CHANGED)), kept_max, 1 << 20)
    take(made, *frames)
    return made


def take(into: EventStream, *frames: bytes) -> None:
    for frame in frames:
        (decoded,) = Decoder().receive(frame)
        into.take(decoded, frame)


def test_a_reader_gets_each_event_of_its_topic_once_and_in_order() -> None:
    found = stream(event(1), event(2, CHANGED), event(3, key=b"ETH"), event(4))
    take(found, event(4), event(2))  # What the cluster sends again after a reconnect.

    assert found.read((TRADED, b"BTC"), 0, 1000) == (event(1) + event(4), 2, 4)
    assert found.read((TRADED, None), 1, 1000) == (event(3, key=b"ETH") + event(4), 2, 4)
    assert found.read((TRADED, b"BTC"), found.serial_after((1, 0, 1)), 1000)[0] == event(4)


def test_events_that_browsers_may_not_see_are_not_kept() -> None:
    found = stream(event(1, HIDDEN), event(2))

    assert found.end == 1
    assert found.read((HIDDEN, None), 0, 1000) == (b"", 0, 1)


def test_the_last_events_of_a_topic() -> None:
    found = stream(event(1), event(2), event(3, key=b"ETH"), event(4))

    assert found.serial_of_last(2, (TRADED, b"BTC")) == 1
    assert found.serial_of_last(9, (TRADED, b"BTC")) == 0
    assert found.serial_of_last(0, (TRADED, b"BTC")) == found.end
    assert found.position_before(1) == (1, 0, 1)
    assert found.position_before(found.end) == (4, 0, 1)


def test_old_events_go_and_who_reads_on_is_woken_before() -> None:
    woken: list[int] = []
    found = stream(kept_max=80)
    found.wake[(TRADED, b"quiet")] = {1: lambda: woken.append(found.end)}
    for index in range(1, 201):
        take(found, event(index))
        found.tell()

    assert 80 <= found.end - found.first <= 90
    assert found.floor == (found.first, 0, 1)
    assert woken == list(range(10, 201, 10))


def test_what_the_cluster_no_longer_keeps_is_a_gap() -> None:
    found = stream(event(1))
    found.lost((7, 0, 1))
    take(found, event(7), event(8))

    assert found.floor == (7, 0, 1)
    assert found.read((TRADED, None), found.first, 1000)[0] == event(8)


def test_a_reader_that_is_ahead_of_the_stream_gets_no_event_again() -> None:
    found = stream(event(1))
    cursor = Cursor.behind(found, (TRADED, None), (5, 0, 1))
    take(found, event(2))
    assert (cursor.skip_gap(), cursor.read(1000)) == (False, (b"", 0))

    found.lost((4, 0, 1))
    take(found, event(5), event(6))
    assert (cursor.skip_gap(), cursor.read(1000)) == (False, (event(6), 1))


def test_a_reader_that_had_everything_is_told_once_of_events_that_never_came() -> None:
    found = stream(event(1))
    cursor = Cursor(found, (TRADED, None), found.end)
    woken: list[bool] = []
    found.wake[cursor.topic] = {cursor: lambda: woken.append(cursor.has_more)}
    found.tell()
    found.lost((7, 0, 1))
    found.tell()

    assert woken == [False, True]
    assert [cursor.skip_gap(), cursor.skip_gap()] == [True, False]
