"""In a long loop of any kind of command, memory levels off: Python's objects, and what C allocates.

Unlike test_leaks.py, this clears none of the machine's histories, but runs until they are full.
"""

import ctypes
import gc
import inspect
import sys
from contextlib import suppress
from itertools import pairwise
from types import ModuleType

import churning
import pytest
from churning import LONG, Account, Mail, Office

from leftfold import Folded, Rejected
from leftfold.actors.limits import ANSWER_BYTES_MAX, Limits
from leftfold.actors.machine.execution import INDIRECT_MAX
from leftfold.actors.machine.failures import RECENT_MAX
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state.jobs import ENDED_MAX
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.releases.converting import preparation
from leftfold.actors.system_messages.system_requests import DiscardDroppedTimers
from leftfold.testing import CommandFailed

LIBC = ctypes.CDLL(None)
ROUNDS = 4
SMALLEST_ALLOCATION_BYTES = 32

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not hasattr(LIBC, "mallinfo2"), reason="needs glibc 2.33"),
    pytest.mark.filterwarnings("ignore::leftfold.actors.checks.notices.app_warnings.AppWarning"),
]
clear_caches = getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache


class MallocInfo(ctypes.Structure):
    """glibc's `struct mallinfo2`."""

    _fields_ = [
        ("before", ctypes.c_size_t * 4),
        ("mapped_bytes", ctypes.c_size_t),
        ("between", ctypes.c_size_t * 2),
        ("heap_bytes", ctypes.c_size_t),
        ("after", ctypes.c_size_t * 2),
    ]


def allocated_bytes():
    LIBC.mallinfo2.restype = MallocInfo
    info = LIBC.mallinfo2()
    return info.mapped_bytes + info.heap_bytes


def assert_levels_off(fold, act, turns_to_fill):
    """After `turns_to_fill`, further turns must keep less than an allocation each."""
    turns = min(turns_to_fill // ROUNDS, 1000)
    blocks = []
    sizes = []
    for count in [turns_to_fill, *[turns] * ROUNDS]:
        for _ in range(count):
            act()
            fold.log.clear()
            fold.events.clear()
        clear_caches()
        gc.collect()
        blocks.append(sys.getallocatedblocks())
        sizes.append(allocated_bytes())

    # A leak shows in every round; a table that is resized does not.
    assert min(now - then for then, now in pairwise(blocks)) < turns / 2
    assert min(now - then for then, now in pairwise(sizes)) < turns / 2 * SMALLEST_ALLOCATION_BYTES


@pytest.fixture
def fold():
    fold = Folded(churning.app, strict=False, limits=Limits(events_kept_max=10))
    for number in range(5):
        fold.ask(f"{LONG}{number}", Account.put())
    fold.ask(LONG, Office.tag())
    return fold


LOOPS = {
    "accepted": (RECENT_MAX, [Account.put()]),
    "rejected": (RECENT_MAX, [Account.put("rejected")]),
    "failed": (RECENT_MAX, [Account.put("failed")]),
    "nested": (RECENT_MAX, [Account.nest()]),
    "timer": (RECENT_MAX, [Account.ring("")]),
    "parked timer": (RECENT_MAX, [Account.ring("failed"), Account.leave()]),
    "deletion": (RECENT_MAX, [Account.put(), Account.mail(), Account.leave()]),
    "sets": (RECENT_MAX, [Account.pop(False), Account.pop(True), Office.tag()]),
    "job": (ENDED_MAX, [Office.job("")]),
    "job with rejections": (ENDED_MAX, [Office.job("rejected")]),
    "cancelled job": (ENDED_MAX, [Office.job("", cancels=True)]),
    "tuple keys": (ENDED_MAX, [Office.seats()]),
    "lookup": (RECENT_MAX, [Office.richest()]),
    "large answer": (100, [Office.large(ANSWER_BYTES_MAX // 8)]),
    "answer that is too large": (100, [Office.large(ANSWER_BYTES_MAX)]),
}
"""The turns that fill the histories, and the messages of each turn."""


@pytest.mark.parametrize("name", LOOPS)
def test_memory_levels_off_under_commands(fold, name):
    turns_to_fill, messages = LOOPS[name]

    def act():
        for message in messages:
            with suppress(Rejected, CommandFailed):
                fold.ask(LONG, message)
                fold.advance()

    assert_levels_off(fold, act, turns_to_fill)


def test_memory_levels_off_if_dropped_timers_are_discarded(fold):
    def act():
        fold.ask(LONG, Account.ring("rejected"))
        fold.advance()
        assert fold.ask_system(DiscardDroppedTimers(None)).count == 1

    assert_levels_off(fold, act, RECENT_MAX)


def test_memory_levels_off_under_effects(fold):
    def act():
        fold.ask(LONG, Account.mail())
        fold.finish(Mail(LONG), "sent")

    assert_levels_off(fold, act, INDIRECT_MAX)


def test_memory_levels_off_under_snapshots(fold):
    def act():
        Machine.restore(churning.app, None, fold.machine.seed, fold.machine.snapshot())

    assert_levels_off(fold, act, 200)


@pytest.mark.parametrize("field", ["extra: int = 0", "extra: list[int] = []"])
@pytest.mark.parametrize("way", ["at once", "prepared", "abandoned"])
def test_memory_levels_off_under_upgrades_and_rollbacks(fold, way, field, monkeypatch):
    newer = ModuleType("churning_newer")
    monkeypatch.setitem(sys.modules, newer.__name__, newer)
    monkeypatch.setattr(preparation, "SMALL_ACTORS", 0)
    source = inspect.getsource(churning).replace("timer_id: int", f"{field}\n    timer_id: int")
    exec(source, vars(newer))  # noqa: S102
    apps = {"": churning.app, "newer": newer.app}
    old = fold.machine
    machine = fold.machine = Machine(
        old.app, old.limits, old.seed, state=old.state, load=lambda record: apps[record.names]
    )
    upgrade = BuildRecord("newer", NEWEST).encode()
    rollback = b""

    def act():
        if way != "at once":
            assert machine.begin_preparing(upgrade)
            machine.prepare_slice(3)
            fold.ask(LONG, Account.put())
            machine.prepare_slice(1000)
        if way == "abandoned":
            machine.stop_preparing()
            return
        for body in (upgrade, rollback):
            fold.apply(EntryKind.UPGRADE, body)
            assert not machine.refused_build
        machine.state.withdrawn_build = ""

    assert_levels_off(fold, act, 100)
