"""However late an entry is, its timers fire in the order of their due times."""

import random
from datetime import timedelta

import pytest

from leftfold import Actor, App, DefinitionError, Folded, Rejected, command, timer
from leftfold.actors.machine.due_timers import ENTRY_ROOM
from leftfold.actors.machine.machine import Machine
from leftfold.actors.machine_state.pending_effects import EFFECT, NEVER_NS
from leftfold.actors.machine_state.state import Quarantine
from leftfold.actors.machine_state.timer_causes import cause_of, due_ns_of
from leftfold.actors.machine_state.timers import Timer, TimerTable
from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import NEWEST, TIMERS_ORDERED
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.protocol.time_bodies import Paced, TimersOnly, Unpaced

SECOND_NS = 10**9


class Diary(Actor[int]):
    seen: list[tuple[str, int]] = []  # noqa: RUF012

    def _note(self, what: str) -> None:
        self.seen.append((what, int(self.context.due.timestamp()) % 1000))

    @command
    def plan(self, after_s: int, step_s: int | None = None, fails: bool = False) -> None:
        self.context.set_timer(Diary.once(step_s, fails), after=timedelta(seconds=after_s))

    @command
    def repeat(self, every_s: int) -> None:
        self.context.schedule(Diary.run(), every=timedelta(seconds=every_s))

    @timer
    def once(self, step_s: int | None, fails: bool) -> None:
        if fails:
            raise Rejected("as planned")
        self._note("once")
        if step_s is not None:
            at = self.context.due + timedelta(seconds=step_s)
            self.context.set_timer(Diary.once(step_s, False), at=at)

    @timer
    def run(self) -> None:
        self._note("run")


app = App(actors=[Diary])
USUAL, UNPACED, SKIPPING = Paced(), Unpaced(), TimersOnly(skips_backlog=True)


def late_entry(fold, late_s, body=UNPACED):
    fold.time_ns += late_s * SECOND_NS
    fold.apply(EntryKind.TIME, body.encode())


@pytest.mark.parametrize("strict", [True, False])
def test_runs_and_chains_keep_their_place_among_other_timers(strict):
    fold = Folded(app, strict=strict)
    diary = fold.at(Diary, 1)
    diary.repeat(4)
    diary.plan(3, step_s=6)
    diary.plan(10)

    late_entry(fold, 13)

    assert fold.actor(Diary, 1).seen == [
        *[("once", 3), ("run", 4), ("run", 8)],
        *[("once", 9), ("once", 10), ("run", 12)],
    ]


def test_an_older_entry_fires_only_the_timers_that_were_due_when_it_began():
    fold = Folded(app, rules=TIMERS_ORDERED - 1)
    fold.at(Diary, 1).repeat(4)
    fold.at(Diary, 1).plan(10)

    late_entry(fold, 13)

    assert fold.actor(Diary, 1).seen == [("run", 4), ("once", 10)]


@pytest.mark.parametrize("strict", [True, False])
@pytest.mark.parametrize(
    ("rules", "step_s", "due_s"), [(NEWEST, 0, 1), (NEWEST, -1, 0), (TIMERS_ORDERED, 0, 9)]
)
def test_a_timer_that_sets_itself_for_its_own_due_time_starves_nobody(strict, rules, step_s, due_s):
    fold = Folded(app, strict=strict, rules=rules)
    fold.at(Diary, 1).plan(1, step_s)
    fold.at(Diary, 1).plan(7)

    late_entry(fold, 9)
    late_entry(fold, 1)

    assert fold.actor(Diary, 1).seen == [("once", 1), ("once", 7), ("once", due_s)]


def test_such_a_timer_has_the_same_cause_however_late_it_was_set():
    def identity(late_s):
        fold = Folded(app)
        fold.at(Diary, 1).plan(1, 0)
        late_entry(fold, late_s)
        (pending,) = fold.machine.state.timers.by_id.values()
        cause = cause_of(pending)
        return cause.body, due_ns_of(pending) - cause.delay_ns

    assert identity(1) == identity(500)


def test_an_entry_stops_when_it_is_full_and_says_so():
    fold = Folded(app)
    table = fold.machine.state.timers.by_id
    fold.at(Diary, 1).repeat(1)
    began_ns = fold.time_ns

    late_entry(fold, 10, USUAL)
    assert table.outlook() == (first_ns := began_ns + 5 * SECOND_NS, first_ns, NEVER_NS, first_ns)

    late_entry(fold, 0, TimersOnly(rooms=2))
    assert table.outlook() == (first_ns := began_ns + 11 * SECOND_NS, first_ns, NEVER_NS, NEVER_NS)


def test_an_entry_that_skips_a_backlog_fires_as_soon_as_that_has_ended():
    fold = Folded(app)
    fold.at(Diary, 1).repeat(1)

    late_entry(fold, 6, SKIPPING)
    assert len(fold.actor(Diary, 1).seen) == 4

    running = fold.machine
    fold.machine = Machine.restore(app, running.limits, running.seed, running.snapshot())
    late_entry(fold, 1, SKIPPING)
    assert len(fold.actor(Diary, 1).seen) == 4

    late_entry(fold, 1, USUAL)  # It is full too, but leaves nothing.
    late_entry(fold, 1, SKIPPING)
    assert len(fold.actor(Diary, 1).seen) == 9


