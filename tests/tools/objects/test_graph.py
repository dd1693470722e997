"""A graph that follows the undo log equals one that is built anew, and so do the mirror's rows."""

import random
from collections import Counter, OrderedDict, deque
from dataclasses import dataclass, field
from enum import Enum
from functools import cache
from itertools import islice, product
from typing import Any, NamedTuple

import pytest
from pydantic import BaseModel, SecretStr

from leftfold import Actor, App, Folded, Rejected, command
from leftfold.tools.console.object_views import ObjectView
from leftfold.tools.console.step_changes import Rehearsal
from leftfold.tools.mirror import object_rows
from leftfold.tools.mirror.layout import layouts_of
from leftfold.tools.mirror.object_copy import ObjectCopy
from leftfold.tools.mirror.object_layouts import ObjectLayouts
from leftfold.tools.mirror.selection import Selection
from leftfold.tools.objects.graph import Graph, noting_writes
from leftfold.tools.objects.references import References
from leftfold.tools.objects.values import Values


class Room:
    def __init__(self, number):
        self.number, self.door, self.secret = number, None, None
        self.line, self.members, self.by_key = deque(), set(), {}
        self.recent, self.pair = OrderedDict(), (number, [])


class Hall(Room):
    pass


class Badge:
    __slots__ = ("room",)

    def __init__(self, room):
        self.room = room


class Color(Enum):
    RED = 1


class Model(BaseModel):
    pass


class Tile(NamedTuple):
    pixels: Any


@dataclass(frozen=True)
class Frame:
    pixels: Any


ALIKE_KEYS = "RED", Color.RED, (1, 2), frozenset((1, 2))
"""The first two have the same cell, and so have the last two."""


def wander(room, rng):
    for _ in range(rng.randrange(4)):
        nested = (each for items in room.by_key.values() for each in items)
        near = [room.door, *room.line, *room.members, *room.recent, *room.pair[1], *nested]
        room = rng.choice([each for each in near if isinstance(each, Room)] or [room])
    return room


def rearrange(start, rng):
    room, key = wander(start, rng), rng.choice([1, *ALIKE_KEYS])
    other = rng.choice([wander(start, rng), Room(rng.randrange(1_000))])
    match rng.randrange(17):
        case 0:
            room.door = rng.choice([other, Badge(other), None])
        case 1 | 2:
            room.line.append(other)
        case 3 if room.line:
            room.line.popleft()
        case 4:
            room.members ^= {other}
        case 5 | 6:
            room.by_key.setdefault(key, []).insert(0, rng.choice([other, [other], key]))
        case 7:
            room.by_key.pop(key, None)
        case 8:
            room.by_key = other.by_key
        case 9:
            room.recent[other] = room.recent.pop(room, 0) + 1
        case 10:
            room.pair[1][:1] = [other]
        case 11:
            rng.choice([room.line, room.members, room.by_key, room.recent]).clear()
        case 12:
            vars(room).setdefault("unnamed", []).append(other)
        case 13:
            room.__class__ = rng.choice([Room, Hall])
        case 14:
            room.secret = other
        case _:
            room.number += 1


class House(Actor[str]):
    entrance: Room = field(default_factory=lambda: Room(0))
    spare: list[Room] = field(default_factory=list)
    frame: Frame | None = None

    @command
    def change(self, seed: int) -> None:
        rng = random.Random(seed)
        for _ in range(rng.randrange(1, 5)):
            rearrange(self.entrance, rng)
        self.spare[:] = [wander(self.entrance, rng)]
        if seed % 10 == 9:
            raise Rejected("undone")

    @command
    def paint(self, color: int) -> None:
        vars(self.entrance).setdefault("pixels", bytearray(2))[0] = color

    @command
    def hang(self) -> None:
        self.entrance.door = 1, Tile(bytearray(1))
        self.entrance.line.append([(bytearray(1),)])
        self.frame = Frame((bytearray(1),))

    @command
    def paint_in_tuples(self) -> None:
        self.entrance.door[1].pixels[0] += 1
        self.entrance.line[0][0][0][0] += 1
        self.frame.pixels[0][0] += 1

    @command
    def hide(self) -> None:
        self.entrance.door = model = Model()
        self.entrance.line.append([[model.model_fields_set]])
        self.entrance.secret = Model()

    @command
    def copy_pair(self) -> None:
        self.entrance.pair = (*[*self.entrance.pair],)

    @command
    def toggle(self, number: int) -> None:
        if self.entrance.by_key.pop(ALIKE_KEYS[number], None) is None:
            self.entrance.by_key[ALIKE_KEYS[number]] = number

    @command
    def hand_out_keys(self, count: int) -> None:
        self.entrance.by_key.update({SecretStr(str(number)): number for number in range(count)})


