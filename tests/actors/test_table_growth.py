"""A large Table doubles or closes its holes a little at a time, with no visible difference."""

import subprocess
import sys
from pathlib import Path
from random import Random

import attrs
import pytest
from campaign_length import in_long

from leftfold import App, Command, Context, Folded, Rejected, Table, actor, handler, message, state
from leftfold.actors.machine.machine import Machine

ROOT = Path(__file__).parents[2]
INDEX_BATCH = 32

pytestmark = pytest.mark.campaign


@pytest.fixture(scope="module")
def grow(tmp_path_factory):
    if sys.platform != "linux":
        pytest.skip("only Linux grows a mapping in place")
    program = tmp_path_factory.mktemp("harness") / "hash_table_harness"
    options = ["-std=gnu11", "-g", "-O1", "-Wall", "-Wextra", "-Werror"]
    options += ["-fsanitize=address,undefined", "-fno-sanitize-recover=all"]
    options += [f"-I{ROOT}/actors/table", f"-I{ROOT}/actors/native"]
    source = ROOT / "tests/support/c/hash_table_harness.c"
    subprocess.run(["gcc", *options, source, "-o", program], check=True)

    def run(*arguments):
        output = subprocess.check_output([program, *map(str, arguments)])
        most_hashed, hashed, comparisons_during_growth, capacity = map(int, output.split())
        assert hashed > 100_000 and comparisons_during_growth > 0
        return most_hashed, capacity

    return run


@pytest.mark.long
@pytest.mark.parametrize(("row_bytes", "removals_percent"), [(0, 0), (0, 10), (24, 15)])
def test_no_change_hashes_more_than_a_batch_of_records(grow, row_bytes, removals_percent):
    assert grow(1, 140_000, row_bytes, removals_percent, 0)[0] <= 2 * INDEX_BATCH


@pytest.mark.long
@pytest.mark.parametrize("removals_percent", [30, 45])
def test_a_table_with_many_holes_keeps_its_items(grow, removals_percent):
    grow(2, 100_000, 24, removals_percent, 0)


@pytest.mark.long
@pytest.mark.parametrize(
    ("row_bytes", "kept", "victims", "capacity"),
    [
        (0, 50_000, "random", 2**17),
        (24, 50_000, "oldest", 2**17),
        (0, 50_000, "newest", 2**17),
        (96, 5_000, "random", 2**15),
        (248, 900, "oldest", 2**13),
    ],
)
def test_holes_are_closed_a_batch_at_a_time(grow, row_bytes, kept, victims, capacity):
    """No record may move in a transaction that has removed one, so a commit takes the steps for its
    own insertions and for those that were rolled back before it."""
    most_fetched, final_capacity = grow(4, 50_000, row_bytes, 0, 0, kept, victims)
    assert most_fetched <= 64 * INDEX_BATCH and final_capacity <= capacity


@pytest.mark.later_cases_long
@pytest.mark.parametrize("failing_remap", [1, 2], ids=["rows", "records"])
def test_a_table_that_cannot_grow_in_place_is_copied(grow, failing_remap):
    assert grow(3, 70_000, 24, 10, failing_remap)[0] > 2 * INDEX_BATCH


@state
class Seat:
    cents: int = 0


@message(id=1)
class Seen:
    oldest: int
    newest: int
    cents: int


@message(id=2)
class Change(Command[Seen]):
    keys: list[int]
    fails: bool = False


def app_of(kind):
    @actor(id=1, key=str)
    class Hall:
        seats: kind[int, Seat] = attrs.field(factory=kind)

        @handler
        def change(self, command: Change, context: Context) -> Seen:
            cents = 0
            for key in command.keys:
                if key in self.seats:
                    cents += self.seats.pop(key).cents
                else:
                    self.seats[key] = Seat(key)
            if command.fails:
                raise Rejected(str(cents))
            return Seen(next(iter(self.seats)), next(reversed(self.seats)), cents)

    return App(actors=[Hall])


def reply(fold, command):
    try:
        return fold.ask("hall", command)
    except Rejected as rejection:
        return str(rejection)


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, *in_long(1)])
def test_transactions_and_snapshots_match_a_dict_while_a_table_doubles(seed):
    """The next index is built from at most 57,344 records on, and takes over by 65,536."""
    rng, newest = Random(seed), 55_000
    folds = with_dict, with_table = [Folded(app_of(kind), strict=False) for kind in (dict, Table)]
    for first in range(0, newest, 1000):
        command = Change(list(range(first, first + 1000)))
        assert reply(with_table, command) == reply(with_dict, command)
    for number in range(900):
        keys = [*range(newest, newest := newest + rng.randrange(40))]
        keys += [newest - rng.randrange(rng.choice([50, newest])) for _ in range(rng.randrange(8))]
        rng.shuffle(keys)
        command = Change(keys, fails=rng.random() < 0.25)
        assert reply(with_table, command) == reply(with_dict, command)
        if number % 100 == 0:
            chunks = list(with_dict.machine.snapshot(verify=False))
            assert list(with_table.machine.snapshot(verify=False)) == chunks
            restored = Machine.restore(with_table.app, None, 1, chunks)
            assert restored.state_digest() == with_dict.machine.state_digest()

    model, table = (fold.actor(fold.app.actor_types[1].cls, "hall").seats for fold in folds)
    assert len(table) > 65_536 and list(table.items()) == list(model.items())
    assert all(table.get(key) == model.get(key) for key in range(newest))


@pytest.mark.long
def test_transactions_and_snapshots_match_a_dict_while_a_table_is_compacted():
    """With 50,000 rows there are 131,072 positions, and compaction begins near 7/8 of them."""
    rng, newest = Random(0), 66_000
    folds = with_dict, with_table = [Folded(app_of(kind), strict=False) for kind in (dict, Table)]
    present = list(range(newest))
    commands = [Change(present[first : first + 1000]) for first in range(0, newest, 1000)]
    rng.shuffle(present)
    commands += [Change([present.pop() for _ in range(1000)]) for _ in range(16)]
    while newest < 135_000:
        added = [*range(newest, newest := newest + 250)]
        removed = rng.sample(range(len(present)), len(added))
        keys = [*added, *(present[at] for at in removed)]
        rng.shuffle(keys)
        commands.append(Change(keys, fails=rng.random() < 0.1))
        if not commands[-1].fails:
            for at, key in zip(removed, added, strict=True):
                present[at] = key
    for number, command in enumerate(commands):
        assert reply(with_table, command) == reply(with_dict, command)
        if number > 250 and number % 16 == 0:
            assert with_table.machine.state_digest() == with_dict.machine.state_digest()

    model, table = (fold.actor(fold.app.actor_types[1].cls, "hall").seats for fold in folds)
    assert list(table.items()) == list(model.items())
    assert all(table.get(key) == model.get(key) for key in range(newest))
