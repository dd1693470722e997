"""Actors are encoded in place: with msgspec's bytes, and without a write to their memory."""

import subprocess
import sys
from collections import deque
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from typing import Annotated

import msgspec
import pytest
from samples.edge_values import SAMPLES, nestings

from leftfold import Table, state
from leftfold.actors import _native
from leftfold.actors.codec import integers, set_order
from leftfold.actors.protocol.entry_rules import RUNNING_ENTRY
from leftfold.actors.snapshot.large_fields import SPLIT_ITEMS, encode_part
from leftfold.actors.snapshot.layouts import Layout
from leftfold.actors.snapshot.table_runs import Run, runs


@pytest.fixture(autouse=True)
def newest_encoding(monkeypatch):
    set_order.install()
    for rule in "sorts_sets", "encodes_deques", "encodes_object_keys":
        monkeypatch.setattr(RUNNING_ENTRY, rule, True)


def holder_of(hint):
    return state(type("Outer", (), {"__annotations__": {"value": hint}}))


def has_large_integer(body):
    found = []
    try:
        msgspec.msgpack.decode(body, ext_hook=lambda *_: found.append(True))
    except TypeError, msgspec.DecodeError:
        return False  # A key is a record.
    return bool(found)


@pytest.mark.parametrize("sample", SAMPLES, ids=lambda sample: sample.name)
def test_every_type_is_written_in_place_with_the_bytes_of_msgspec(sample):
    values = [value for value in sample.values if not has_large_integer(integers.encode(value))]
    values = [value for value in values if not _native.may_hold_local_time(value)]
    for hint, value in nestings(sample._replace(values=values)) if values else ():
        cls = holder_of(hint)
        table = Table({1: integers.decoder(cls)(integers.encode(cls(value)))})
        (run,) = runs(table, int, cls, encode_part, verify=False)
        assert type(run) is Run, hint
        assert run.payload == integers.encode([table[1]]), hint
        assert _native.fits_in_place(Layout(cls).place, table[1]), hint


@pytest.mark.parametrize("size", [65_535, 65_536, 70_000])
@pytest.mark.parametrize(
    ("hint", "make"),
    [
        (str, lambda size: "x" * size),
        (bytes, bytes),
        (list[int], lambda size: list(range(size))),
        (dict[int, int], lambda size: dict.fromkeys(range(size), 1)),
    ],
)
def test_strict_mode_clears_values_of_any_length_in_c(hint, make, size):
    cls = holder_of(hint)
    instance = cls(make(size))
    assert _native.fits_in_place(Layout(cls).place, instance)


@dataclass
class Line:
    price: Decimal


def with_note(line):
    line.note = "lost"
    return line


DECLINED = [
    (list[int], lambda: (1,)),
    (list[int], lambda: [True]),
    (list[float], lambda: [1]),
    (list[int], lambda: [2**64]),
    (tuple[int, int], lambda: (1, 2, 3)),
    (list[list[int]], lambda: [[]] * 2),
    (deque[list[int]], lambda: deque([[]] * 2)),
    (list[tuple[list[int]]], lambda: [([],)] * 2),
    (Table[int, Line], lambda: Table(dict.fromkeys((1, 2), Line(Decimal(1))))),
    (Line, lambda: Line("1")),
    (Line, lambda: with_note(Line(Decimal(1)))),
    (datetime, lambda: datetime.fromisoformat("2030-01-01")),
]


@pytest.mark.parametrize(("hint", "make"), [*DECLINED, (list[str], lambda: ["\ud800"])])
def test_a_walk_that_only_checks_declines_the_same_values(hint, make):
    cls = holder_of(hint)
    assert not _native.fits_in_place(Layout(cls).place, cls(make()))


@pytest.mark.parametrize(
    ("hint", "make"),
    [
        *DECLINED,
        (list[int], lambda: [0] * (SPLIT_ITEMS + 1)),
        (Annotated[int, msgspec.Meta(ge=0)], lambda: -1),
    ],
)
def test_what_may_not_come_back_unchanged_is_left_to_python(hint, make):
    cls = holder_of(hint)
    (run,) = runs(Table({1: cls(make())}), int, cls, encode_part)
    assert type(run) is not Run


IDLE_SNAPSHOT = """
import gc, os, re
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path
from uuid import UUID
from leftfold import Actor, App, Folded, command, timer

@dataclass
class Line:
    id: UUID
    price: Decimal

class Account(Actor[int]):
    balance: Decimal = Decimal(0)
    opened: datetime | None = None
    lines: list[Line] = []
    notes: dict[str, int] = {}

    @command
    def open(self) -> None:
        self.balance += self.key
        self.opened = self.context.now + timedelta(seconds=self.key)
        self.lines.append(Line(UUID(int=self.key << 70), self.balance + 1))
        self.notes[str(self.key)] = self.key
        self.context.set_timer(Account.renew(), after=timedelta(days=1))

    @timer
    def renew(self) -> None: ...

@command
def fill(first: int) -> None:
    for key in range(first, first + 100):
        Account.at(key).open()

def private_kib():
    return int(re.search(r"Private_Dirty: *([0-9]+)", Path("/proc/self/smaps_rollup").read_text())[1])

fold = Folded(App(actors=[Account], functions=[fill]), strict=False)
gc.disable()
empty_kib = private_kib()
for first in range(0, 100_000, 100):
    fold.ask(fill(first))
state_kib = private_kib() - empty_kib
if os.fork() == 0:
    for _ in fold.machine.snapshot(verify=True):
        pass
    print(private_kib() / state_kib, flush=True)
    os._exit(0)
os.wait()
os._exit(0)
"""


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="only replicas fork")
def test_an_idle_snapshot_of_ordinary_actors_copies_little(tmp_path):
    script = tmp_path / "accounts.py"
    script.write_text(IDLE_SNAPSHOT)
    copied_share = float(subprocess.check_output([sys.executable, script]))
    assert copied_share < 0.3
