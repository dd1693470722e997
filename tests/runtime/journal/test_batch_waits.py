"""The journal's C wait loop writes common-case batches, and leaves the disk and the rings exactly
as the Python loop would."""

import os
import random
import signal
import threading
from contextlib import contextmanager

import attrs
import pytest
from campaign_length import rounds
from harnesses.journal_rings import JournalRings
from processes.replica import wait_until
from samples.journal_samples import OWNER, entries, entry, heads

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
LONG_TIMEOUT_NS = 60_000_000_000


class Steps:
    """Runs the journal process in a thread, step by step. A step ends when the process has read all
    its input and sleeps."""

    def __init__(self, directory, *, disk=None, counted=True, **capacities):
        self.event_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self.journal = Journal.open(
            directory / "journal", OWNER, segment_bytes=SEGMENT_BYTES, disk=disk
        )
        Counters.create(directory / "counters", metrics.schema())
        self.counters = Counters.attach(directory / "counters", "journal") if counted else None
        self.rings = JournalRings(
            self.journal, event_fd=self.event_fd, counters=self.counters, **capacities
        )
        self.process = self.rings.process
        self.stop = False
        self.failure = None
        self.taken, self.read = [], []
        self.waits = self.written_bytes = 0

    @contextmanager
    def running(self, run):
        """Run this function in a thread until the block ends."""
        self.stop = False

        def act():
            try:
                run()
            except BaseException as failure:  # noqa: BLE001 - `step` reports it
                self.failure = failure

        thread = threading.Thread(target=act)
        thread.start()
        try:
            yield self
        finally:
            self.stop = True
            self.rings.waker.ring()
            thread.join()

    def full_loop(self):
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

    def fast_path_only(self):
        """Run only the fast path, repeatedly, with no loop iteration in Python."""

        def act():
            while not self.stop:
                assert self.process.run_fast_path(0)
                self.waits += 1

        return self.running(act)

    def is_idle(self):
        return self.failure or (self.rings.persist.used() == 0 and self.rings.bell.armed())

    def step(self, run=b"", *, take=True):
        """Write a run to the process, and read its answers."""
        if run:
            assert self.rings.persist.write(run)
            self.written_bytes += len(run)
        while True:
            while not self.is_idle():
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
        """Wait until all files are preallocated and the journal has recorded C's batches."""

        def is_settled():
            known = self.process._persist_bytes == self.written_bytes
            return self.is_idle() and known and self.journal.is_prepared

        wait_until(is_settled, "all is prepared")
        self.step()

    def end(self):
        self.rings.end()
        self.journal.abandon()
        os.close(self.event_fd)


@pytest.fixture
def steps(tmp_path):
    runners = []

    def make(name="one", **options):
        (tmp_path / name).mkdir()
        runners.append(Steps(tmp_path / name, **options))
        return runners[-1]

    yield make
    for runner in runners:
        runner.end()


@pytest.fixture
def started(steps):
    """A process with an entry in its log."""
    runner = steps()
    runner.rings.recovered()
    runner.rings.persist.write(entries(1, 1))
    runner.rings.work()
    runner.rings.take(runner.rings.persisted)
    return runner


def state_of(runner):
    """Return the state on which the C and Python paths must agree."""
    journal = runner.journal
    index_state = {
        name: getattr(journal.log_index, name)
        for name in (field.name for field in attrs.fields(log_index.LogIndex))
        if name != "_fold"
    }
    segment = attrs.asdict(
        journal.current,
        filter=lambda field, _: field.name not in ("path", "file", "disk", "buffer", "ahead_at"),
    )
    files = {path.name: path.read_bytes() for path in journal.directory.iterdir()}
    metrics = {
        name: runner.counters.counters[name].value
        for name in ("batches", "bytes", "syncs", "durable_index", "segments")
    }
    process = (
        runner.process._persist_bytes,
        runner.process._durable,
        len(runner.process._requests),
    )
    histograms = runner.counters.histograms
    sizes = histograms["batch_bytes"].snapshot()
    synced = histograms["fsync_ns"].snapshot().count
    return index_state, segment, journal.closed.keys(), files, metrics, sizes, synced, process


