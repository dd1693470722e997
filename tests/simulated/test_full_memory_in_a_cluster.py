"""What waits and what goes on while memory is full, and how much one entry of timers may take."""

import pytest
from simulated_cluster import Cluster, build_of
from simulated_cluster.memory import EXHAUSTED, FULL, ROOMY, SHORT, use_memory

from leftfold import MemoryFull
from leftfold.actors.limits import NO_LIMIT
from leftfold.actors.machine.jobs import pacing
from leftfold.actors.machine.machine import Machine
from leftfold.actors.post import EncodedCommand, Post, by_name
from leftfold.actors.schema.routes import encode_body
from leftfold.actors.system_messages.system_requests import NO_KEY, ImportMessage, KeepHold

APP = build_of("""
from datetime import timedelta
from leftfold import Actor, App, command, event, query, timer

@event
class Noted:
    text: str

class Note(Actor[int]):
    ticks: int = 0

    @command
    def start(self, size: int = 0) -> None:
        self.context.schedule(Note.tick(size), every=timedelta(milliseconds=50), catch_up=True)

    @timer
    def tick(self, size: int) -> None:
        self.ticks += 1
        self.context.emit(Noted("x" * size))

    @command
    def keep(self, seconds: float) -> None:
        self.context.set_timer(Note.expire(), after=timedelta(seconds=seconds))

    @timer(frees=True)
    def expire(self) -> None:
        self.context.delete()

    @command(frees=True)
    def remove(self) -> None:
        self.context.delete()

    @command
    def publish_all(self) -> int:
        return self.context.for_each(Note.publish())

    @command
    def publish(self) -> None:
        self.context.emit(Noted("x" * 10_000))

    @query
    def count(self) -> int:
        return self.ticks

app = App(actors=[Note])
""")
Note = APP.Note
pytestmark = pytest.mark.campaign


def notes(cluster):
    return cluster.leader().machine.state.actors_count


@pytest.mark.long
def test_timers_that_free_memory_overtake_the_waiting_ones_and_no_run_is_lost():
    with Cluster(APP) as cluster:
        cluster.ask(0, Note.start())
        began_s = cluster.now_s
        for key in range(1, 101):
            cluster.ask(key, Note.keep(4))
        use_memory(cluster, EXHAUSTED)
        cluster.run(1)
        ticks = cluster.query(0, Note.count())
        with pytest.raises(MemoryFull):
            cluster.ask(0, Note.publish())

        cluster.leader().kill()
        cluster.run_until(lambda: cluster.current_leader(), "another replica leads")
        cluster.run(8)
        assert notes(cluster) == 1
        assert cluster.query(0, Note.count()) <= ticks + 4, "only a term's first entry fires any"

        use_memory(cluster, ROOMY)
        cluster.run(2)
        assert cluster.query(0, Note.count()) >= 20 * (cluster.now_s - began_s - 0.5)


def imported(cluster, number, message, *, is_post):
    cls = type(message)
    command = by_name(EncodedCommand("int", bytes(8), 0, 0, encode_body(message)), cls)
    post = Post("east", command, 1, b"", stamp=(number, number, 0, 0))
    content = {"post": post, "sender": "west"} if is_post else {"command": command}
    previous = str(number - 1) if number > 1 else ""
    return cluster.ask(NO_KEY, ImportMessage("stream", previous, str(number), 0, **content)).changed


def test_a_full_cluster_takes_posts_until_they_have_used_a_part_of_the_reserve():
    with Cluster(APP, size=1) as cluster:
        use_memory(cluster, FULL)
        cluster.run(1)
        with pytest.raises(MemoryFull):
            imported(cluster, 1, Note.publish(), is_post=False)
        assert imported(cluster, 1, Note.publish(), is_post=True) and notes(cluster) == 1

        use_memory(cluster, FULL + 2)
        cluster.run(1)
        with pytest.raises(MemoryFull):
            imported(cluster, 2, Note.publish(), is_post=True)
        assert imported(cluster, 2, Note.remove(), is_post=True) and notes(cluster) == 0
        assert imported(cluster, 3, Note.remove(), is_post=False)


def test_large_ticks_catch_up_in_small_entries(monkeypatch):
    def apply_entry(*arguments):
        outputs = original(*arguments)
        sizes.append(len(outputs))
        return outputs

    original, sizes = Machine.apply_entry, []
    monkeypatch.setattr(Machine, "apply_entry", apply_entry)
    with Cluster(APP, size=1) as cluster:
        cluster.ask(0, Note.start(200_000))
        use_memory(cluster, EXHAUSTED)
        cluster.run(15)
        use_memory(cluster, ROOMY)
        cluster.run(2)
        assert cluster.query(0, Note.count()) > 300
        assert 1 << 20 < max(sizes) < 8 << 20


def test_a_job_passes_a_forgotten_hold_unless_memory_is_short(monkeypatch):
    monkeypatch.setattr(pacing, "UNLIMITED_SHARE_BYTES", 100_000)
    monkeypatch.setattr(pacing, "SILENT_NS", 5 * 10**9)
    with Cluster(APP, size=1) as cluster:
        for key in range(50):
            cluster.ask(key, Note.keep(3_600))
        cluster.ask(NO_KEY, KeepHold("once", (1, 0, 0), True, None, 1, NO_LIMIT, False))
        cluster.ask(0, Note.publish_all())
        jobs = cluster.leader().machine.state.jobs
        cluster.run(2)
        assert jobs.running, "the exporter may be at work"

        use_memory(cluster, SHORT)
        cluster.run(5)
        cluster.ask(0, Note.keep(3_600))
        cluster.run(1)
        assert jobs.running

        use_memory(cluster, ROOMY)
        cluster.run_until(lambda: not jobs.running, "the job ends", within_s=3)


def test_one_member_that_finds_backups_keeps_the_others_from_founding_the_cluster():
    with Cluster(APP, start=False) as cluster:
        first, *others = cluster
        first.start(objection_to_founding="There are backups.")
        for replica in others:
            replica.start()
        cluster.run(10)
        assert cluster.current_leader() is None and first.said("There are backups.")

        first.kill()
        first.start(objection_to_founding="")
        cluster.ask(0, Note.publish())
