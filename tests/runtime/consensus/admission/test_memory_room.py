"""When memory counts as full, and which commands a leader takes then."""

import os
from collections import defaultdict
from types import SimpleNamespace

import msgspec
import pytest

from leftfold.actors.message import message_version
from leftfold.actors.post import EncodedCommand
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.system_requests import SYSTEM, FinishEffect, ImportMessage
from leftfold.actors.system_messages.web_requests import RunOnce
from leftfold.runtime.consensus.admission.memory_refusal import sort_out
from leftfold.runtime.consensus.admission.memory_room import MemoryRoom
from leftfold.runtime.logic.reusable_memory import reusable_bytes
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol.build_slots import ActiveBuild
from leftfold.runtime.protocol.memory_slots import ASK_MEMORY_AFTER_SEARCH
from leftfold.runtime.replica.cgroups import memory_limits
from leftfold.runtime.replica.config import MIB
from leftfold.runtime.replica.memory_use import MemoryGauge, Usage
from leftfold.runtime.replica.running_command import (
    EVENT_BYTES,
    LOGIC_BYTES_MAX,
    MAY_ARCHIVE,
    OWED_COUNT,
    PID,
)


class Replica:
    """The test says, in MiB, what the kernel and logic report."""

    def __init__(self, limit=1_000):
        self.limit, self.now_ns, self.commands, self.reports, self.asked = limit, 0, 0, [], []
        self.has_timers = self.searches_at_once = True
        self.words = {PID: 1, EVENT_BYTES: 0, MAY_ARCHIVE: 0, OWED_COUNT: 0}
        counters = defaultdict(lambda: SimpleNamespace(set=lambda _: None))
        self.room = MemoryRoom(
            SimpleNamespace(refresh=lambda _: None, read=lambda _: self.usage),
            SimpleNamespace(words=self.words),
            SimpleNamespace(write=lambda slot: not self.asked.append(slot)),
            SimpleNamespace(counters=counters),
            lambda report: self.reports.append(report["warning"]),
        )

    def refuses(self, used, reusable=None, commands=1):
        self.usage = Usage(used * MIB, used * MIB, self.limit * MIB, "a test")
        self.now_ns, self.commands = self.now_ns + 1_000_000_000, self.commands + commands
        if self.has_timers:
            self.room.timers_index = self.commands
        if reusable is not None:
            self.room.poll(self.now_ns, self.commands, self.commands)
            self.room.measured(reusable * MIB, 0)
        self.room.poll(self.now_ns, self.commands, self.commands)
        if self.searches_at_once and ASK_MEMORY_AFTER_SEARCH in self.asked:
            self.asked.remove(ASK_MEMORY_AFTER_SEARCH)
            self.room.measured(self.room._reusable_bytes, 0, is_after_search=True)
            self.room.poll(self.now_ns, self.commands, self.commands)
        return bool(self.room.refusal)


def test_it_warns_early_refuses_late_and_does_not_flutter():
    replica = Replica()
    used = [400, 510, 490, 510, 810, 790, 899, 900, 880, 874, 899]
    assert [mib for mib in used if replica.refuses(mib)] == [900, 880]
    expected = [
        "An upgrade or a snapshot",
        "Near the limit",
        "is full: 900 of 1,000 MiB",
        "is room",
    ]
    assert all(part in text for part, text in zip(expected, replica.reports, strict=True))


def test_commands_wait_for_a_search_and_are_not_refused_if_it_makes_room():
    replica = Replica()
    replica.searches_at_once = False
    room = replica.room
    replica.refuses(910)
    room.measured(0, 0)  # This answer was on its way already.
    room.poll(replica.now_ns, 1, 1)
    assert room.is_paced and room.commands_max == 0
    assert replica.asked.count(ASK_MEMORY_AFTER_SEARCH) == 1

    room.measured(100 * MIB, 0, is_after_search=True)

    assert not replica.refuses(910) and room.commands_max
    assert not any("is full" in text or "again" in text for text in replica.reports)


def waiting_for_a_search(used=910):
    replica = Replica()
    replica.searches_at_once = False
    assert replica.refuses(used) and not replica.room.commands_max
    return replica


