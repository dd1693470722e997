"""The leader's fast path in C writes the same bytes as Python would, and leaves Python the same
state whenever it ends."""

import random
from itertools import pairwise
from unittest import mock

import pytest
from campaign_length import rounds
from harnesses.consensus_equivalence import ConsensusProcess, ScriptedClock, limits_of

from leftfold.actors.protocol.time_bodies import encode_batch
from leftfold.raft import AppendEntriesReply, HeartbeatReply
from leftfold.runtime._native import ffi, lib
from leftfold.runtime.consensus.fast_path.leader import LeaderLoop
from leftfold.runtime.consensus.fast_path.switch import SKIPPED_MAX
from leftfold.runtime.consensus.process import HOUSEKEEPING_NS
from leftfold.runtime.protocol import client_frames as frames
from leftfold.runtime.protocol import slots
from leftfold.runtime.protocol.job_slots import Offer, pack_offer
from leftfold.shm import padded

SESSION = bytes(range(16))
TICK_NS = 50_000_000
CLUSTER_TICK_NS = 10_000_000


@pytest.fixture
def processes(tmp_path):
    """A factory of two leaders with the same options: one in pure Python, and one with the fast
    path."""
    created = []

    def make(*, smallest=False, peer_address="", size=1):
        both = []
        for in_c in (False, True):
            directory = tmp_path / f"twin_{len(created)}"
            directory.mkdir()
            process = ConsensusProcess(
                directory,
                in_c=in_c,
                limits=limits_of(smallest),
                time=ScriptedClock(),
                peer_address=peer_address,
                founders={id: f"127.0.0.1:{id}" for id in range(1, size + 1)} if size > 1 else None,
            )
            created.append(process)
            both.append(process)
            process.start(term=3)
            run_until_serving(process)
        return both

    yield make
    for process in created:
        process.close()


def run_until_serving(process):
    """Run until the leader accepts clients."""
    for _ in range(60):
        process.time.now_ns += TICK_NS if not process.inboxes else CLUSTER_TICK_NS
        process.settle()
        process.journal(100)
        process.settle()
        for peer in process.inboxes:
            process.peer(peer, 100)
            process.settle()
        process.logic(100)
        process.settle()
    assert process.shell.lifecycle.serving and process.shell.lifecycle.leader
    process.runs = process.iterations = 0


def assert_same(python, native):
    """Assert that both have the same output and state."""
    expected, actual = python.state(), native.state()
    for name in expected:
        if isinstance(expected[name], dict):
            for part in expected[name]:
                assert (name, part, actual[name][part]) == (name, part, expected[name][part])
        assert actual[name] == expected[name], name
    for process in (python, native):
        for run in process.written.values():
            run.clear()
    if native.shell.raft.log.last % 8:
        return  # Reading entries unpacks them, and most should stay packed.
    kept_from = native.shell.raft.log.recent_first
    assert python.shell.raft.log.recent_first <= kept_from <= native.shell.raft.applied_index + 1
    assert native.recent(kept_from) == python.recent(kept_from)


def command(rng, number, size):
    return padded(frames.command(7, SESSION, number, 1, b"key", rng.randbytes(size)))


def query(rng, number, size=0):
    return padded(frames.query(8, SESSION, number, b"key", rng.randbytes(size + rng.randrange(40))))


