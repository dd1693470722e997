"""While the journal process waits, C code writes ordinary batches: disk and rings are then as after
turns in Python."""

import os
import random
import signal
import threading
from contextlib import contextmanager

import attrs
import pytest
from campaign_length import rounds
from journal_rings import Rings
from journal_samples import OWNER, entries, entry, heads
from replica import wait_until

from leftfold.runtime.errors import DISK_FULL, FSYNC_FAILED, JournalFailed
from leftfold.runtime.journal import batch_writer as batches
from leftfold.runtime.journal import log_index
from leftfold.runtime.journal.journal import Journal
from leftfold.runtime.journal.segments import Disk
from leftfold.runtime.metrics import definitions as metrics
from leftfold.runtime.protocol import slots
from leftfold.runtime.replica import duty_cycle
from leftfold.shm import Counters, monotonic_ns

SEGMENT_BYTES = 256 * 1024
FOR_LONG_NS = 60_000_000_000


class Steps:
    """Runs the journal process in a thread, step by step. A step is over when the process sleeps
    and has read its whole input."""

    def __init__(self, directory, *, disk=None, counted=True, **capacities):
        self.event_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self.journal = Journal.open(
            directory / "journal", OWNER, segment_bytes=SEGMENT_BYTES, disk=disk
        )
        Counters.create(directory / "counters", metrics.schema())
        self.counters = Counters.attach(directory / "counters", "journal") if counted else None
        self.rings = Rings(
            self.journal, event_fd=self.event_fd, counters=self.counters, **capacities
        )
        self.process = self.rings.process
        self.stop = False
        self.failure = None
        self.taken, self.read = [], []
        self.waits = self.given_bytes = 0

    @contextmanager
    def running(self, run):
        """Run this function in a thread until the block ends."""
        self.stop = False

        def act():
            try:
                run()
            except BaseException as failure:  # noqa: BLE001 - it is shown by `step`
                self.failure = failure

        thread = threading.Thread(target=act)
        thread.start()
        try:
            yield self
        finally:
            self.stop = True
            self.rings.waker.ring()
            thread.join()

    def turning(self):
        """Run the whole duty cycle, as the process does."""
        return self.running(
            lambda: duty_cycle.run(
                self.process,
                self.rings.bell,
                0,
                lambda: self.stop,
                lambda: self.process.run_fast_path(0),
            )
        )

    def waiting(self):
        """Run only its waits, one after the other, without a turn in Python."""

        def act():
            while not self.stop:
                assert self.process.run_fast_path(0)
                self.waits += 1

        return self.running(act)

    def rests(self):
        return self.failure or (self.rings.persist.used() == 0 and self.rings.bell.armed())

    def step(self, run=b"", *, take=True):
        """Write a run to the process, and read its answers."""
        if run:
            assert self.rings.persist.write(run)
            self.given_bytes += len(run)
        while True:
            while not self.rests():
                os.sched_yield()
            assert self.failure is None, self.failure
            if not take:
                return
            read, persisted = map(self.rings.take, (self.rings.read, self.rings.persisted))
            self.read += read
            self.taken += persisted
            if not (read or persisted):
                return

    def settle(self):
        """Wait until all files are prepared, and the journal knows of the batches that C has
        written."""

        def is_settled():
            known = self.process._persist_bytes == self.given_bytes
            return self.rests() and known and self.journal.is_prepared

        wait_until(is_settled, "all is prepared")
        self.step()

    def end(self):
        self.rings.end()
        self.journal.abandon()
        os.close(self.event_fd)


@pytest.fixture
def steps(tmp_path):
    made = []

    def make(name="one", **options):
        (tmp_path / name).mkdir()
        made.append(Steps(tmp_path / name, **options))
        return made[-1]

    yield make
    for one in made:
        one.end()


@pytest.fixture
def begun(steps):
    """A process with an entry in its log."""
    one = steps()
    one.rings.recovered()
    one.rings.persist.write(entries(1, 1))
    one.rings.work()
    one.rings.take(one.rings.persisted)
    return one


def state_of(one):
    """The state that must be the same in both cases."""
    journal = one.journal
    found = {
        name: getattr(journal.log_index, name)
        for name in (field.name for field in attrs.fields(log_index.LogIndex))
        if name != "_fold"
    }
    segment = attrs.asdict(
        journal.current,
        filter=lambda field, _: field.name not in ("path", "file", "disk", "buffer", "ahead_at"),
    )
    files = {path.name: path.read_bytes() for path in journal.directory.iterdir()}
    figures = {
        name: one.counters.counters[name].value
        for name in ("batches", "bytes", "syncs", "durable_index", "segments")
    }
    process = (one.process._persist_bytes, one.process._durable, len(one.process._requests))
    histograms = one.counters.histograms
    sizes = histograms["batch_bytes"].snapshot()
    synced = histograms["fsync_ns"].snapshot().count
    return found, segment, journal.closed.keys(), files, figures, sizes, synced, process


