"""A frame that is well-formed, but whose content is not, raises one of leftfold's own errors."""

import attrs
import pytest
from cells import Written
from harnesses.socketless_connections import WELCOME, event, reply, session_id

from leftfold import Actor, command
from leftfold.runtime._native import lib
from leftfold.runtime.client.codec import EventFilter
from leftfold.runtime.client.errors import Unreadable
from leftfold.runtime.client.key_checks import ids_in
from leftfold.runtime.client.session import Session
from leftfold.runtime.protocol import client_frames as frames

SESSION = session_id(1)


class Numbered(Actor[int]):
    @command
    def create(self) -> None: ...


@pytest.mark.parametrize("last_request", [bytes(3), b"\xff" * 8, b"\xff" * 7 + b"\x7f"])
def test_a_damaged_reply_to_open_is_a_protocol_error(last_request):
    session = Session(SESSION)
    session.connected(frames.decode(WELCOME))

    with pytest.raises(frames.ProtocolError, match="a reply to OPEN"):
        session.receive(frames.decode(reply(SESSION, 0, last_request)))


def test_a_damaged_table_of_ids_is_a_protocol_error():
    with pytest.raises(frames.ProtocolError, match="a table of ids"):
        ids_in(frames.decode(reply(SESSION, 1, b"\x01", lib.WIRE_ANSWER)))


@pytest.mark.parametrize("body", [b"\x01", b"\x80\x80", b"\x81\xa1a\xa1\xff"])
def test_a_damaged_message_of_another_version_is_unreadable(body):
    frame = frames.decode(event(1, b"key", body))
    frame = attrs.evolve(frame, message_id=Written.__message_id__, version=1)

    with pytest.raises(Unreadable, match="Written has different fields"):
        EventFilter.of(None, None, Written).event(frame)


def test_an_event_whose_key_has_another_type_is_unreadable_and_can_be_skipped():
    with pytest.raises(Unreadable, match="different key type") as raised:
        EventFilter.of(Numbered, None).event(frames.decode(event(1, b"ann")))

    assert raised.value.position is not None