class Script:
    """Random runs, of every kind that consensus writes."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.last, self.term, self.commit, self.unread_steps = 0, 1, 0, 0

    def next_entries(self, count_max, **kind):
        """Entries that continue the log."""
        rng, run = self.rng, b""
        for _ in range(rng.randint(1, count_max)):
            self.last += 1
            body = rng.randbytes(rng.choice((0, 5, 24, 700, 2500)))
            run += entry(self.last, self.term, body, **kind)
        return run

    def hard_state(self):
        self.commit = self.rng.randint(self.commit, self.last)
        return slots.pack_hard_state(self.term, self.rng.randint(0, 3), self.commit)

    def should_read(self):
        """Decide whether to read the answers. Occasionally skip them for long enough that
        `persisted` fills up."""
        if not self.unread_steps and self.rng.random() < 0.02:
            self.unread_steps = self.rng.choice((5, 60))
        self.unread_steps = max(0, self.unread_steps - 1)
        return not self.unread_steps

    def next(self):
        rng = self.rng
        choice = rng.randrange(20)
        if choice < 10:
            run = self.next_entries(2)
            return run + self.hard_state() if choice < 5 else run
        if choice < 12:
            return self.hard_state()
        if choice == 12:
            return self.next_entries(9)
        if choice == 13:
            self.term += 1
            return self.hard_state() + self.next_entries(2)
        if choice == 14 and self.last > self.commit:
            self.last = rng.randint(self.commit, self.last - 1)
            run = slots.pack_truncate(self.last + 1)
            return run
        if choice == 15 and self.last > self.commit:
            self.term += 1
            self.last = rng.randint(self.commit, self.last - 1)
            return self.next_entries(3)
        if choice == 16 and self.last:
            first = rng.randint(1, self.last)
            return slots.pack_read(first, self.last, rng.choice((100, 5000)), rng.randrange(4))
        if choice == 17 and self.last:
            run = self.next_entries(1)
            return run + slots.pack_read(self.last, self.last, 1000, 1) + self.next_entries(1)
        if choice == 18:
            self.last += 1
            return entry(self.last, self.term, slots.pack_skip_body(1, 1), kind=3)
        self.last += 1
        return entry(self.last, self.term, b"members", kind=4)


def unknown_disk():
    """Wrap the system calls in a `Disk` that C does not recognize, which forces the Python path."""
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
    for runner in pair:
        script = Script(seed)
        with runner.full_loop():
            runner.step()
            for _ in range(rounds):
                runner.step(script.next(), take=script.should_read())
            runner.step()
            runner.settle()
        assert runner.failure is None
        assert runner.journal.recovered.last == script.last
    assert by_c.taken == by_python.taken
    assert by_c.read == by_python.read
    assert state_of(by_c) == state_of(by_python)
    assert (
        by_python.process._batch_writer.synced_at_ns == 0 < by_c.process._batch_writer.synced_at_ns
    )


@pytest.mark.long
@pytest.mark.parametrize("number", range(3))
def test_c_and_python_produce_the_same_files_and_answers(steps, monkeypatch, number):
    compare(steps, monkeypatch, f"some {number}", random.randrange(1 << 32), 250)


@pytest.mark.long
def test_c_and_python_agree_on_many_random_scripts(steps, monkeypatch):
    for number in range(rounds(40)):
        compare(steps, monkeypatch, f"many {number}", random.randrange(1 << 32), 300)


@pytest.mark.campaign
def test_common_case_batches_never_return_to_python(started):
    vote = started.journal.log_index.term, started.journal.log_index.voted_for
    with started.fast_path_only():
        for index in range(2, 302):
            started.step(entries(index, index) + slots.pack_hard_state(*vote, index - 1))
        waits = started.waits
    print(f"{waits} waits")
    durable = [slots.unpack_persisted(memoryview(slot))[1] for _, _, slot in started.taken]
    assert durable == list(range(2, 302))
    log = started.journal.log_index
    assert (log.commit, log.last) == (300, 301)
    assert heads(started.journal.read(1, 301, 1 << 20)) == [(index, 1) for index in range(1, 302)]


def test_files_are_preallocated_under_load(started):
    """Under load, a file is zero-filled twice as far as it is written. Once it is half full, the
    next segment's file is zero-filled too."""
    with started.fast_path_only():
        for index in range(2, 70):
            started.step(entries(index, index, body_bytes=3000))
    assert started.journal.current.offset > SEGMENT_BYTES * 3 // 4
    assert started.journal.current.offset < started.journal.ahead_at
    assert started.journal.spare.filled > 0


