"""`leftfold set` and `leftfold state` with a path look at a value without what it shares."""

import json
from dataclasses import field

import pytest
from operating import correct, prepare

from leftfold import Actor, App, Folded, Rejected, command
from leftfold.actors.machine.requests.inspection import inspect
from leftfold.actors.protocol.slot_layout import Status


class Part:
    def __init__(self):
        self.count = 0


class Item:
    def __init__(self, world):
        self.world, self.zone, self.charges = world, world.zones[0], Part()


class World:
    def __init__(self):
        self.now, self.zones = 0, [Part(), Part()]
        self.bank = {id: Item(self) for id in range(600)}
        self.pair = [0], "text"
        self.bank[2].queues = ["north"], ["south"]
        self.bank[1].queue, self.bank[1].home = self.bank[2].queues[0], self.bank


class Shard(Actor[str]):
    world: World = field(default_factory=World)

    @command
    def tick(self) -> None:
        self.world.now += 1
        self.world.zones[0].count += 1
        self.world.bank[1000 + self.world.now] = None

    @command
    def use(self) -> None:
        self.world.bank[1].charges.count += 1
        self.world.pair[0].append(1)

    @command
    def move(self) -> None:
        self.world.bank[1].zone = self.world.zones[1]

    @command
    def requeue(self) -> None:
        self.world.bank[1].queue = self.world.bank[2].queues[1]


app = App(actors=[Shard])


def started(**options):
    fold = Folded(app, **options)
    fold.at(Shard, "eu").tick()
    return fold


def test_an_item_is_removed_although_what_it_refers_to_has_changed():
    fold = started()
    (row,), removal = prepare(fold, "Shard", "eu", remove=["world.bank[1]"])
    fold.at(Shard, "eu").tick()
    fold.ask_system(removal)

    assert json.loads(row.before)["world"] == {"$ref": "world"}
    assert 1 not in fold.actor(Shard, "eu").world.bank
    fold.check_replay()


@pytest.mark.parametrize(
    ("rules", "place", "change"),
    [
        (18, "world.bank[1]", Shard.use()),
        (18, "world.bank[1]", Shard.move()),
        (18, "world.bank[1]", Shard.requeue()),
        (18, "world.pair", Shard.use()),
        (17, "world.bank[1]", Shard.tick()),
    ],
)
def test_a_value_that_has_changed_is_left_alone(rules, place, change):
    fold = started(rules=rules)
    _, correction = prepare(fold, "Shard", "eu", f"{place}=null")
    fold.ask("eu", change)
    with pytest.raises(Rejected, match="changed in the meantime"):
        fold.ask_system(correction)


def test_a_preview_does_not_render_a_large_value():
    rows = correct(started(), "Shard", "eu", "world.bank=null")
    assert rows == [("world.bank", "(more than 2000 values)", "null")]


def state(path):
    fold = started()
    status, _, body = inspect(fold.app, fold.machine.state, f"Shard {path}", b"eu", 1_000)
    return json.loads(body)["state"] if status == Status.OK else body.decode()


def test_a_path_shows_one_object_of_an_actor_that_is_too_large():
    item = state("world.bank[1]")
    assert item["charges"] == {"$class": "Part", "count": 0}
    assert item["zone"]["$ref"].startswith("a shared Part #")
    assert state("world.bank.1.zone") == {"$class": "Part", "count": 1}
    assert state("world.now") == 1


@pytest.mark.parametrize(
    ("path", "error"),
    [
        ("world.bank[999]", "world.bank[999] does not exist"),
        ("world.bnak", "has no such attribute; it has now, zones, bank, pair"),
        ("world.now=5", "use `leftfold set`"),
        ("world.bank", "holds more than 500 values"),
    ],
)
def test_a_path_that_cannot_be_shown_is_explained(path, error):
    assert error in state(path)