def test_an_older_cluster_version_stores_no_backlog():
    fold = Folded(app, rules=TIMERS_ORDERED)
    fold.at(Diary, 1).repeat(1)
    late_entry(fold, 6, USUAL)
    assert b"overrun_ns" in b"".join(fold.machine.snapshot())

    fold.apply(EntryKind.UPGRADE, BuildRecord("", TIMERS_ORDERED - 1).encode())

    assert b"overrun_ns" not in b"".join(fold.machine.snapshot())


def test_a_quarantined_actors_timers_are_no_backlog():
    fold = Folded(app)
    for _ in range(5):
        fold.at(Diary, 1).plan(1)
    fold.at(Diary, 2).plan(2)
    late_entry(fold, 1, USUAL)
    (left,) = (
        timer
        for timer in fold.machine.state.timers.by_id.values()
        if timer.deadline_ns <= fold.time_ns
    )
    fold.machine.state.quarantined[left.owner] = Quarantine(1, 0, "", "", "")

    late_entry(fold, 1, SKIPPING)

    assert fold.actor(Diary, 2).seen == [("once", 2)]


@pytest.mark.parametrize("stops_clock", [False, True])
def test_an_entry_ahead_of_requests_ends_no_session(stops_clock):
    fold = Folded(app)
    state = fold.machine.state
    sessions = len(state.sessions)

    late_entry(fold, 7200, TimersOnly(stops_session_clock=stops_clock))
    assert len(state.sessions) == sessions > 0

    late_entry(fold, 0, USUAL)
    assert len(state.sessions) == (sessions if stops_clock else 0)


@pytest.mark.later_cases_long
@pytest.mark.filterwarnings("ignore:W202", "ignore:W502")
@pytest.mark.parametrize("seed", range(20))
def test_c_and_python_fire_the_same_timers(seed):
    def history(strict):
        rng, fold = random.Random(seed), Folded(app, strict=strict, rules=NEWEST)
        ids = list(fold.app.timers)
        for _ in range(60):
            diary = fold.at(Diary, rng.randrange(5))
            if rng.random() < 0.1:
                diary.repeat(rng.randint(1, 9))
            for _ in range(rng.randrange(4)):
                step_s = rng.choice((None, None, None, -1, 0, 2, 7))
                diary.plan(rng.randrange(9), step_s, rng.random() < 0.1)
            pace = {id: rng.choice((1, 4, 64)) for id in ids if rng.random() < 0.8}
            ahead = TimersOnly(pace, rng.randrange(3), skips_backlog=rng.random() < 0.5)
            body = rng.choice((UNPACED, Paced(pace), ahead))
            late_entry(fold, rng.randrange(4), body)
            fold.machine.state.timers.check()
            yield fold.machine.fired, fold.machine.state.timers.by_id.outlook()
        yield fold.machine.state_digest()

    assert list(history(strict=False)) == list(history(strict=True))


@pytest.mark.parametrize("seed", range(20))
def test_the_outlook_foresees_a_backlog_within_half_an_entry(seed):
    rng, table, own_id = random.Random(seed), TimerTable(), 9
    sizes = {EFFECT: ENTRY_ROOM // 64, 1: ENTRY_ROOM // 256, 2: ENTRY_ROOM // 16}
    count_max = 100

    def size_until(time_ns):
        """Of the timers that are due before this time, in entries."""
        due = [each for each in table.values() if each.deadline_ns < time_ns]
        room = sum(sizes.get(each.message_id, ENTRY_ROOM // 4) for each in due)
        return max(room / ENTRY_ROOM, len(due) / count_max)

    table.set_entry_room(ENTRY_ROOM, count_max, sizes, ENTRY_ROOM // 4)
    for id in range(1, 400):
        message_id = rng.choices((EFFECT, 1, 2, 3, own_id), (20, 200, 4, 1, 1))[0]
        table.put(Timer(id, rng.randrange(10_000), 1, b"", message_id, b""))
        table.take(rng.randrange(2 * id))
        if id == 100:
            table.set_own_ids(own_id.to_bytes(2, "little"))
        own_ids = (EFFECT, own_id) if id >= 100 else (EFFECT,)
        of_app = [each.deadline_ns for each in table.values() if each.message_id not in own_ids]

        due_ns, _, _, backlog_ns = table.outlook()

        assert due_ns == min(of_app, default=NEVER_NS)
        assert backlog_ns == due_ns or size_until(backlog_ns) < 2
        assert backlog_ns == NEVER_NS or size_until(backlog_ns + 1) > 0.1
    table.check()


@pytest.mark.parametrize("wait_s", [-1, True, "60", float("nan"), float("inf")])
def test_the_wait_for_timers_is_a_number_of_seconds(wait_s):
    with pytest.raises(DefinitionError, match="give the longest wait in seconds"):
        App(actors=[Diary], wait_for_timers_s=wait_s)