app = App(actors=[House])


def histories(seed):
    """Yield the Folded and its writes, after each of many batches of commands."""
    rng, fold = random.Random(seed), Folded(app, strict=False)
    fold.at(House, "h").change(0)
    with noting_writes() as writes:
        for _ in range(60):
            yield fold, writes
            writes.clear()
            for _ in range(rng.randrange(1, 4)):
                try:
                    fold.at(House, "h").change(rng.getrandbits(32))
                except Rejected:
                    continue


def test_a_write_inside_a_buffer_is_a_change():
    fold = Folded(app)
    fold.at(House, "h").paint(1)
    graph = Graph(Values(fold.app), fold.actor(House, "h"))
    with noting_writes() as writes:
        fold.at(House, "h").paint(2)
    assert [change[1:] for change in graph.update(writes).changes] == [(b"\1\0", b"\2\0")]
    assert graph.update({}).changes == []


def references(graph):
    return {
        address: {(id(holder.value), *place) for holder, *place in node.referrers}
        for address, node in graph.nodes.items()
    }


@pytest.mark.parametrize("seed", range(2))
def test_an_updated_graph_equals_a_new_one(seed):
    graph, removed_count = None, 0
    for fold, writes in histories(seed):
        values, house = Values(fold.app), fold.actor(House, "h")
        graph = graph or Graph(values, house)
        removed_count += len(graph.update(writes).removed)
        assert references(graph) == references(Graph(values, house))
        assert all(graph.path_to(node)[0][0] is graph.root for node in [*graph.nodes.values()][1:])
    assert removed_count


def test_references_agree_with_the_graph():
    for fold, _ in islice(histories(2), 9, None, 10):
        values, house = Values(fold.app), fold.actor(House, "h")
        graph, found = Graph(values, house), References(fold.app, values, house)
        assert references(graph) == {
            id(each): {(id(link.holder), *link[1:3]) for link in found.links_to(each)}
            for each in found.objects
        }
        for node in graph.nodes.values():
            assert len(found.path_to(node.value)) == len(graph.path_to(node))


def test_no_path_leads_through_a_hidden_attribute():
    fold = Folded(app)
    fold.at(House, "h").hide()
    found = References(fold.app, Values(fold.app), fold.actor(House, "h"))
    room = found.actor.entrance
    path = found.path_to(room.door.model_fields_set)

    assert [link.key for link in path] == ["entrance", "line", 0, 0, 0]
    assert found.path_to(room.secret.model_fields_set) is None


def rehearsed_view(folds, command):
    """Rehearse a command in the first Folded. Return the console's view of it in the second, with
    the ranks that it writes, and its changes according to a whole graph."""
    (rehearsing, fold), values = folds, Values(app)
    rehearsal = Rehearsal(References(app, values, rehearsing.actor(House, "h")))
    with noting_writes() as writes:
        rehearsing.ask("h", command)
    written = rehearsal.written(rehearsing.actor(House, "h"), writes)
    house = fold.actor(House, "h")
    view, graph = ObjectView(app, house, written), Graph(values, house)
    fold.ask("h", command)
    view.finish(app, fold.actor(House, "h"))
    return view, written, graph.update(None).changes


def two_folds(*commands):
    folds = Folded(app, strict=False), Folded(app, strict=False)
    for fold, message in product(folds, commands):
        fold.ask("h", message)
    return folds