def test_no_command_is_refused_before_a_slow_search_has_ended():
    replica = waiting_for_a_search()
    for _ in range(60):
        assert replica.refuses(910) and not replica.room.commands_max and not replica.reports
    replica.room.measured(0, 0, is_after_search=True)
    assert replica.refuses(910) and replica.room.commands_max and "is full" in replica.reports[0]


@pytest.mark.parametrize(
    ("taken", "reusable", "is_refused"),
    [(910, 25, False), (910, 15, True), (895, 10, False), (895, 0, True)],
)
def test_a_search_has_to_leave_room_for_one_step(taken, reusable, is_refused):
    replica = waiting_for_a_search()
    replica.room.measured(reusable * MIB, 0, is_after_search=True)
    assert replica.refuses(taken) == is_refused


def test_the_search_is_asked_for_again_if_the_ring_was_full():
    replica = Replica()
    ring, replica.room.apply = replica.room.apply, SimpleNamespace(write=lambda _: False)
    assert replica.refuses(910) and not replica.room.commands_max
    replica.room.apply = ring
    assert replica.refuses(910) and replica.room.commands_max


def test_the_search_of_an_earlier_refusal_does_not_count():
    replica = waiting_for_a_search()
    assert not replica.refuses(800) and replica.refuses(910)
    replica.room.measured(0, 0, is_after_search=True)
    assert replica.refuses(910) and not replica.room.commands_max
    assert replica.asked.count(ASK_MEMORY_AFTER_SEARCH) == 2


def test_timers_wait_once_they_have_used_a_part_of_the_reserve():
    replica = Replica()
    used = [899, 910, 920, 921, 915, 921, 870]
    assert [mib for mib in used if replica.refuses(mib) and replica.room.timers_wait] == [921, 921]
    assert replica.refuses(980) and replica.room.timers_wait


def test_timers_do_not_wait_for_what_others_have_added():
    replica = Replica()
    replica.has_timers = False
    assert all(replica.refuses(mib) for mib in (900, 900, 940))
    assert replica.room.posts_wait and not replica.room.timers_wait
    replica.has_timers = True
    assert [mib for mib in (945, 951) if replica.refuses(mib) and replica.room.timers_wait] == [951]


def test_timers_do_not_take_what_an_exporter_frees_until_commands_are_accepted():
    replica = Replica()
    replica.words[EVENT_BYTES] = 500 * MIB
    used = [900, 930, 900, 880, 870]
    waiting = [mib for mib in used if replica.refuses(mib) and replica.room.timers_wait]
    assert waiting == [900, 930, 900, 880] and not replica.room.timers_wait


def test_events_that_fill_holes_count_before_logic_is_asked_again():
    replica = Replica()
    assert not replica.refuses(920, reusable=500)
    replica.words[EVENT_BYTES] = 490 * MIB
    assert replica.refuses(920) and replica.room.timers_wait


def test_a_refusal_names_what_the_cluster_owes():
    replica = Replica()
    replica.words |= {EVENT_BYTES: 500 * MIB, OWED_COUNT: 12_000}
    assert replica.refuses(900)
    assert "500 MiB of events wait" in replica.room.refusal
    assert "12,000 effects, results and timers wait" in replica.room.refusal


def test_a_large_limit_holds_back_two_gibibytes():
    replica = Replica(100 * 1024)
    assert not replica.refuses(98 * 1024 - 1) and replica.refuses(98 * 1024)


def test_deleting_lifts_the_refusal_although_the_kernel_gets_nothing_back():
    replica = Replica()
    assert replica.refuses(960) and replica.refuses(960, reusable=50)
    assert not replica.refuses(960, reusable=400)
    assert not replica.refuses(961, reusable=100) and replica.refuses(961, reusable=50)


def test_holes_that_new_objects_do_not_fit_never_let_memory_run_out():
    replica = Replica()
    assert replica.refuses(905) and not replica.refuses(905, reusable=400)
    assert replica.refuses(950, reusable=400) and "restart" in replica.room.refusal
    assert replica.refuses(950, reusable=400), "nothing more was deleted"
    used = 950
    for reusable in range(450, 900, 50):
        while not replica.refuses(used, reusable):
            used += 1
    assert used == 980


