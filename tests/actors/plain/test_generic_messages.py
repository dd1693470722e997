"""A method takes and returns a generic dataclass, which counts as the class with its arguments filled in."""

import json
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Annotated, TypedDict

import attrs
import pytest
from annotated_types import Gt
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import Actor, App, Folded, Rejected, command, event, invariant, query
from leftfold.actors.codec.json_values import encode_json
from leftfold.actors.errors import DefinitionError
from leftfold.actors.fields.arguments import built_from_json
from leftfold.actors.testing import CommandFailed
from leftfold.runtime.web.config import WebConfig
from leftfold.runtime.web.http.openapi import openapi
from leftfold.runtime.web.messages.exposure import Exposure
from leftfold.testing import simulate

# ruff: noqa: F811 (tests take that fixture)


@dataclass
class Page[T]:
    items: list[T]
    more: bool = False


@dataclass
class User:
    name: str


@dataclass
class Admin(User):
    password: str


@dataclass
class Cash:
    cents: Decimal


@event(web=True, needs_key=True)
class Listed:
    page: Page[User]


ANN = Admin("ann", "secret")


class Directory(Actor[str], allow="anyone"):
    kept: Page[User] | None = None

    @command
    def keep(self, page: Page[User]) -> Page[User] | None:
        before, self.kept = self.kept, page
        return before

    @command(web=True)
    def both(self) -> tuple[Page[User], Page[Admin]]:
        self.context.emit(Listed(Page([ANN])))
        return Page([ANN]), Page([ANN], more=True)

    @command(web=True)
    def echo(
        self, page: Page[User | Cash], times: Page[datetime] | None = None
    ) -> Page[User | Cash]:
        return page

    @command
    def echo_times(self, times: Page[datetime], *more: datetime) -> Page[datetime]:
        return Page([*times.items, *more])

    @query
    def wrong(self) -> Page[int]:
        return Page(["a"])


app = App(actors=[Directory])


@pytest.mark.parametrize("strict", [False, True])
def test_each_use_is_cut_down_to_its_own_arguments(strict):
    fold = Folded(app, strict=strict)
    assert fold.at(Directory, "a").both() == (Page([User("ann")]), Page([ANN], more=True))
    assert fold.events[0].message == Listed(Page([User("ann")]))
    fold.check_replay()
    outputs = fold.apply(fold.log[-1].kind, fold.slot("a", Directory.both()))
    assert outputs.count(b"secret") == 1


def test_an_argument_may_be_a_union_of_classes_and_is_checked():
    directory, page = Folded(app).at(Directory, "a"), Page([User("ann"), Cash(Decimal(1))])
    assert directory.echo(page, Page([datetime(2030, 1, 1, tzinfo=UTC)])) == page
    with pytest.raises(TypeError, match="would arrive as a User"):
        directory.echo(Page([ANN]))
    with pytest.raises(CommandFailed, match="Expected `int`, got `str`"):
        directory.wrong()


def test_the_state_holds_the_same_class():
    fold, page = Folded(app), Page([User("ann")])
    assert [fold.at(Directory, "a").keep(page) for _ in range(2)] == [None, page]
    fold.check_replay()


def test_a_datetime_in_it_keeps_its_hour():
    evening = datetime.fromisoformat("2030-01-31T20:00-05:00")
    reply = Folded(app).at(Directory, "a").echo_times(Page([evening]), evening)
    assert [each.hour for each in reply.items] == [20, 20]


def test_json_holds_it():
    message = Directory.echo(Page([User("ann"), Cash(Decimal("1.10"))]))
    text = encode_json(message)
    assert json.loads(text)["page"]["items"][1] == {"$type": "Cash", "cents": "1.10"}
    assert built_from_json(text, type(message)) == message


@dataclass
class Ok[T]:
    value: T


@dataclass
class Err:
    reason: str


type Result[T] = Ok[T] | Err


@event
class Tried:
    result: Result[User]


class Handles(Actor[str], allow="anyone"):
    last: Result[User] | None = None

    @command(web=True)
    def note(self, result: Result[User], times: Result[datetime] | None = None) -> Result[User]:
        self.last = result
        self.context.emit(Tried(result))
        return result

    @command(web=True)
    def admin(self) -> list[Result[User]]:
        self.context.emit(Tried(Ok(ANN)))
        return [Ok(ANN), Err("none")]

    @command
    def count(self, result: Result[Annotated[int, Gt(0)]]) -> Result[int]:
        return Ok("a") if result == Ok(2) else result


results = App(actors=[Handles])


@pytest.mark.parametrize("result", [Ok(User("ann")), Err("taken")])
def test_it_may_be_a_member_of_a_union(result):
    fold = Folded(results)
    assert fold.at(Handles, "a").note(result) == result == fold.actor(Handles, "a").last
    assert fold.events[0].message == Tried(result)
    fold.check_replay()
    message = Handles.note(result)
    text = encode_json(message)
    assert json.loads(text)["result"]["$type"] == type(result).__name__
    assert built_from_json(text, type(message)) == message


def test_openapi_describes_such_a_member():
    schemas = openapi(Exposure(results), WebConfig(app="handles:app"))["components"]["schemas"]
    (note,) = (each for each in schemas.values() if "times" in each.get("properties", ()))
    members = note["properties"]["result"]["anyOf"]
    assert [each["properties"]["$type"]["const"] for each in members] == ["Ok", "Err"]
    assert "value" in schemas[members[0]["$ref"].rpartition("/")[2]]["properties"]


def test_such_a_member_is_cut_down_and_checked():
    fold = Folded(results)
    handles = fold.at(Handles, "a")
    assert handles.admin() == [Ok(User("ann")), Err("none")]
    assert b"secret" not in fold.apply(fold.log[-1].kind, fold.slot("a", Handles.admin()))
    with pytest.raises(TypeError, match="would arrive as a User"):
        handles.note(Ok(ANN))
    with pytest.raises(Rejected, match="greater than 0"):
        handles.count(Ok(0))
    with pytest.raises(CommandFailed, match="Expected `int`, got `str`"):
        handles.count(Ok(2))
    assert handles.count(Ok(1)) == Ok(1)


@pytest.mark.campaign
def test_a_simulation_makes_it():
    class Guests(Actor[str]):
        count: int = 0

        @command
        def invite(self, page: Page[User], host: Result[User]) -> None:
            self.count += len([user.name for user in page.items]) * isinstance(host, Ok)

        @invariant
        def is_empty(self) -> bool:
            return not self.count

    with pytest.raises(AssertionError, match="is_empty"):
        simulate(App(actors=[Guests]), histories=20, determinism=False)


SOURCE = """
@dataclass
class Page[T]:
    items: list[T]

class Account(Actor[str]):
    @command
    def page(self) -> Page[{}]: return Page([1])
"""


def test_a_release_may_change_its_argument(release):
    old, new = release(SOURCE.format("int")), release(SOURCE.format("int | None"))
    fold = Folded(old.app)
    fold.at(old.Account, "a").page()
    fold.upgrade(new.app)
    assert fold.at(new.Account, "a").page() == new.Page([1])


@attrs.define
class Wrapped[T]:
    value: T


class Parcel(TypedDict):
    wrapped: Wrapped[User]


def test_a_generic_attrs_class_is_refused_with_its_remedy_also_in_a_typed_dict():
    with pytest.raises(DefinitionError, match=r"Parcel\.wrapped: generic .* one for each type"):

        class Echo(Actor[str]):
            @command
            def take(self, parcel: Parcel) -> None: ...
