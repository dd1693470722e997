"""After a build change, the state equals what the new build would restore from a snapshot,
whichever conversion path each actor takes."""

from datetime import date
from typing import Annotated, Any

import attrs
import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from leftfold import Actor, Folded, command
from leftfold.actors import App, Command, Context, actor, handler, message
from leftfold.actors.errors import ActorsError, SnapshotRefused
from leftfold.actors.limits import Limits
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state.state import Quarantine, State
from leftfold.actors.releases.converting.build_change import convert
from leftfold.actors.releases.converting.kept_types import shared_fields
from leftfold.actors.snapshot import writer

SEED, LIMITS = 7, Limits()
NUMBERS = st.integers(-(2**63), 2**63 - 1)
TYPES: dict[Any, tuple[Any, st.SearchStrategy[Any]]] = {
    int: (3, NUMBERS),
    float: (0.5, st.floats(allow_nan=False)),
    str: ("", st.text(st.characters(exclude_categories=["Cs"]))),
    bytes: (b"x", st.binary()),
    bool: (True, st.booleans()),
    int | None: (None, NUMBERS | st.none()),
    date: (date(2026, 1, 2), st.dates()),
    list[int]: (list, st.lists(NUMBERS)),
    tuple[str, int]: (("", 0), st.tuples(st.sampled_from("abc"), NUMBERS)),
    dict[str, list[bool]]: (dict, st.dictionaries(st.sampled_from("abc"), st.lists(st.booleans()))),
}
"""The default and a value strategy for each field type."""
Fields = dict[str, tuple[Any, Any]]


@message(id=1)
class Put(Command[None]):
    n: int


def app_of(fields: Fields, name: str = "Box") -> App:
    """An App with one actor, whose `fields` map each name to a type and a default."""

    def put(self: Any, command: Put, context: Context) -> None: ...

    put.__annotations__ = {"command": Put, "context": Context, "return": None}
    body: dict[str, Any] = {
        field: attrs.field(factory=default) if default in (list, dict) else default
        for field, (_, default) in fields.items()
    }
    annotations = {field: hint for field, (hint, _) in fields.items()}
    put.__qualname__ = f"{name}.put"
    body |= {"put": handler(put), "__annotations__": annotations, "__module__": __name__}
    return App(actors=[actor(id=1, key=str)(type(name, (), body))], name="boxes")


def state_of(app: App, *values: dict[str, Any]) -> State:
    """A state with one actor for each dict of field values."""
    state = Machine(app, LIMITS, SEED).state
    for number, fields in enumerate(values):
        instance = app.actor_types[1].cls()
        for field, value in fields.items():
            setattr(instance, field, value)
        state.actors[1][b"%d" % number] = instance
    state.actors_count = len(values)
    return state


def restored(old: App, new: App, state: State) -> State:
    """The state of a replica that starts from a snapshot with the new code."""
    chunks = writer.write(old, state, SEED, chunk_bytes=1 << 16, verify=True)
    return Machine.restore(new, LIMITS, SEED, chunks).state


def outcome(migrate: Any, old: App, new: App, state: State) -> tuple[Any, ...]:
    """A comparable summary of the new state, or the type of the error."""
    try:
        result = migrate(old, new, state)
    except ActorsError as error:
        return (type(error),)
    actors = result.actors.get(1, {})
    fields = [attrs.astuple(instance, recurse=False) for instance in actors.values()]
    return writer.digest(new, result, SEED), repr(fields), list(actors), result.actors_count


def converted(old: App, new: App, state: State) -> State:
    return convert(old, new, state, LIMITS, SEED)


@pytest.mark.long
@given(st.data())
@settings(max_examples=150)
def test_any_field_change_gives_the_same_result_as_a_snapshot_restore(data: st.DataObject) -> None:
    names, types = st.sampled_from("abcdef"), st.sampled_from(list(TYPES))
    before = data.draw(st.dictionaries(names, types, max_size=5))
    after = data.draw(st.just(before) | st.dictionaries(names, types, max_size=5))
    after = {**before, **after} if data.draw(st.booleans()) else after
    old, new = (
        app_of({name: (hint, TYPES[hint][0]) for name, hint in fields.items()})
        for fields in (before, after)
    )
    values = st.fixed_dictionaries({name: TYPES[hint][1] for name, hint in before.items()})
    state = state_of(old, *data.draw(st.lists(values, max_size=4)))
    digest = writer.digest(old, state, SEED)

    assert outcome(converted, old, new, state) == outcome(restored, old, new, state)
    assert writer.digest(old, state, SEED) == digest, "the old state must not change"


def test_plain_fields_are_carried_over_without_a_copy() -> None:
    """Otherwise clients would wait for a second or more at each upgrade."""
    old = app_of({"a": (list[int], list), "b": (int, 0)})
    new = app_of({"b": (int, 0), "more": (str, "!"), "a": (list[int], list)})
    state = state_of(old, {"a": [1, 2], "b": 5})
    (before,), (after,) = state.actors[1].values(), converted(old, new, state).actors[1].values()

    assert shared_fields(old.actor_types[1], new.actor_types[1]) is not None
    assert after.a is before.a and (after.b, after.more) == (5, "!")  # type: ignore[attr-defined]


CHANGES: dict[str, tuple[App, App]] = {
    "another class": (app_of({"a": (int, 0), "b": (int, 0)}), app_of({"a": (int, 0)}, "Crate")),
    "a narrower type": (
        app_of({"a": (int, 0)}),
        app_of({"a": (Annotated[int, msgspec.Meta(le=4)], 0)}),
    ),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_that_a_restore_refuses_is_refused(change: str) -> None:
    old, new = CHANGES[change]
    state = state_of(old, {"a": 5})
    for migrate in (converted, restored):
        with pytest.raises(SnapshotRefused):
            migrate(old, new, state)


def test_a_field_that_a_handler_deleted_gets_its_default() -> None:
    old, new = app_of({"a": (int, 0)}), app_of({"a": (int, 0), "b": (int, 0)})
    state = state_of(old, {"a": 5})
    del state.actors[1][b"0"].a  # type: ignore[attr-defined]

    assert converted(old, new, state).actors[1][b"0"].a == 0  # type: ignore[attr-defined]


def test_an_unencodable_quarantined_actor_converts_the_same_after_a_restore() -> None:
    """Those replicas have a fresh actor in its place, created by the old code."""
    old, new = app_of({"a": (int, 1)}), app_of({"a": (int, 2)})
    state = state_of(old, {"a": object()}, {"a": 1j}, {"a": 9})
    for number in range(3):
        state.quarantined[1, b"%d" % number] = Quarantine(1, 0, "A101", "Box.put", "KeyError")
    after_restore = converted(old, new, restored(old, old, state))
    direct = converted(old, new, state)

    assert [instance.a for instance in direct.actors[1].values()] == [1, 1, 9]  # type: ignore[attr-defined]
    assert writer.digest(new, direct, SEED) == writer.digest(new, after_restore, SEED)


def test_an_actor_keeps_the_fields_that_it_inherits():
    def build():
        class Vehicle(Actor[int]):
            miles: int = 0

        class Car(Vehicle):
            seats: int = 0

            @command
            def drive(self) -> None:
                self.miles, self.seats = 7, 4

        return Car

    old, new = build(), build()
    fold = Folded(App(actors=[old]))
    fold.at(old, 1).drive()

    fold.upgrade(App(actors=[new]))

    assert (fold.actor(new, 1).miles, fold.actor(new, 1).seats) == (7, 4)