@pytest.mark.parametrize("limit", ["bytes", "time", "files"])
def test_the_wait_ends_after_a_batch_that_reaches_a_limit(started, limit):
    """Python can then check disk space, handle signals under load, and zero-fill the file ahead of
    the writes."""
    batches, run = started.process._batch_writer, entries(2, 2)
    bytes_max = len(run) if limit == "bytes" else 1 << 20
    until_ns = 0 if limit == "time" else monotonic_ns() + LONG_TIMEOUT_NS
    if limit == "files":
        started.journal.current.filled = started.journal.current.offset
        started.journal.current.ahead_at = 0
    started.rings.persist.write(run)
    assert batches.wait(len(entries(1, 1)), bytes_max, until_ns, 0, LONG_TIMEOUT_NS) == len(run)
    assert started.rings.bell.counts().waits == 1


def test_a_signal_ends_the_wait_so_that_its_handler_runs(started):
    handled = []

    def interrupt():
        while not started.rings.bell.armed():
            os.sched_yield()
        while not handled:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            os.sched_yield()

    before = signal.signal(signal.SIGUSR1, lambda number, frame: handled.append(number))
    thread = threading.Thread(target=interrupt)
    try:
        thread.start()
        assert started.process._batch_writer.wait(0, 1 << 20, 0, 0, LONG_TIMEOUT_NS) == 0
        thread.join()
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert handled


@pytest.mark.parametrize(
    ("device", "tag", "message"),
    [("/dev/full", DISK_FULL, "The disk is full"), ("/dev/null", FSYNC_FAILED, "Cannot sync")],
)
def test_a_disk_error_ends_the_wait_and_no_batch_is_reported_after_it(
    started, device, tag, message
):
    with started.fast_path_only():
        started.step(entries(2, 2))
    original_file, started.journal.current.file = (
        started.journal.current.file,
        os.open(device, os.O_RDWR),
    )
    started.rings.persist.write(entries(3, 3))
    try:
        with pytest.raises(JournalFailed):
            assert started.process.run_fast_path(0)
    finally:
        os.close(started.journal.current.file)
        started.journal.current.file = original_file

    ((kind, actual_tag, slot),) = started.rings.take(started.rings.persisted)
    assert (kind, actual_tag) == (slots.FAILED, tag)
    assert slot[8:].decode().startswith(message)
    assert started.journal.log_index.last == 2


@pytest.mark.parametrize(
    "run",
    [
        entry(2, term=2),
        entries(2, 2) + slots.pack_read(1, 1, 1 << 20),
        entries(2, 3, body_bytes=2000),
    ],
    ids=["term", "request", "long"],
)
def test_an_unusual_run_ends_the_wait_and_stays_in_the_ring(started, run):
    started.process._batch_writer._batch.bytes_max = 4000
    started.rings.persist.write(run)
    assert started.process.run_fast_path(0)
    assert started.rings.persist.used() == len(run)
    assert started.journal.log_index.last == 1
    started.rings.work()
    assert started.rings.persist.used() == 0
    assert started.journal.log_index.last >= 2


def test_a_full_persisted_ring_ends_the_wait(started):
    while started.process.persisted.write(slots.pack_disk_space(slots.DISK_FREE)):
        pass
    started.rings.persist.write(entries(2, 2))
    assert started.process.run_fast_path(0)
    assert started.journal.log_index.last == 2
    started.rings.take(started.rings.persisted)
    started.rings.work()
    ((kind, _, slot),) = started.rings.take(started.rings.persisted)
    assert kind == slots.PERSISTED
    assert slots.unpack_persisted(memoryview(slot)) == (1, 2, len(entries(1, 2)))