def test_an_app_that_can_archive_keeps_room_for_the_events():
    replica = Replica()
    replica.words[MAY_ARCHIVE] = 1
    assert not replica.refuses(875) and replica.refuses(876)
    assert replica.room.is_paced and replica.room.commands_max < 50

    replica.words[EVENT_BYTES] = 60 * MIB
    assert replica.refuses(940) and not replica.room.waits_for_export, "there is still room"
    assert replica.refuses(950) and replica.room.waits_for_export
    assert "until an exporter has caught up" in replica.room.refusal
    assert replica.refuses(950, reusable=400), "the backlog must not creep up step by step"
    replica.words[EVENT_BYTES] = 20 * MIB
    assert not replica.refuses(950, reusable=440) and not replica.room.waits_for_export


def test_raising_the_limit_lifts_the_refusal():
    replica = Replica()
    assert replica.refuses(990)
    replica.limit = 2_000
    assert not replica.refuses(990)


def test_only_commands_that_could_fill_memory_in_one_burst_are_paced():
    small, large, roomy = Replica(), Replica(), Replica(100_000)
    for step in range(1, 40):
        small.refuses(100 + step, commands=10_000)
        large.refuses(100 + 10 * step, commands=10)
        roomy.refuses(100 + 10 * step, commands=10)
    assert not small.room.is_paced and not roomy.room.is_paced
    assert large.room.is_paced and 200 < large.room.commands_max < 460
    assert not small.asked and not roomy.asked, "logic is left alone while there is room"

    large.refuses(490, commands=2_000)
    assert large.room.commands_max < 600, "a few that take no new memory prove nothing"


def test_freed_objects_of_every_size_count_as_reusable():
    for size in (200, 20_000):
        objects = [bytes(size) for _ in range(20 * MIB // size)]
        before = reusable_bytes()
        del objects[::2]
        assert reusable_bytes() - before > 5 * MIB


@pytest.mark.parametrize(
    ("membership", "files"),
    [
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": "7\n", "c/memory.max": "1"}),
        ("0::/a", {"a/memory.max": "max", "a/memory.high": "7\n"}),
        ("4:memory:/docker/x\n3:cpu:/", {"memory/memory.limit_in_bytes": "7\n"}),
    ],
)
def test_the_limit_of_any_enclosing_cgroup_is_found(tmp_path, membership, files):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert [limit for limit, _ in memory_limits(membership, tmp_path)] == [7]


def test_the_option_is_the_limit_if_it_has_the_least_room():
    gauge = MemoryGauge(MIB, ring_bytes=3)
    gauge.refresh(os.getpid())
    usage = gauge.read(os.getpid())
    assert usage[2:] == (MIB, "--memory-max-gib") and usage.used_bytes > usage.logic_bytes > MIB


def test_only_what_frees_memory_or_keeps_leftfold_running_is_taken():
    session, build = bytes(15) + b"s", ActiveBuild(frees=[7], cache_id=300, cache_reads="GET TTL")

    def command(id, body=b"", version=0):
        return frames.command(id, session, 1, 1, b"key", body, version)

    def once(id):
        request = RunOnce(bytes(16), bytes(16), 1, EncodedCommand("str", b"key", id, 0, b""))
        return command(SYSTEM, encode_body(request), message_version(RunOnce))

    def cache(*names):
        return command(300, msgspec.msgpack.encode({"commands": [[name, b"k"] for name in names]}))

    taken = [
        frames.open_session(session),
        command(7),
        command(SYSTEM),
        once(7),
        cache(b"DEL", b"GET"),
    ]
    taken += [command(SYSTEM, version=message_version(FinishEffect)), frames.close_session(session)]
    refused = [command(8), once(8), command(SYSTEM, b"?", message_version(RunOnce)), command(300)]
    refused += [
        cache(b"DEL", b"SET"),
        cache(b"EVAL"),
        command(SYSTEM, b"", message_version(ImportMessage)),
    ]
    taken, refused = ([slot + bytes(-len(slot) % 8) for slot in run] for run in (taken, refused))

    runs = sort_out(b"".join(a + b for a, b in zip(taken, refused, strict=True)), build)

    assert [(run.body, run.count) for run in runs] == [(b"".join(taken), 7), (b"".join(refused), 7)]


def test_logic_learns_how_much_it_may_use():
    replica = Replica()
    assert not replica.refuses(400) and replica.words[LOGIC_BYTES_MAX] == 900 * MIB
    assert replica.refuses(910) and replica.words[LOGIC_BYTES_MAX] == 1
