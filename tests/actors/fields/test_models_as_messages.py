"""A pydantic model is itself an event or an effect, for every reader of those."""

# ruff: noqa: F811 (tests take the fixture `release`)
import json
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from typing import Any

import pytest
from pydantic import BaseModel, Field, SecretStr, field_validator
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import (
    Actor,
    App,
    DefinitionError,
    Effect,
    Folded,
    GaveUp,
    command,
    effect,
    event,
    on_result,
    runs,
)
from leftfold.actors.codec.json_values import encode_json
from leftfold.actors.protocol.slot_layout import RawEvent
from leftfold.runtime.client.codec import EventFilter
from leftfold.runtime.streams.records import EventRecords
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.openapi import openapi
from leftfold.runtime.web.messages.exposure import Exposure
from leftfold.runtime.web.messages.web_schema import web_schema
from leftfold.tools.commands.types import Declarations

EVENING = datetime(2030, 1, 31, 20, tzinfo=timezone(timedelta(hours=-5)))


class Named(BaseModel):
    name: str = Field(serialization_alias="userName")

    @field_validator("name")
    @classmethod
    def marked(cls, name):
        return f"@{name}"


@event(web=True, needs_key=True)
class Joined(Named):
    at: datetime | None = None
    credit: Decimal = Decimal(0)
    more: dict[str, Any] = {}
    home: Home | None = None


class Home(BaseModel):
    city: str


@event
class Left(BaseModel):
    count: int


@effect(group="name")
class Welcome(Named, Effect[Home]):
    password: SecretStr
    copies: int = 1


@runs(Welcome)
def welcome(mail: Welcome, key: str) -> Home:
    return Home(
        city=f"{mail.name} {mail.password.get_secret_value()} {sorted(mail.model_fields_set)}"
    )


class Club(Actor[str], allow="anyone"):
    city: str = ""
    last: Left | None = None

    @command(web=True)
    def join(self, name: str) -> None:
        self.context.emit(Joined(name=name, at=EVENING, more={"a": [1]}, home=Home(city="Oslo")))
        self.context.start(Welcome(name=name, password="hush"))

    @command
    def leave(self, left: Left) -> Left:
        self.context.emit(left)
        self.last = left
        return left

    @on_result
    def welcomed(self, mail: Welcome, result: Home | GaveUp) -> None:
        self.city = f"{mail.name}: {result.city}"


app = App(actors=[Club])
JOINED = Joined(name="ann", at=EVENING, more={"a": [1]}, home=Home(city="Oslo"))


@pytest.fixture
def fold():
    fold = Folded(app)
    fold.at(Club, "a").join("ann")
    return fold


def test_an_event_arrives_as_it_was_constructed(fold):
    (joined,) = fold.events
    assert joined.message == JOINED
    assert joined.message.at.hour == 20
    assert joined.message.model_fields_set == {"name", "at", "more", "home"}
    wanted = EventFilter.of(Club, "a")
    wanted.take_ids(app.ids)
    assert wanted.decoders[joined.message_id](0, joined.body) == JOINED
    fold.check_replay()


def test_it_is_also_an_argument_a_reply_and_a_field(fold):
    assert fold.at(Club, "a").leave(Left(count=2)) == Left(count=2)
    assert fold.events[-1].message == fold.actor(Club, "a").last == Left(count=2)
    fold.check_replay()


def test_an_effect_is_validated_once_and_keeps_its_secret(fold):
    (mail,) = fold.effects
    fold.finish(mail, welcome(mail, ""))
    assert fold.actor(Club, "a").city == "@ann: @ann hush ['name', 'password']"
    fold.check_replay()


def test_pages_http_and_exports_get_the_event(fold):
    (joined,) = fold.events
    exposure, id = Exposure(app), joined.message_id
    fields = {
        "at": EVENING.isoformat(),
        "credit": "0",
        "more": {"a": [1]},
        "home": {"city": "Oslo"},
    }
    assert json.loads(exposure.json_of(id, 0, joined.body)) == {"userName": "@ann"} | fields
    raw = RawEvent((1, 0, 0), 0, joined.actor_type, b"a", id, 0, joined.body, b"")
    assert json.loads(EventRecords(app)(raw).line)["fields"] == {"name": "@ann"} | fields
    document = json.loads(encode_json(openapi(exposure, WebConfig(app="club:app"))))
    assert [*document["components"]["schemas"]["Joined"]["properties"]] == ["userName", *fields]
    listed = web_schema(app)["messages"][str(id)]["fields"]
    assert [name for name, *_ in listed] == ["name", *fields]
    assert "more: " in Declarations(web_schema(app), False).text()


SOURCE = """
from pydantic import BaseModel, SecretStr

@event({options})
class Paid(BaseModel):
    cents: int
    {member}

@effect
class Mail(BaseModel, Effect[None]):
    to: str
    {member}

class Account(Actor[str], allow="owner"):
    @command
    def pay(self) -> None:
        self.context.emit(Paid(cents=1))
        self.context.start(Mail(to="ann"))
"""


@pytest.mark.parametrize(
    ("before", "after"),
    [("", "note: str = 'hi'"), ("a: int = 1", "a: int = 1; b: int = 2"), ("a: int = 1", "a: int")],
)
def test_a_release_changes_the_fields_of_a_pending_effect(release, before, after):
    old = release(SOURCE.format(options="", member=before))
    fold = Folded(old.app)
    fold.at(old.Account, "a", caller="a").pay()
    fold.upgrade((new := release(SOURCE.format(options="", member=after))).app)
    assert fold.effects == [new.Mail(to="ann", a=1)]
    fold.check_replay()


@pytest.mark.parametrize(
    ("member", "problem"),
    [
        ("pin: SecretStr | None = None", r"Paid\.pin is a secret"),
        ("model_config = {'extra': 'allow'}", "would lose the extra fields"),
    ],
)
def test_it_passes_the_checks_of_any_model(release, member, problem):
    with pytest.raises(DefinitionError, match=problem):
        release(SOURCE.format(options="web=True", member=member))


def test_it_does_not_inherit_from_another_event():
    with pytest.raises(DefinitionError, match="derive both from a model without a decorator"):

        @event
        class Expelled(Left): ...
