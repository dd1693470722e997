"""Each stored object has a lasting number, which is the same on all replicas."""

import random
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

import pytest
from samples.object_worlds import Slotted, Thing, restart

from leftfold import Actor, ActorFailed, App, Folded, Rejected, command, query
from leftfold.actors._native import serial_of
from leftfold.actors.codec.member_order import in_total_order, key_of

STEPS: list[Any] = []


class Other(Thing):
    pass


@dataclass
class Line:
    count: int = 0


class Room(Actor[str]):
    things: Any = field(default_factory=lambda: [Thing()])
    lines: list[Line] = field(default_factory=list)

    @command
    def run(self, step: int) -> None:
        STEPS[step](self)

    @query
    def look(self, step: int) -> None:
        STEPS[step](self)


def run(fold: Folded, step: Any, key: str = "a", method: str = "run") -> None:
    STEPS.append(step)
    getattr(fold.at(Room, key), method)(len(STEPS) - 1)


def serials(fold: Folded, key: str = "a") -> list[int]:
    return [*map(serial_of, fold.actor(Room, key).things)]


def new_fold(**options: Any) -> Folded:
    fold = Folded(App(actors=[Room]), strict=False, **options)
    run(fold, lambda room: None)
    return fold


def test_only_a_commit_numbers_objects_and_never_repeats_a_number() -> None:
    def fail(room: Room) -> None:
        room.things.append(Thing())
        raise Rejected("no")

    fold = new_fold()
    run(fold, lambda room: room.things.extend([Slotted(), [], Thing()]))
    assert serials(fold) == [1, 2, 0, 3]
    with pytest.raises(Rejected):
        run(fold, fail)
    run(fold, lambda room: setattr(room.things[0], "seen", Thing()), method="look")
    run(fold, lambda room: room.things.pop())
    restart(fold)
    run(fold, lambda room: (room.things.append(Thing()), room.lines.append(Line())))
    assert serials(fold) == [1, 2, 0, 4]
    assert serial_of(fold.actor(Room, "a").lines[0]) == 5


def test_an_object_keeps_its_number_when_any_changes_its_class() -> None:
    def change(room: Room) -> None:
        room.things[1].__class__ = Other
        room.things.insert(0, Thing())

    fold = new_fold()
    run(fold, lambda room: room.things.append(Thing(peers={room.things[0]: 1})))
    run(fold, change)
    assert serials(fold) == [3, 1, 2]


def test_a_release_keeps_the_numbers_and_the_step_from_version_17_gives_them() -> None:
    fold = new_fold(rules=17)
    run(fold, lambda room: room.things.extend([Thing(inner=Thing()), Thing()]))
    assert serials(fold) == [0, 0, 0]
    restart(fold)
    fold.upgrade(App(actors=[Room]))
    assert serials(fold) == [1, 2, 3]
    run(fold, lambda room: room.things.reverse())
    fold.upgrade(App(actors=[Room], name="next"))
    run(fold, lambda room: room.things.append(Thing()))
    assert serials(fold) == [3, 2, 1, 5]
    fold.check_replay()


def scramble(room: Room, seed: int) -> None:
    dice, things = random.Random(seed), room.things
    for _ in range(6):
        one, other, name = dice.choice(things), dice.choice(things), dice.choice("ab")
        match dice.randrange(7):
            case 0:
                things.append(Thing(inner={Thing()}))
            case 1 if len(things) > 1:
                things.remove(one)
            case 2:
                setattr(one, name, other)
            case 3:
                one.a = one.b = Decimal(seed)
            case 4:  # It is logged only if a restart has made two objects of the value.
                one.a = getattr(one, "b", None)
                other.c = Thing()
                one.a = Thing()
            case _:
                setattr(one, name, Thing())


@pytest.mark.later_cases_long
@pytest.mark.parametrize("seed", range(4))
def test_the_numbers_depend_neither_on_restarts_nor_on_reference_counts(seed: int) -> None:
    warm, cold, held = new_fold(), new_fold(), []
    for step in range(60):
        held += warm.actor(Room, "a").things
        for fold in warm, cold:
            run(fold, lambda room, step=step: scramble(room, 100 * seed + step))
        restart(cold)
        assert warm.machine.state_digest() == cold.machine.state_digest()


def test_a_set_of_objects_that_have_one_number_in_two_actors_needs_another_order() -> None:
    taken: list[Any] = []

    def gather(room: Room) -> None:
        STEPS.append(lambda other: taken.append(other.things.pop()))
        Room.at("b").run(len(STEPS) - 1)
        room.things = {room.things[0], taken.pop()}

    fold = new_fold()
    run(fold, lambda room: None, "b")
    assert serials(fold) == serials(fold, "b")

    with pytest.raises(ActorFailed, match="two Thing objects whose plain attributes are alike"):
        run(fold, gather)


def test_objects_without_numbers_are_ordered_by_their_keys_whatever_attributes_they_have() -> None:
    """`in_total_order` has a shortcut for members that all have the same attributes."""
    dice = random.Random(1)
    for _ in range(200):
        names = dice.sample("abc", dice.randint(0, 3))
        members = [Thing(z=number) for number in range(5)]
        for member in members:
            own_names = dice.sample("abc", len(names)) if dice.random() < 0.1 else names
            vars(member).update({name: dice.randrange(3) for name in own_names})
        if dice.random() < 0.2:
            dice.choice(members).added = 1
        dice.shuffle(members)

        assert in_total_order(members) == sorted(members, key=key_of)
