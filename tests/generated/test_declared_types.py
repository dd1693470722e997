"""Imperfect values of random types have the same outcome on every way into and out of a replica."""

import contextlib
import http.client
import importlib
import itertools
import json
import sys
from urllib.parse import urlencode

import pytest
from campaign_length import fresh_seeds, rounds
from generated_apps.imperfect_values import MARKER, OPEN_VALUES, SENT, WITH_PAID, Case, app_source
from generated_apps.web_clients import fetch
from processes.command import leftfold
from processes.replica import DEADLINE_S, replica
from processes.web_server import plain_browser, web_server

from leftfold import BadRequest, BlockingClient, Folded, Rejected
from leftfold.actors.codec.integers import decode_any, encode
from leftfold.actors.post import by_id
from leftfold.actors.protocol.slot_layout import EVENT, HEADER, REPLY, SlotType, Status
from leftfold.actors.system_messages.operator_requests import PrepareCall
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.streams.records import MessageReader
from leftfold.runtime.web.http.json_requests import parameter_forms
from leftfold.runtime.web.wire.browser_protocol import EVENTS_HEAD, LIVE
from leftfold.tools.replicas.operator_client import operator_client

pytestmark = pytest.mark.campaign
APP, KEY, REFUSED = "imperfect:app", "k", "refused"


class Page:
    """Sends any bytes, and searches all that it receives for the marker."""

    def __init__(self, browser):
        self.browser, self.schema = browser, browser.hello()["schema"]
        self.commands, self.others = itertools.count(1), itertools.count(1)
        browser.connection.send(frames.open_session(browser.session))
        self.receive()

    def receive(self):
        received = self.browser.bytes()
        assert MARKER.encode() not in received
        return received

    def id_of(self, name, actor=None):
        messages = self.schema["messages"].items()
        return next(int(id) for id, m in messages if (m["name"], m.get("actor")) == (name, actor))

    def send(self, kind, actor, name, **fields):
        id, session, body = self.id_of(name, actor), self.browser.session, encode(fields)
        if kind == SlotType.COMMAND:
            frame = frames.command(id, session, next(self.commands), 1, KEY.encode(), body)
        else:
            frame = frames.query(id, session, number := next(self.others), KEY.encode(), body)
        self.browser.connection.send(HEADER.pack(len(frame), kind, id) + frame[HEADER.size :])
        reply = self.receive()
        if kind == LIVE:
            self.browser.send_json(type="stop", number=number)
        length, *_, status, _ = REPLY.unpack_from(reply)
        if details := reply[length + HEADER.size :]:
            return decode_any(b"\x92" + details)[1]["value"]
        if status in (Status.BAD_REQUEST, Status.REJECTED):
            return REFUSED
        assert status == Status.OK, reply
        return decode_any(reply[REPLY.size :])["value"]

    def event(self, actor, name):
        number, actor_id = next(self.others), self.schema["actors"][actor]["id"]
        wanted = {"actor": actor_id, "message": self.id_of(name), "key": None, "after": [0, 0, 0]}
        self.browser.send_json(type="subscribe", number=number, **wanted)
        event = self.receive()[EVENTS_HEAD.size :]
        self.browser.send_json(type="stop", number=number)
        return decode_any(event[EVENT.size + len(KEY) :])["value"]


class World:
    def __init__(self, directory, stack):
        self.directory, self.module = directory, importlib.import_module("imperfect")
        running = stack.enter_context(replica(directory / "data", APP, app_directory=directory))
        self.address = f"127.0.0.1:{running.port}"
        web = web_server(directory, self.address, "--rate", "100000", app=APP, cwd=directory)
        self.web = stack.enter_context(web)
        self.page = Page(stack.enter_context(plain_browser(self.web)))
        self.client = stack.enter_context(BlockingClient.connect(self.address))
        self.operator = stack.enter_context(operator_client(self.address))
        self.fold = Folded(self.module.app, strict=False)

    def value(self, source):
        return eval(source, vars(self.module))

    def python(self, client, actor, method, source):
        try:
            value = self.value(source)
        except ValueError, TypeError, Rejected:
            return REFUSED
        try:
            return getattr(client.at(self.value(actor), KEY), method)(value)
        except BadRequest, Rejected:
            return REFUSED

    def http(self, path, body=None):
        status, text = fetch(self.web.port, path, body)
        assert status in (200, 400, 409) and MARKER not in text, text
        shown = json.loads(text)
        if status == 200:
            return shown
        return shown["rejection"]["fields"]["value"] if "rejection" in shown else REFUSED

    def server_sent_event(self, actor, name):
        connection = http.client.HTTPConnection("127.0.0.1", self.web.port, timeout=DEADLINE_S)
        with contextlib.closing(connection):
            connection.request(
                "GET", f"/events/{actor}/{name}", headers={"Last-Event-ID": "x:1.0.0"}
            )
            line = next(line for line in connection.getresponse() if line.startswith(b"data: {"))
        return json.loads(line.removeprefix(b"data: "))["event"]["value"]

    def call(self, actor, method, *arguments):
        try:
            prepared = self.operator.prepare(PrepareCall([actor, KEY, method, *arguments], True))
            if prepared.is_query:
                return json.loads(self.operator.query_encoded(prepared.command, "").text)
            return decode_any(self.operator.send_encoded(prepared.command, "").body)["value"]
        except OperatorError, Rejected:
            return REFUSED

    def imported(self, actor, plain):
        """An import has no reply, so a client delivers what the importer has read."""
        line = {"message": f"{actor}.take", "key": KEY, "fields": {"value": plain}}
        content = MessageReader(self.module.app)(json.dumps(line).encode())
        if content.unreadable:
            return REFUSED
        command = by_id(content.command, {line["message"]: self.page.id_of("take", actor)})
        try:
            return decode_any(self.operator.send_encoded(command, "").body)["value"]
        except OperatorError, Rejected:
            return REFUSED


