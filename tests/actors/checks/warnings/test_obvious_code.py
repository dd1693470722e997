"""Obvious code that reveals too much fails or gets a warning, unlike the correct code beside it."""

from uuid import UUID

import pytest

from leftfold import (
    Actor,
    App,
    Folded,
    Forbidden,
    UsualAudience,
    command,
    event,
    index,
    query,
)
from leftfold.testing import AppWarning, CommandFailed

# to=None


@event
class Note:
    text: str


@event
class LongNote:
    """C has no codec for it."""

    parts: dict[UUID, set[str]]


def write_home(allow, note, to, strict):
    class Form(Actor[str], allow=allow, emits=[Note, LongNote]):
        @command(allow="anyone")
        def write(self) -> None:
            self.context.emit(note, to=to)

    fold = Folded(App(actors=[Form]), strict=strict)
    fold.at(Form, "ann").write()
    return fold.events[0].to, fold.events[0].is_from_class


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize("note", [Note("a"), LongNote({})])
@pytest.mark.parametrize(
    ("allow", "usual"),
    [(None, (None, False)), ("owner", (("ann",), True)), (lambda: ["bob"], (("bob",), True))],
)
def test_an_event_to_none_fails(allow, usual, note, strict):
    with pytest.raises(CommandFailed, match=r"to=None.*`to=\[\]`.*UsualAudience"):
        write_home(allow, note, None, strict)

    assert write_home(allow, note, UsualAudience, strict) == usual
    assert write_home(allow, note, [], strict) == ((), False)


# The guard of a missing actor


class Org(Actor[str]):
    name: str = index(default="")
    members: frozenset[str] = frozenset()


class Seat(Actor[tuple[str, int]]):
    holder: str = ""


def read_document(allow, *, exists):
    class Doc(Actor[str], allow=allow):
        org: str

        @command(creates=True, allow="anyone")
        def create(self) -> None:
            self.org = "acme"

        @query
        def read(self) -> None: ...

    fold = Folded(App(actors=[Org, Seat, Doc]))
    if exists:
        fold.at(Doc, "plan").create()
    with pytest.raises(Forbidden):
        fold.at(Doc, "plan", caller="eve").read()


@pytest.mark.parametrize(
    "allow",
    [
        lambda doc: Org.at(doc.org).members,
        lambda doc: Seat.at((doc.org, 1)).holder,
        lambda doc: [org.key for org in Org.find(name=doc.org)],
        lambda doc: "admin-of-" + doc.org,
    ],
)
def test_a_guard_may_use_a_field_that_a_missing_actor_lacks(allow):
    read_document(allow, exists=False)


def test_a_broken_guard_still_gets_a_warning():
    with pytest.warns(AppWarning, match="W207 .*the key must be str"):
        read_document(lambda doc: Org.at(len(doc.org)).members, exists=True)
    with pytest.warns(AppWarning, match="W207 .*not bool"):
        read_document(lambda doc: doc.org == "acme", exists=False)
