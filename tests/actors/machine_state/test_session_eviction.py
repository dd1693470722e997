"""A full table evicts the longest idle of the sessions that allow it, and none of those comes back."""

import random

import pytest
from attrs import evolve
from sample_bank import LIMITS, Deposit, app, command_slot

from leftfold.actors.limits import SESSIONS_RESERVE
from leftfold.actors.machine.machine import Machine
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST, SESSIONS_EVICTED
from leftfold.actors.protocol.slot_layout import REPLY, EntryKind, SessionKind, Status
from leftfold.runtime.protocol.client_frames import close_session, open_session

ORDINARY, EVICTABLE, SERVICE = SessionKind
THREE = evolve(LIMITS, sessions_max=3)


def id_of(name):
    return str(name).encode().ljust(16)


class Table:
    """A machine whose clock stands still, so that only the log orders its sessions."""

    def __init__(self, version=NEWEST):
        self.machine, self.time_ns = Machine(app, THREE, 7), 0
        self.apply(BuildRecord("", version).encode(), EntryKind.TERM_START)

    def apply(self, body, kind=EntryKind.COMMANDS):
        reply = self.machine.apply_entry(self.machine.state.index + 1, self.time_ns, kind, body)
        return REPLY.unpack_from(reply)[7] if reply else None

    def open(self, name, kind=EVICTABLE, since=None):
        since = self.machine.state.index if since is None else since
        return self.apply(open_session(id_of(name), b"", kind, since))

    def ask(self, name):
        return self.apply(command_slot(id_of(name), 1, 1, "k", Deposit(1)))

    def restart(self):
        self.machine = Machine.restore(app, THREE, 7, list(self.machine.snapshot()))

    @property
    def names(self):
        return "".join(each.id.decode().strip() for each in self.machine.state.sessions)


def test_the_longest_idle_evictable_session_gives_way_to_any_new_one():
    table = Table()
    table.open("a", ORDINARY)
    table.open("b")
    table.open("c")
    table.ask("b")
    assert (table.open("d"), table.names) == (Status.OK, "abd")
    assert (table.open("e", ORDINARY), table.names) == (Status.OK, "ade")
    assert (table.open("f", SERVICE), table.names) == (Status.OK, "aef")
    assert table.open("g") == table.open("g", ORDINARY) == Status.TOO_MANY_SESSIONS


def test_a_late_open_does_not_bring_an_evicted_session_back():
    table = Table()
    assert table.open("a", since=1) == table.ask("a") == Status.OK
    for name in "bcd":
        table.open(name)
    table.restart()
    assert table.open("a", since=1) == table.ask("a") == Status.SESSION_EXPIRED
    assert table.open("e", since=10**9) == Status.SESSION_EXPIRED
    assert table.names == "bcd"


def test_an_ordinary_open_ends_a_sessions_evictability_for_good():
    table = Table()
    for kind in (EVICTABLE, ORDINARY, EVICTABLE):
        table.open("a", kind)
    for name in "bcde":
        table.open(name)
    assert table.names == "ade" and table.machine.state.sessions.lasting_count == 1


def test_services_have_a_limited_reserve():
    table = Table()
    for name in "abc":
        table.open(name, ORDINARY)
    assert {table.open(number, SERVICE) for number in range(SESSIONS_RESERVE)} == {Status.OK}
    table.restart()
    assert table.open("d", SERVICE) == Status.TOO_MANY_SESSIONS


def test_an_older_cluster_version_evicts_nothing_and_stores_nothing_about_it():
    older, rolled_back = Table(SESSIONS_EVICTED - 1), Table()
    for name in "abcd":
        older.open(name)
        rolled_back.open(name)
    rolled_back.apply(BuildRecord("", SESSIONS_EVICTED - 1).encode(), EntryKind.UPGRADE)
    assert (older.names, rolled_back.names) == ("abc", "bcd")
    for table in (older, rolled_back):
        assert table.open("e", SERVICE) == Status.TOO_MANY_SESSIONS
        assert list(table.machine.state.sessions.eviction_order()) == []


@pytest.mark.long
def test_a_replica_that_restarts_evicts_the_same_sessions():
    rng, steady, restarting = random.Random(1), Table(), Table()
    for index in range(1, 400):
        id, kind = id_of(rng.randrange(6)), rng.choices([*SessionKind], (1, 12, 1))[0]
        opening = open_session(id, b"", kind, max(0, index - rng.randrange(9)))
        command = command_slot(id, 1, 1, "k", Deposit(1))
        (slot,) = rng.choices((opening, command, close_session(id)), (4, 4, 1))
        steady.time_ns = restarting.time_ns = index // 10 * THREE.session_timeout_ns // 2
        assert steady.apply(slot) == restarting.apply(slot)
        restarting.restart()
        assert steady.machine.comparable_digest() == restarting.machine.comparable_digest()