def check_inward(world, case, fields):
    actor = f"Case{case.number}"
    source = case.inward.around(f"{case.record}(**{fields})", "value")
    forged = fields | ({"paid": True} if case.record in WITH_PAID else {})
    plain = world.value(case.inward.around(repr(forged), "plain"))
    is_repeated = parameter_forms(world.value(actor).read.message)["value"].items is not None
    parameters = urlencode([("value", json.dumps(x)) for x in (plain if is_repeated else [plain])])
    outcomes = {
        "page": world.page.send(SlotType.COMMAND, actor, "take", value=plain),
        "page's query": world.page.send(SlotType.QUERY, actor, "read", value=plain),
        "live query": world.page.send(LIVE, actor, "read", value=plain),
        "POST": world.http(f"/ask/{actor}/{KEY}/take", {"value": plain}),
        "GET": world.http(f"/query/{actor}/{KEY}/read?{parameters}"),
        "import": world.imported(actor, plain),
    }
    for method in "take", "read":
        outcomes[f"call {method}"] = world.call(actor, method, f"value={json.dumps(plain)}")
        outcomes[f"client {method}"] = world.python(world.client, actor, method, source)
        outcomes[f"Folded {method}"] = world.python(world.fold, actor, method, source)
    assert outcomes == dict.fromkeys(outcomes, outcomes["client take"]), source
    return outcomes["page"]


def check_outward(world, case):
    actor, event = f"Case{case.number}", f"Shown{case.number}"
    declared = world.value(case.outward.around("{'name': 'ann', 'spent': '0'}", "plain"))
    outcomes = {
        "reply": world.page.send(SlotType.COMMAND, actor, "give"),
        "event": world.page.event(actor, event),
        "answer": world.page.send(SlotType.QUERY, actor, "show"),
        "live answer": world.page.send(LIVE, actor, "show"),
        "rejection": world.page.send(SlotType.COMMAND, actor, "refuse"),
        "POST": world.http(f"/ask/{actor}/{KEY}/give", {}),
        "GET": world.http(f"/query/{actor}/{KEY}/show"),
        "409": world.http(f"/ask/{actor}/{KEY}/refuse", {}),
        "server-sent event": world.server_sent_event(actor, event),
        "call": world.call(actor, "show"),
    }
    assert outcomes == dict.fromkeys(outcomes, declared), case.source()
    record = OPEN_VALUES.get(case.declared, "Profile('ann')")
    expected = world.value(case.outward.around(record, "value"))
    for client in world.client, world.fold:
        assert client.at(world.value(actor), KEY).show() == expected
    in_process = world.fold.at(world.value(actor), KEY)
    in_process.give()
    with pytest.raises(Rejected):
        in_process.refuse()
    assert not any(MARKER.encode() in entry.egress for entry in world.fold.log[-2:])
    return declared


def check_seeds(seeds, directory, monkeypatch):
    cases = [*map(Case.draw, seeds)]
    (directory / "imperfect.py").write_text(app_source(cases))
    monkeypatch.syspath_prepend(directory)
    with contextlib.ExitStack() as stack:
        stack.callback(sys.modules.pop, "imperfect", None)
        world, emitted = World(directory, stack), []
        for case in cases:
            for client in world.client, world.fold:
                client.at(world.value(f"Case{case.number}"), KEY).create()
            valid, _, negative, *_ = [check_inward(world, case, fields) for fields in SENT]
            assert valid != REFUSED and "paid=True" not in valid and negative == REFUSED
            emitted += [{"value": check_outward(world, case)}] * 2
        status, document = fetch(world.web.port, "/openapi.json")
        assert status == 200 and '"default":1' not in document
        options = "--connect", world.address, "--to", "events.jsonl", "--once"
        done = leftfold("export", APP, *options, cwd=directory)
        assert done.returncode == 0, done.stderr
    exported = (directory / "events.jsonl").read_text()
    assert MARKER not in exported
    assert [json.loads(line)["fields"] for line in exported.splitlines()] == emitted


@pytest.mark.long
def test_every_way_has_the_same_outcome(tmp_path, monkeypatch):
    check_seeds(range(24), tmp_path, monkeypatch)


@pytest.mark.long
def test_the_same_for_fresh_types(tmp_path, monkeypatch):
    check_seeds(fresh_seeds(rounds(600)), tmp_path, monkeypatch)
