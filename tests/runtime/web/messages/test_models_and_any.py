"""pydantic's models and `Any` in HTTP, OpenAPI, pages, TypeScript, exports and imports."""

import json
import subprocess
from datetime import date
from decimal import Decimal
from typing import Any

import jsonschema
import msgspec
import pytest
from pydantic import BaseModel, ConfigDict, Field, HttpUrl, SecretStr, field_validator
from pydantic.alias_generators import to_camel

from leftfold import Actor, App, command, event
from leftfold.actors.codec.integers import encode
from leftfold.actors.codec.json_values import encode_json
from leftfold.actors.protocol.slot_layout import RawEvent, Status
from leftfold.runtime.streams.records import EventRecords, MessageReader
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.json_requests import Problem, message_of_body
from leftfold.runtime.web.http.openapi import openapi
from leftfold.runtime.web.messages.exposure import Exposure
from leftfold.runtime.web.messages.web_schema import web_schema
from leftfold.runtime.web.pages.page_arguments import checked_frame
from leftfold.runtime.web.script import FOLDER
from leftfold.runtime.web.wire.browser_protocol import Frame
from leftfold.tools.commands.types import Declarations


class Signup(BaseModel):
    name: str = Field(alias="userName", min_length=2)
    password: SecretStr = SecretStr("none")
    site: HttpUrl | None = None
    age: int = 0

    @field_validator("name")
    @classmethod
    def marked(cls, name):
        return f"@{name}"


class Profile(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel, validate_by_name=True)
    full_name: str
    home_page: HttpUrl | None = None
    more_data: Any = None


@event
class Joined:
    form: Signup
    data: Any


class Desk(Actor[str], allow="anyone"):
    @command(web=True)
    def join(self, form: Signup, data: Any = None) -> list[Profile]:
        self.context.emit(Joined(form, data))
        return []


app = App(actors=[Desk], imports=[Desk.join])
exposure = Exposure(app)
route = exposure.routes["Desk", "join"]
((Box, reply_id),) = route.replies.items()
DATA = {"full_name": [(Decimal("1.10"), {date(2027, 1, 31)})], "ratio": 0.5}
PLAIN_DATA = {"full_name": [["1.10", ["2027-01-31"]]], "ratio": 0.5}
REPLY = encode(Box([Profile(full_name="Ann", more_data=DATA)]))


def through_the_log(message):
    return route.decode(encode(message))


def test_http_takes_aliases_and_validates_once():
    body = b'{"form": {"userName": "ann", "password": "hush"}, "data": {"userName": [0.1, "1"]}}'
    received = through_the_log(message_of_body(route.message, body)[0])

    assert received.form == Signup(userName="ann", password="hush")
    assert received.form.model_fields_set == {"name", "password"}
    assert repr(received.data) == "{'userName': [0.1, '1']}"


@pytest.mark.parametrize(
    ("form", "problem"),
    [
        ({"userName": "a"}, "at least 2 characters"),
        ({"userName": "ann", "site": "nowhere"}, "should be a valid URL"),
        ({"userName": "ann", "password": "**********"}, "got its mask"),
        ({"userName": "ann", "password": 1}, "should be a valid string"),
        ({"userName": "ann", "role": "admin"}, "has no field `role`"),
    ],
)
def test_http_refuses_a_wrong_model(form, problem):
    with pytest.raises(Problem) as refusal:
        message_of_body(route.message, json.dumps({"form": form}).encode())
    assert problem in repr(refusal.value)


def test_http_replies_with_aliases_as_openapi_describes():
    reply = json.loads(exposure.json_of(reply_id, 0, REPLY))
    assert reply == [{"fullName": "Ann", "homePage": None, "moreData": PLAIN_DATA}]

    document = json.loads(encode_json(openapi(exposure, WebConfig(app="desk:app"))))
    schemas = document["components"]["schemas"]
    assert [*schemas["Profile"]["properties"]] == [*reply[0]]
    assert [*schemas["Signup"]["properties"]] == ["userName", "password", "site", "age"]
    validator = jsonschema.Draft202012Validator(document | {"$ref": "#/components/schemas/Signup"})
    assert validator.is_valid({"userName": "ann", "password": "hush"})
    assert not validator.is_valid({"userName": "a"})


def test_an_export_masks_a_secret_and_an_import_validates():
    id, body = app.encode(Joined(Signup(userName="ann", password="hush"), DATA))
    record = EventRecords(app)(RawEvent((1, 0, 0), 0, route.actor.id, b"a", id, 0, body, b""))
    form = {"name": "@ann", "password": "**********", "site": None, "age": 0}
    assert json.loads(record.line)["fields"] == {"form": form, "data": PLAIN_DATA}

    fields = {"form": {"name": "bob"}, "data": PLAIN_DATA}
    line = {"actor": "Desk", "key": "a", "message": "Desk.join", "fields": fields}
    content = MessageReader(app)(json.dumps(line).encode())
    assert not content.unreadable
    assert content.command.body.endswith(encode(route.message(Signup(userName="bob"), PLAIN_DATA)))


def from_page(body):
    fields = dict.fromkeys(Frame._fields, 0) | {"key": b"a", "body": body}
    return checked_frame(route, Frame(**fields), 60_000)


SCRIPT = """
import { Reader, Writer, writeFields, hex, unhex } from "%s";
const [schema, id, replyId, reply] = JSON.parse(process.argv[1]);
const [profile] = new Reader(unhex(reply), schema, false).message(replyId);
const out = new Writer(), data = { ...profile.more_data, missing: undefined };
writeFields(out, schema.messages[id].fields, { form: { name: "ann", password: "hush" }, data }, "join", schema);
console.log(JSON.stringify([profile, hex(out.done())]));
"""


def test_a_page_reads_and_sends_ordinary_values():
    reply = exposure.current(reply_id, 0, REPLY).hex()
    given = json.dumps([web_schema(app), route.message_id, reply_id, reply])
    script = SCRIPT % (FOLDER / "leftfold-values.js").as_uri()
    printed = subprocess.check_output(["node", "--input-type=module", "-e", script, given])
    profile, request = json.loads(printed)
    assert profile == {"full_name": "Ann", "home_page": None, "more_data": PLAIN_DATA}

    received = route.decode(from_page(bytes.fromhex(request)).body)
    assert received == route.message(Signup(userName="ann", password="hush"), PLAIN_DATA)
    assert "more_data: unknown" in Declarations(web_schema(app), False).text()


@pytest.mark.parametrize("code", [32, 33, 34, 99])
def test_a_page_sends_only_plain_data_under_any(code):
    data = msgspec.msgpack.Ext(code, msgspec.msgpack.encode(["Decimal", "1"]))
    body = msgspec.msgpack.encode({"form": {"name": "ann"}, "data": [data]})
    assert from_page(body).status == Status.BAD_REQUEST