class Script:
    """Random runs, of every kind that consensus writes."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.last, self.term, self.commit, self.untaken = 0, 1, 0, 0

    def some(self, most, **kind):
        """Entries that continue the log."""
        rng, run = self.rng, b""
        for _ in range(rng.randint(1, most)):
            self.last += 1
            body = rng.randbytes(rng.choice((0, 5, 24, 700, 2500)))
            run += entry(self.last, self.term, body, **kind)
        return run

    def hard_state(self):
        self.commit = self.rng.randint(self.commit, self.last)
        return slots.pack_hard_state(self.term, self.rng.randint(0, 3), self.commit)

    def takes(self):
        """Whether the answers are read; now and then they are not for a long time, so that
        `persisted` becomes full."""
        if not self.untaken and self.rng.random() < 0.02:
            self.untaken = self.rng.choice((5, 60))
        self.untaken = max(0, self.untaken - 1)
        return not self.untaken

    def next(self):
        rng = self.rng
        choice = rng.randrange(20)
        if choice < 10:
            run = self.some(2)
            return run + self.hard_state() if choice < 5 else run
        if choice < 12:
            return self.hard_state()
        if choice == 12:
            return self.some(9)
        if choice == 13:
            self.term += 1
            return self.hard_state() + self.some(2)
        if choice == 14 and self.last > self.commit:
            self.last = rng.randint(self.commit, self.last - 1)
            run = slots.pack_truncate(self.last + 1)
            return run
        if choice == 15 and self.last > self.commit:
            self.term += 1
            self.last = rng.randint(self.commit, self.last - 1)
            return self.some(3)
        if choice == 16 and self.last:
            first = rng.randint(1, self.last)
            return slots.pack_read(first, self.last, rng.choice((100, 5000)), rng.randrange(4))
        if choice == 17 and self.last:
            run = self.some(1)
            return run + slots.pack_read(self.last, self.last, 1000, 1) + self.some(1)
        if choice == 18:
            self.last += 1
            return entry(self.last, self.term, slots.pack_skip_body(1, 1), kind=3)
        self.last += 1
        return entry(self.last, self.term, b"members", kind=4)


def unknown_disk():
    """The operating system's calls in another object, which C does not recognize."""
    plain = Disk()
    return Disk(
        write=lambda *arguments: plain.write(*arguments), sync=lambda file: plain.sync(file)
    )


def compare(steps, monkeypatch, name, seed, rounds):
    monkeypatch.setattr(os, "urandom", bytes)
    for module in (log_index, batches):
        monkeypatch.setattr(module, "PLACE_EVERY_BYTES", 20_000)
    print("seed", seed)
    pair = [
        steps(f"{name} {number}", disk=disk, persisted=1 << 10, read=1 << 16)
        for number, disk in enumerate((None, unknown_disk()))
    ]
    by_c, by_python = pair
    for one in pair:
        script = Script(seed)
        with one.turning():
            one.step()
            for _ in range(rounds):
                one.step(script.next(), take=script.takes())
            one.step()
            one.settle()
        assert one.failure is None
        assert one.journal.recovered.last == script.last
    assert by_c.taken == by_python.taken
    assert by_c.read == by_python.read
    assert state_of(by_c) == state_of(by_python)
    assert (
        by_python.process._batch_writer.synced_at_ns == 0 < by_c.process._batch_writer.synced_at_ns
    )


@pytest.mark.parametrize("number", range(3))
def test_disk_and_answers_are_the_same_as_from_turns_in_python(steps, monkeypatch, number):
    compare(steps, monkeypatch, f"some {number}", random.randrange(1 << 32), 250)


@pytest.mark.campaign
def test_disk_and_answers_are_the_same_for_many_random_scripts(steps, monkeypatch):
    for number in range(rounds(40)):
        compare(steps, monkeypatch, f"many {number}", random.randrange(1 << 32), 300)