def test_the_console_finds_every_changed_object_by_copying_only_the_written_ones():
    folds, compared_count = two_folds(House.change(0)), 0
    for seed in range(0, 120, 2):
        view, written, expected = rehearsed_view(folds, House.change(seed))
        if written is not None:
            holders = [{id(each.place[0].value) for each in it} for it in (view.changes, expected)]
            assert holders[0] == holders[1]
            assert len(view.change_rows(100)) == len(view.changes)
            compared_count += len(written) < len(view.texts.references.objects) / 2
    assert compared_count > 20


def test_the_console_sees_writes_inside_buffers_and_no_change_in_an_equal_tuple():
    folds = two_folds(House.hang())
    rows = rehearsed_view(folds, House.paint_in_tuples())[0].change_rows(100)

    assert sorted(row["path"][-1] for row in rows) == ["0", "door", "pixels"]
    assert all(row["was"] != row["text"] for row in rows if row["path"][-1] == "0")
    assert rehearsed_view(folds, House.copy_pair())[0].changes == []


@cache
def chosen_layouts(app):
    layouts = layouts_of(app)
    classes = "House", "Room", "Hall", "Badge", "Frame"
    selection = Selection(classes, ("Room.secret",), has_references=True)
    return ObjectLayouts(app, selection.learning({}, layouts), layouts)


def copy_of(fold):
    return ObjectCopy(chosen_layouts(fold.app), fold.machine.state)


def store(copy, tables):
    for rows in copy.tables():
        for id, row in rows.pending.items():
            tables[rows.layout.name, id] = row
        rows.pending.clear()
    return {name: row for name, row in tables.items() if row is not None}


def contents(tables):
    """Count the rows without the ids of items, which depend on the history if keys look alike."""
    return Counter(repr((name, "#" in id and id, row[1:])) for (name, id), row in tables.items())


def follow(fold, copy, tables, command, *arguments):
    with noting_writes() as writes:
        command(*arguments)
    copy.catch_up({fold.app.actor_type(House).id: [b"h"]}, writes)
    return store(copy, tables)


def test_the_mirror_shows_a_write_to_a_buffer_inside_a_tuple():
    fold = Folded(app)
    house = fold.at(House, "h")
    house.hang()
    copy = copy_of(fold)
    tables = store(copy, {})
    for count in 1, 2:
        tables = follow(fold, copy, tables, house.paint_in_tuples)
        assert tables == store(copy_of(fold), {})
        assert repr(tables).count(f"x0{count}") == 3


def test_keys_that_look_alike_have_a_row_each():
    fold = Folded(app)
    house = fold.at(House, "h")
    house.paint(0)
    copy, tables, present = copy_of(fold), {}, set()
    for number in 0, 1, 2, 3, 0, 3, 0, 1, 3, 2:
        tables = follow(fold, copy, tables, house.toggle, number)
        present ^= {number}
        values = [row[-2] for (name, _), row in tables.items() if name == "room_by_key"]
        assert sorted(values) == sorted(present)


def test_many_masked_keys_cost_two_hashes_each(monkeypatch):
    fold = Folded(app)
    fold.at(House, "h").hand_out_keys(100)
    names, hashed = [], object_rows._hashed
    monkeypatch.setattr(object_rows, "_hashed", lambda name: names.append(name) or hashed(name))

    tables = store(copy_of(fold), {})

    values = [row[-2] for (name, _), row in tables.items() if name == "room_by_key"]
    assert sorted(values) == [*range(100)]
    assert len(names) <= 2 * 100


@pytest.mark.parametrize("seed", range(2))
def test_the_mirrors_changed_rows_add_up_to_all_rows(seed):
    copy, tables = None, {}
    for fold, writes in histories(seed):
        copy = copy or copy_of(fold)
        copy.catch_up({fold.app.actor_type(House).id: [b"h"]}, writes)
        tables = store(copy, tables)
        assert contents(tables) == contents(store(copy_of(fold), {}))
    assert "secret" not in repr([rows.layout.columns for rows in copy.tables()])