class Script:
    """Random steps. Each is a function, which is called with each process."""

    def __init__(self, seed, *, smallest, digests, size=1, calm=0):
        self.rng = random.Random(seed)
        self.size, self.calm = size, calm
        """If calm: how many messages a peer answers at a time."""
        self.smallest, self.digests = smallest, digests
        self.number = 0
        self.lazy = 0
        self.cut, self.cut_steps = 0, 0
        """The disconnected peer, and for how many more steps."""

    def steps(self):
        """The next steps. Now and then every other process catches up, so that a leader that
        stepped down is elected again."""
        rng = self.rng
        if self.calm:
            return [self.calm_step() for _ in range(2000)]
        if rng.random() > 0.04:
            return [self.step() for _ in range(rng.choice((1, 1, 3, 10)))]
        self.lazy = 0
        again = slots.pack_disk_space(slots.DISK_FREE)
        steps = [lambda process: process.put("persisted", again)]
        for _ in range(rng.choice((3, 60)) if self.size > 1 else 3):
            steps += [self.tick, lambda process: process.journal(1000), self.peers(), self.logic()]
        return steps

    def calm_step(self):
        """A step that never needs Python, so that C can run for a long time."""
        rng = self.rng
        peer = rng.randrange(2, self.size + 1) if self.size > 1 else 0
        run = b"".join(
            command(rng, self.number + at, rng.randrange(600)) for at in range(rng.choice((1, 2)))
        )
        run += query(rng, self.number) if rng.random() < 0.2 else b""
        self.number += 2
        number, heartbeat = rng.randrange(1000), rng.random() < 0.3

        def step(process):
            process.time.now_ns += 100
            process.put("ingress", run)
            if peer and number % 8:
                process.peer(peer, self.calm)
            if peer and heartbeat:
                process.receive(HeartbeatReply(peer, 1, process.shell.raft.term, 0))
            if number % 3:
                process.journal(3, 2)
                process.logic(4, None, self.digests, number % 5 > 0)

        return step

    @staticmethod
    def tick(process):
        process.time.now_ns += process.shell.tick_ns

    def step(self):
        rng = self.rng
        self.lazy = max(0, self.lazy - 1)
        self.cut_steps -= 1
        if self.cut_steps < 0:
            self.cut = 0
            if self.size > 1 and rng.random() < 0.02:
                self.cut, self.cut_steps = rng.randrange(2, self.size + 1), rng.randrange(150)
        if rng.random() < 0.01:
            self.lazy = rng.randrange(40)
        choices = [self.commands, self.commands, self.queries, self.time, self.both]
        if not self.lazy:
            choices += [self.journal, self.journal, self.logic, self.logic]
        if self.size > 1:
            choices += [self.peer] * 4 + [self.peers, self.time]
            choices += [self.unusual_message] if rng.random() < 0.2 else []
        choices += [self.rare] if rng.random() < 0.3 else []
        steps = [rng.choice(choices)() for _ in range(rng.choice((1, 1, 1, 2, 3)))]

        def all_of_them(process):
            for step in steps:
                step(process)

        return all_of_them

    def commands(self):
        rng = self.rng
        size = rng.choice((0, 10, 100, 800)) if self.smallest else rng.choice((0, 10, 100, 5000))
        run = b""
        for _ in range(rng.choice((1, 1, 1, 2, 5))):
            self.number += 1
            run += command(rng, self.number, rng.randrange(size + 1))
        return lambda process: process.put("ingress", run)

    def queries(self):
        rng = self.rng
        self.number += 1
        size = rng.choice((0, 0, 0, 800 if self.smallest else 30_000))
        run = query(rng, self.number, size) * rng.choice((1, 1, 3))
        return lambda process: process.put("ingress", run)

    def journal(self):
        count, reports = self.rng.choice((1, 2, 3, 1000, 1000)), self.rng.choice((1, 1, 2, 3))
        return lambda process: process.journal(count, reports)

    def logic(self):
        rng = self.rng
        count, together = rng.choice((1, 2, 1000, 1000)), rng.random() < 0.8
        due_in_ns = rng.choice((None, None, 0, 10_000, 10_000_000, 10_000_000_000))

        def step(process):
            at = None
            if due_in_ns is not None:
                at = process.time.wall_ns() + due_in_ns
            process.logic(count, at, self.digests, together)

        return step

    def both(self):
        first, then = self.journal(), self.logic()
        return (
            (lambda process: None) if self.lazy else lambda process: (first(process), then(process))
        )

    def peer(self):
        """Let one peer answer; it may be disconnected for a while."""
        rng = self.rng
        peer = rng.choice([id for id in range(2, self.size + 1) if id != self.cut] or [2])
        count = rng.choice((1, 2, 100, 100))
        faulty = rng.random() < 0.05
        lose = rng.choice((2, 3, 1)) if faulty else 0
        repeat, backwards = faulty and rng.random() < 0.5, faulty and rng.random() < 0.5
        return lambda process: process.peer(
            peer, count, lose=lose, repeat=repeat, backwards=backwards
        )

    def peers(self):
        """Let the peers answer everything that is needed for a commit."""
        connected = [peer for peer in range(2, self.size + 1) if peer != self.cut]
        count = self.rng.choice((1, 10))

        def step(process):
            for peer in connected:
                process.peer(peer, 100)
            if self.digests and count == 1:
                process.receive_digests(2, 3)

        return step

    def unusual_message(self):
        """Send a message that a leader seldom receives."""
        rng = self.rng
        peer = rng.randrange(2, self.size + 1)
        index, term_offset = (
            rng.choice((rng.randrange(100), 1 << 40)),
            rng.choice((-1, -1, 0, 0, 0, 1)),
        )
        case = rng.randrange(7)

        def step(process):
            term = max(1, process.shell.raft.term + (term_offset if case < 3 else 0))
            match case:
                case 0:
                    now = term == process.shell.raft.term
                    most = process.held[peer] if now else process.shell.raft.log.last
                    process.receive(AppendEntriesReply(peer, 1, term, True, min(index, most)))
                case 1:
                    process.receive(HeartbeatReply(peer, 1, term, index % 100))
                case 2:
                    process.receive(AppendEntriesReply(peer, 1, term, False, index, index // 2, 1))
                case 3:
                    process.put("receive", slots.pack_link(peer, "", up=bool(index % 2)))
                case 4:
                    process.inboxes[peer].clear()
                case 5:
                    held = min(index, process.held[peer])
                    process.receive(AppendEntriesReply(peer, 1, term, True, held, repairing=True))
                case _:
                    process.receive(AppendEntriesReply(9, 1, term, True, index))

        return step

    def time(self):
        times_ns = (0, 1000, 100_000, 20_000_000, TICK_NS)
        if self.size > 1:
            times_ns = (0, 1000, 100_000, 3_000_000, CLUSTER_TICK_NS)
        passed_ns = self.rng.choice(times_ns)

        def step(process):
            process.time.now_ns += passed_ns

        return step

    def rare(self):
        rng = self.rng
        self.number += 1
        run = rng.choice(
            (
                padded(frames.open_session(SESSION)),
                padded(frames.close_session(SESSION)),
                query(rng, self.number),
                query(rng, self.number) + query(rng, self.number + 1),
                command(rng, self.number, 10) + query(rng, self.number),
                query(rng, self.number) + command(rng, self.number, 10),
                padded(frames.subscribe(SESSION, self.number, (0, 0, 0))),
                slots.pack_control(slots.Control(slots.CONTROL_STATUS, SESSION, self.number, b"")),
            )
        )
        low = slots.pack_disk_space(slots.DISK_LOW, "low")
        if rng.random() < 0.03:
            return lambda process: process.put("persisted", low)
        return lambda process: process.put("ingress", run)


class JobScript(Script):
    """Logic also offers batches of jobs, with or after its reports."""

    def logic(self):
        rng = self.rng
        report = super().logic()
        is_alone = rng.random() < 0.3
        batch = encode_batch([(7, rng.randrange(480))] * rng.choice((0, 1, 1, 1, 1, 2, 16)))
        offer = Offer(batch, rng.choice((b"", batch)), rng.choice((1_000, 2_000_000)), 5)

        def step(process):
            if not is_alone:
                report(process)
            process.put("applied", pack_offer(process.applied, offer))

        return step


def run_script(processes, seed, steps, *, smallest, digests, size=1, calm=0, kind=Script):
    print("seed", seed)
    address = "127.0.0.1:1" if digests or size > 1 else ""
    python, native = processes(smallest=smallest, peer_address=address, size=size)
    script = kind(seed, smallest=smallest, digests=digests, size=size, calm=calm)
    assert_same(python, native)
    done = 0
    while done < steps:
        batch = script.steps()
        done += len(batch)
        for process in (python, native):
            process.steps.extend(batch)
            process.settle()
        assert_same(python, native)
        if script.rng.random() < 0.1:
            for process in (python, native):
                process.deliver()
    return native


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("digests", [False, True])
@pytest.mark.parametrize("smallest", [False, True])
def test_a_single_leader_has_the_same_output_and_state_in_c_and_python(
    processes, smallest, digests
):
    seed = random.randrange(1 << 32)
    native = run_script(processes, seed, 700, smallest=smallest, digests=digests)
    assert native.iterations > 0, "C never ran"


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("size", [2, 3, 5])
@pytest.mark.parametrize("smallest", [False, True])
def test_a_leader_with_peers_has_the_same_output_and_state_in_c_and_python(
    processes, smallest, size
):
    seed = random.randrange(1 << 32)
    native = run_script(processes, seed, 700, smallest=smallest, digests=True, size=size)
    assert native.iterations > 0, "C never ran"


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("size", [1, 3])
def test_output_and_state_are_the_same_when_the_fast_path_runs_out_of_memory(
    processes, size, monkeypatch
):
    monkeypatch.setattr(
        "leftfold.runtime.consensus.fast_path.handover.NEW_ENTRIES_BYTES_MAX", 512 * 1024
    )
    seed = random.randrange(1 << 32)
    native = run_script(processes, seed, 4000, smallest=False, digests=size > 1, size=size, calm=10)
    assert native.iterations > 1500
    assert 1 < native.runs < 100, "only running out of memory should end a run"


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("smallest", [False, True])
def test_output_and_state_are_the_same_when_peers_fall_behind_and_catch_up(processes, smallest):
    seed = random.randrange(1 << 32)
    native = run_script(processes, seed, 1, smallest=smallest, digests=True, size=3, calm=2)
    assert native.iterations > 200


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("in_c", [False, True])
def test_an_operator_gets_an_answer_while_the_disk_hangs(processes, size, in_c):
    process = processes(peer_address="127.0.0.1:1" if size > 1 else "", size=size)[in_c]
    process.put("ingress", command(random.Random(1), 1, 50))
    process.settle()
    process.take("send", 1000)
    request = slots.Control(slots.CONTROL_STATUS, bytes(16), 1, b"{}")
    process.put("ingress", slots.pack_control(request))
    process.time.now_ns += HOUSEKEEPING_NS
    process.settle()
    kinds = [kind for kind, _, _ in process.take("send", 1000)]
    assert [kind for kind in kinds if kind not in (slots.RAFT_MESSAGE, lib.WIRE_ROSTER)] == [
        lib.WIRE_ANSWER
    ]


def test_logic_is_sent_waiting_entries_as_soon_as_its_ring_has_room(processes):
    rng = random.Random(1)
    for process in processes(smallest=True):
        process.put("ingress", command(rng, 1, 10))
        process.settle()
        while process.shell.rings.apply.write(
            query(rng, 2)
        ):  # As if logic had been sent all these queries.
            pass
        process.journal(10)
        process.settle()
        feed, last = process.shell.feed, process.shell.raft.log.last
        assert feed.fed < last == feed.feedable
        process.steps.append(lambda process: process.take("apply", 1000))
        process.settle()
        assert feed.fed == last, "logic does not report queries, so only the ring signals room"


def given_to_logic(process):
    return [kind for kind, _, _ in process.take("apply", 1000)]


def run_steps(process, *steps):
    process.steps.extend(steps)
    process.settle()


def ask_query(process):
    process.put("ingress", query(random.Random(1), 1))


def announce_old_time(process):
    """Otherwise the first query would leave C for that."""
    process.shell.queries.times.before_reads(process.time.monotonic_ns())
    process.shell.feed.give(leads=True)
    assert given_to_logic(process) == [slots.READ_TIME]


def test_a_command_gets_no_time_from_before_it_has_arrived(processes):
    """The process may lose its core just after it has read the clock."""
    stalled = []

    def read_and_stall(clock):
        now_ns = clock.now_ns
        if stalled:
            clock.now_ns += 1_000_000
            stalled.pop().put("ingress", command(random.Random(1), 1, 0))
        return now_ns

    with mock.patch.object(ScriptedClock, "monotonic_ns", read_and_stall):
        for process in processes(size=1):
            log = process.shell.raft.log
            last = log.last

            run_steps(process, stalled.append)

            assert log.last == last + 1
            assert log.last_time_ns == process.shell.proposer.log_clock.time.at(process.time.now_ns)


def test_logic_is_told_once_that_the_time_is_old_and_before_the_queries(processes):
    python, native = processes(size=3)
    for process in (python, native):
        run_steps(process, ask_query, ask_query, lambda process: process.peer(2, 100))
        assert given_to_logic(process) == [slots.READ_TIME, slots.QUERY, slots.QUERY]
    assert_same(python, native)


@pytest.mark.parametrize("size", [3, 5])
def test_a_query_waits_until_a_majority_has_answered_a_later_heartbeat(processes, size):
    python, native = processes(size=size)
    *others, last = range(2, size // 2 + 2)
    for process in (python, native):
        announce_old_time(process)
        run_steps(process, ask_query, ask_query)
        for peer in others:
            run_steps(process, lambda process, peer=peer: process.peer(peer, 100))
        assert given_to_logic(process) == []
        for _ in range(2):  # The first heartbeat was sent before the second query arrived.
            run_steps(process, lambda process: process.peer(last, 1))
            assert given_to_logic(process) == [slots.QUERY]
    assert native.iterations == 4 + len(others), "C has done all of it"
    assert_same(python, native)


def test_a_confirmed_query_waits_for_the_commands_before_it(processes):
    both = command(random.Random(1), 1, 10) + query(random.Random(1), 2)
    python, native = processes(size=3)
    for process in (python, native):
        run_steps(process, lambda p: p.put("ingress", both), lambda p: p.peer(2, 100))
        assert given_to_logic(process) == []
        run_steps(process, lambda process: process.journal(100))
        assert given_to_logic(process) == [slots.ENTRY, slots.QUERY]
    assert native.iterations == 3, "C has done all of it"
    assert_same(python, native)


@pytest.mark.parametrize("count", [1, lib.LEADER_READS + 20])
def test_the_queries_that_wait_in_c_are_refused_when_the_leader_steps_down(processes, count):
    python, native = processes(size=3)
    for process in (python, native):
        announce_old_time(process)
        newer = HeartbeatReply(2, 1, process.shell.raft.term + 1, 1 << 20)
        run_steps(process, *[ask_query] * count, lambda p, newer=newer: p.receive(newer))
        assert [kind for kind, _, _ in process.take("send", 10_000)].count(slots.REFUSED) == count
        assert given_to_logic(process) == []
    assert native.iterations == min(count, lib.LEADER_READS)
    assert_same(python, native)


def test_confirmed_queries_are_given_to_logic_as_soon_as_its_ring_has_room(processes):
    python, native = processes(size=3, smallest=True)

    def fill_and_confirm(process):
        while process.shell.rings.apply.write(padded(frames.close_session(SESSION))):
            pass
        process.peer(2, 100)

    for process in (python, native):
        run_steps(process, ask_query, ask_query, fill_and_confirm)
        assert slots.QUERY not in given_to_logic(process)
        process.settle()
        assert given_to_logic(process) == [slots.QUERY] * 2
    assert_same(python, native)


def test_the_fast_path_backs_off_while_the_load_would_end_each_run_at_once(processes):
    rng = random.Random(1)
    _, native = processes()
    native.fast_path.skipped_max = SKIPPED_MAX

    def ask(run, count):
        def step(process):
            process.put("ingress", run)

        for _ in range(count):
            native.steps.extend(
                [
                    step,
                    lambda process: process.journal(10),
                    lambda process: process.logic(10, None, False),
                ]
            )
        native.runs = native.iterations = 0
        native.settle()

    status = slots.pack_control(slots.Control(slots.CONTROL_STATUS, SESSION, 2, b""))
    ask(command(rng, 1, 10) + status, 200)
    assert 0 < native.runs < 50, "with such input, a run in C costs more than it saves"
    ask(command(rng, 3, 10) + query(rng, 4), 200)
    assert native.iterations > 3 * 200 - 4 * SKIPPED_MAX


@pytest.mark.parametrize(
    ("commands_max", "cost_ns", "gap"), [(1000, 0, 60), (7, 0, 7), (1000, 3_000_000, 4)]
)
def test_a_paced_leader_stays_in_c_until_memory_must_be_measured(
    processes, commands_max, cost_ns, gap
):
    rng, (_, native) = random.Random(1), processes()
    memory, proposed = native.shell.memory, native.shell.counters.counters["commands"]
    memory.is_paced, memory.commands_max, memory.work_ns_max = True, commands_max, 10_000_000
    costs = ffi.new("struct request_costs *")
    ahead = ffi.new("struct work_ahead *", {"costs": costs, "budget_ns": 1 << 40})
    native.fast_path.leader_loop._lead.ahead = ahead

    def apply(process):
        costs.spent_ns += cost_ns
        process.logic(10, None, False)

    for _ in range(60):
        native.steps.append(lambda process: process.put("ingress", command(rng, 1, 10)))
        native.steps.extend([lambda process: process.journal(10), apply])
    measured_at = [0]
    with mock.patch.object(type(memory), "poll", lambda *_: measured_at.append(proposed.value)):
        native.settle()

    assert proposed.value == 60
    assert max(after - before for before, after in pairwise([*measured_at, 60])) == gap


@pytest.mark.long
@pytest.mark.parametrize("size", [1, 2, 3, 5])
def test_many_random_scripts_have_the_same_output_and_state(processes, size):
    first = random.randrange(1 << 32)
    for seed in range(first, first + rounds(20)):
        run_script(processes, seed, 1500, smallest=seed % 2 == 0, digests=size > 1, size=size)


@pytest.mark.parametrize("in_python", [False, True])
def test_group_commit_waits_for_clients_that_mix_commands_and_queries(processes, in_python):
    _, process = processes()
    shell, fast_path = process.shell, process.fast_path
    lead = fast_path.leader_loop._lead
    lead.groups_commits, shell.ingress.group = True, ffi.addressof(lead, "group")
    process.fast_path = None if in_python else fast_path
    long_command = padded(frames.command(1, SESSION, 1, 1, b"key", bytes(100)))
    short_query = padded(frames.query(2, SESSION, 1, b"key", b""))

    def send(requests):
        """Returns the number of entries that the leader proposes for them."""
        last = shell.raft.log.last
        process.put("ingress", requests)
        process.settle()
        return shell.raft.log.last - last

    def sync_slowly():
        process.steps.append(lambda _: process.journal(100))
        process.time.now_ns += 2_000_000
        process.settle()
        process.logic(16)
        process.settle()

    everyone = (long_command + short_query) * 8
    assert send(everyone) == 1
    sync_slowly()
    assert send(everyone) == 1  # One slow sync may be an outlier.
    for _ in range(5):
        assert send((long_command + short_query) * 4) == 0  # Clients whose queries were answered.
        sync_slowly()
        assert send(long_command + short_query) == 0
        assert 0 < shell.sleep_ns() <= 1_500_000
        assert send((long_command + short_query) * 3) == 1

    sync_slowly()
    assert send(long_command) == 0
    process.time.now_ns += 1_500_000
    assert send(short_query) == 1  # The others did not come back in time.


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize(("size", "smallest"), [(1, True), (3, False)])
def test_batches_of_jobs_are_the_same_in_c_and_python(processes, size, smallest):
    original = LeaderLoop._return_jobs
    with mock.patch.object(LeaderLoop, "_return_jobs", autospec=True, side_effect=original) as spy:
        for seed in range(rounds(10)):
            run_script(
                processes, seed, 800, smallest=smallest, digests=True, size=size, kind=JobScript
            )

    assert spy.call_count > 5, "C has hardly proposed any"
