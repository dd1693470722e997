"""What the mirror leaves out has no second way into its tables, and no odd value stops it."""

from dataclasses import field
from types import SimpleNamespace
from typing import Any

from pydantic import BaseModel

from leftfold import Actor, App, Folded, command
from leftfold.tools.mirror.layout import layouts_of
from leftfold.tools.mirror.object_copy import ObjectCopy
from leftfold.tools.mirror.object_layouts import ObjectLayouts
from leftfold.tools.mirror.selection import Selection
from leftfold.tools.objects.values import Values


class Card:
    def __init__(self, number):
        self.number = number


class Person:
    def __init__(self):
        self.name = "ann"


class Login(BaseModel):
    user: str
    _token: str = ""

    def renew(self):
        self._token = "private token"


class Club(Actor[str]):
    things: dict[str, Any] = field(default_factory=dict)

    @command
    def fill(self) -> None:
        self.things["person"] = person = Person()
        person.card = Card("private number")
        self.things["login"] = login = Login(user="bob")
        login.renew()
        self.things["counts"] = {10**5000: "huge"}


app = App(actors=[Club])


def mirrored(*classes, omit=()):
    """Return the text of all rows in the tables of objects."""
    fold = Folded(app)
    fold.at(Club, "chess").fill()
    layouts = layouts_of(fold.app)
    selection = Selection(("Club", *classes), omit, has_references=True).learning({}, layouts)
    copy = ObjectCopy(ObjectLayouts(fold.app, selection, layouts), fold.machine.state)
    for rows in copy.tables():
        rows.choose_types({}, set(), may_change=True)
    return "".join(line for rows in copy.tables() for line in rows.lines())


def test_an_object_that_only_omitted_unnamed_attributes_reach_is_left_out():
    assert "private number" in mirrored("Person", "Card")
    rows = mirrored("Person", "Card", omit=("Person._other",))
    assert "ann" in rows
    assert "private number" not in rows


def test_an_omitted_private_attribute_of_a_model_is_in_no_column():
    assert "private token" in mirrored("Login")
    rows = mirrored("Login", omit=("Login._token",))
    assert "bob" in rows
    assert "private token" not in rows


def test_a_class_that_is_imported_under_the_name_of_another_gets_no_table(monkeypatch):
    modules = Folded(app).app.shapes.names.modules
    monkeypatch.setitem(modules, "importer", SimpleNamespace(Person=Card, Former=Card))
    layouts = layouts_of(app)
    for name, table in ("Person", "person"), ("Former", "card"):
        chosen = Selection((name,), ()).learning({}, layouts).chosen(layouts)
        assert [layout.name for layout in chosen] == [table]


def test_a_key_of_thousands_of_digits_does_not_stop_the_copy():
    assert "huge" in mirrored()


def test_a_tuple_that_is_shared_many_times_is_searched_once():
    shared = (card := Card(1),)
    for _ in range(10):
        shared = shared, shared
    assert [*Values(app).held_by(shared)] == [card]