def test_ordinary_batches_need_no_turn_in_python(begun):
    with begun.waiting():
        for index in range(2, 302):
            begun.step(entries(index, index) + slots.pack_hard_state(1, 1, index - 1))
        waits = begun.waits
    print(f"{waits} waits")
    told = [slots.unpack_persisted(memoryview(slot))[1] for _, _, slot in begun.taken]
    assert told == list(range(2, 302))
    held = begun.journal.log_index
    assert (held.commit, held.last, held.voted_for) == (300, 301, 1)
    assert heads(begun.journal.read(1, 301, 1 << 20)) == [(index, 1) for index in range(1, 302)]


def test_files_are_prepared_ahead_under_load(begun):
    """Each part of the load finds its file filled with zeros twice as far as it is written. In the
    second half, the next segment's file is filled too."""
    with begun.waiting():
        for index in range(2, 70):
            begun.step(entries(index, index, body_bytes=3000))
    assert begun.journal.current.offset > SEGMENT_BYTES * 3 // 4
    assert begun.journal.current.offset < begun.journal.ahead_at
    assert begun.journal.spare.filled > 0


@pytest.mark.parametrize("limit", ["bytes", "time", "files"])
def test_the_wait_ends_after_a_batch_that_reaches_a_limit(begun, limit):
    """Then Python checks the disk space, handles signals under load, and fills the file with zeros
    before it is written."""
    batches, run = begun.process._batch_writer, entries(2, 2)
    bytes_max = len(run) if limit == "bytes" else 1 << 20
    until_ns = 0 if limit == "time" else monotonic_ns() + FOR_LONG_NS
    if limit == "files":
        begun.journal.current.filled = begun.journal.current.offset
        begun.journal.current.ahead_at = 0
    begun.rings.persist.write(run)
    assert batches.wait(len(entries(1, 1)), bytes_max, until_ns, 0, FOR_LONG_NS) == len(run)
    assert begun.rings.bell.counts().waits == 1


def test_a_signal_ends_the_wait_so_that_its_handler_runs(begun):
    handled = []

    def interrupt():
        while not begun.rings.bell.armed():
            os.sched_yield()
        while not handled:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            os.sched_yield()

    before = signal.signal(signal.SIGUSR1, lambda number, frame: handled.append(number))
    thread = threading.Thread(target=interrupt)
    try:
        thread.start()
        assert begun.process._batch_writer.wait(0, 1 << 20, 0, 0, FOR_LONG_NS) == 0
        thread.join()
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert handled


@pytest.mark.parametrize(
    ("device", "tag", "sentence"),
    [("/dev/full", DISK_FULL, "The disk is full"), ("/dev/null", FSYNC_FAILED, "Cannot sync")],
)
def test_a_disk_error_ends_the_wait_and_no_batch_is_reported_after_it(begun, device, tag, sentence):
    with begun.waiting():
        begun.step(entries(2, 2))
    kept, begun.journal.current.file = begun.journal.current.file, os.open(device, os.O_RDWR)
    begun.rings.persist.write(entries(3, 3))
    try:
        with pytest.raises(JournalFailed):
            assert begun.process.run_fast_path(0)
    finally:
        os.close(begun.journal.current.file)
        begun.journal.current.file = kept

    ((kind, found, slot),) = begun.rings.take(begun.rings.persisted)
    assert (kind, found) == (slots.FAILED, tag)
    assert slot[8:].decode().startswith(sentence)
    assert begun.journal.log_index.last == 2


@pytest.mark.parametrize(
    "run",
    [
        entry(2, term=2),
        entries(2, 2) + slots.pack_read(1, 1, 1 << 20),
        entries(2, 3, body_bytes=2000),
    ],
    ids=["term", "request", "long"],
)
def test_an_unusual_run_ends_the_wait_and_stays_in_the_ring(begun, run):
    begun.process._batch_writer._batch.bytes_max = 4000
    begun.rings.persist.write(run)
    assert begun.process.run_fast_path(0)
    assert begun.rings.persist.used() == len(run)
    assert begun.journal.log_index.last == 1
    begun.rings.work()
    assert begun.rings.persist.used() == 0
    assert begun.journal.log_index.last >= 2


def test_a_full_ring_for_answers_ends_the_wait(begun):
    while begun.process.persisted.write(slots.pack_disk_space(slots.DISK_FREE)):
        pass
    begun.rings.persist.write(entries(2, 2))
    assert begun.process.run_fast_path(0)
    assert begun.journal.log_index.last == 2
    begun.rings.take(begun.rings.persisted)
    begun.rings.work()
    ((kind, _, slot),) = begun.rings.take(begun.rings.persisted)
    assert kind == slots.PERSISTED
    assert slots.unpack_persisted(memoryview(slot)) == (1, 2, len(entries(1, 2)))
