"""A request that a constructor refuses now may have run before, and then gets its stored reply."""

import json

import pytest
from generated_apps.web_clients import fetch
from processes.replica import replica
from processes.web_server import plain_browser, web_server

from leftfold.actors.codec.integers import encode
from leftfold.actors.protocol.slot_layout import REPLY, Status
from leftfold.runtime.protocol import client_frames as frames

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

class Shop(Actor[str]):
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
