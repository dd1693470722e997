"""Declared types hold for resent requests, presences, patches, imports and formatted exports."""

import json

import pytest
from generated_apps.web_clients import fetch
from processes.command import leftfold
from processes.replica import replica
from processes.web_server import plain_browser, web_server

from leftfold.actors.codec.integers import encode
from leftfold.actors.protocol.slot_layout import HEADER, REPLY, Status
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.web.wire.browser_protocol import ABSENT, PATCHED, PRESENT, WILL

APP = """
import uuid
from dataclasses import field
from pathlib import Path
import pydantic
from leftfold import Actor, App, Rejected, command

class Closed(Rejected):
    days: int

@pydantic.dataclasses.dataclass
class Order:
    count: int
    id: uuid.UUID = field(default_factory=uuid.uuid4)

    @pydantic.model_validator(mode="after")
    def is_in_time(self):
        if Path("closed").exists():
            raise Closed("too late", days=2)
        return self

class Shop(Actor[str], allow="anyone"):
    @command(web=True, id=7)
    def place(self, order: Order) -> uuid.UUID:
        return order.id

app = App(actors=[Shop])
"""
FIELDS = {"order": {"count": 1}}


@pytest.mark.campaign
def test_a_resent_request_gets_its_reply_and_a_new_one_its_rejection(tmp_path):
    (tmp_path / "closing.py").write_text(APP)
    with (
        replica(tmp_path / "data", "closing:app", app_directory=tmp_path) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", app="closing:app", cwd=tmp_path) as web,
        plain_browser(web) as page,
    ):

        def post(key):
            return fetch(web.port, "/ask/Shop/s/place", FIELDS, {"Idempotency-Key": key})

        def ask(number):
            page.connection.send(frames.command(7, page.session, number, 1, b"s", encode(FIELDS)))
            reply = page.bytes()
            return REPLY.unpack_from(reply)[-2], reply[REPLY.size :]

        page.hello()
        page.connection.send(frames.open_session(page.session))
        page.bytes()
        first = post("a"), ask(1)
        assert [status for status, _ in first] == [200, Status.OK]
        assert (post("a"), ask(1)) == first
        (tmp_path / "closed").touch()
        assert (post("a"), ask(1)) == first

        status, text = post("b")
        assert status == 409
        assert json.loads(text)["rejection"] == {"name": "Closed", "fields": {"days": 2}}
        status, body = ask(2)
        assert status == Status.REJECTED and body.startswith(b"too late")
        assert body.endswith(encode("Closed") + encode({"days": 2}))


ROOM = """
from dataclasses import dataclass, field
import attrs
from leftfold import Actor, App, command, event, query

@dataclass
class Tip:
    cents: int
    paid: bool = field(default=False, init=False)

    def __init__(self, cents):
        if cents < 0:
            raise ValueError("negative")
        self.cents, self.paid = cents, False

@attrs.define(slots=False)
class Line:
    text: str

    def __attrs_post_init__(self):
        self.password = "SECRET"

@event
class Left:
    line: Line

class Room(Actor[str], allow="anyone"):
    lines: list[str] = ["long enough for a patch"] * 200

    @command(web=True, id=7)
    def leave(self, tip: Tip) -> None:
        self.lines.append(repr(tip))
        self.context.emit(Left(Line(repr(tip))))

    @query(web=True, id=8)
    def read(self) -> list[Line]:
        return [Line(text) for text in self.lines]

def line_of(event):
    return event.message.line

app = App(actors=[Room])
"""


def forged(cents):
    return {"tip": {"cents": cents, "paid": True}}


@pytest.mark.long
def test_presences_patches_and_streams_have_declared_values(tmp_path):
    (tmp_path / "room.py").write_text(ROOM)
    lines = ({"message": "Room.leave", "key": "r", "fields": forged(cents)} for cents in (1, -1))
    (tmp_path / "in.jsonl").write_text("".join(json.dumps(line) + "\n" for line in lines))
    with (
        replica(tmp_path / "data", "room:app", app_directory=tmp_path) as running,
        web_server(tmp_path, f"127.0.0.1:{running.port}", app="room:app", cwd=tmp_path) as web,
        plain_browser(web) as page,
    ):

        def stream(tool, *options):
            address = f"127.0.0.1:{running.port}"
            leftfold(tool, "room:app", "--connect", address, "--once", *options, cwd=tmp_path)

        def send(kind, frame):
            length, _, id = HEADER.unpack_from(frame)
            page.connection.send(HEADER.pack(length, kind, id) + frame[HEADER.size :])
            return page.bytes()

        def leave(kind, number, cents):
            return send(
                kind, frames.command(7, page.session, number, 1, b"r", encode(forged(cents)))
            )

        stream("import", "--from", "in.jsonl")
        page.hello()
        page.send_json(type="page", id="first")
        page.connection.send(frames.open_session(page.session))
        page.bytes()
        whole = send(PATCHED, frames.query(8, page.session, 1, b"r", encode({})))
        for number, kind in enumerate((WILL, PRESENT, ABSENT), 1):
            assert b"negative" in leave(kind, number, -1)
        changes = leave(ABSENT, 4, 98765)
        while b"98765" not in changes:
            changes += page.bytes()
        assert len(changes) < len(whole) / 10
        assert b"SECRET" not in whole + changes
        stream("export", "--to", "out.jsonl", "--format", "room:line_of")
    exported = [
        json.loads(line)["fields"] for line in (tmp_path / "out.jsonl").read_text().splitlines()
    ]
    assert exported == [{"text": f"Tip(cents={cents}, paid=False)"} for cents in (1, 98765)]
