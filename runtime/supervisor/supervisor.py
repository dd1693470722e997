"""The supervisor creates the shared memory, starts the four processes, and restarts them.

The four make up a replica: the *gateway* serves clients and peers, *consensus* runs Raft, the
*journal* writes the log to disk, and *logic* applies the log to the actors. Each sends the
supervisor *reports*, which are lines of JSON on a pipe. A *generation* is one start of all four.

If one of the four exits unexpectedly, the supervisor kills the others and waits until all are gone.
Then it restarts all four, with new shared memory and a new generation number. They recover from
disk; nothing in shared memory is reused. That memory has no name, so no crash can leak it. The new
processes run the code that the replica was started with, whatever is on disk by then
(started_code.py).

If a process reports a fatal error (a failed fsync, a full disk, a port in use), the replica exits
and is not restarted. If the same command crashes logic three times, the replica is *parked*, and
does not start again until an operator decides (crash_counter.py). Consensus may ask for a restart:
after an operator has skipped a command, or after a peer's snapshot has repaired the state. What the
four print, such as tracebacks, reaches the supervisor through a pipe and is passed on as events, so
no outside reader can block them. The replica's status goes to `replica.json` (status_record.py).

A graceful shutdown first stops the servers that run beside the replica, such as the web server,
since their last requests need the replica. Then it *drains* the replica, which answers the commands
that it has accepted, takes a snapshot so that the next start replays nothing, and has the journal
mark its end. A second signal or a timeout skips the remaining steps. Nothing is lost then, since
the log has all commands.

There are two loops. `_run_generations` starts each generation and decides what follows its end, and
`_watch` handles the events of one generation until it ends. What the operator should see goes to
the `observer`, a function that takes an event's name and its fields.
"""

import contextlib
import errno
import json
import os
import selectors
import signal
import socket
import subprocess
import termios
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import attrs
from attrs import define, field

from ...actors.limits import Limits
from ...shm import Counters, memory_file
from ..errors import LeftfoldReplaced, OperatorError
from ..gateway.listeners import Ports, require_addresses, reserved_ports
from ..metrics import definitions as metrics
from ..metrics.recording import slow_ms_of
from ..replica import acknowledged, start_options
from ..replica.config import ReplicaConfig
from ..replica.durable_files import NO_SPACE
from ..replica.environment import clean_environment
from ..replica.identity import (
    IDENTITY_NAME,
    Identity,
    is_displaced,
    lock_directory,
    new_identity,
    open_identity,
)
from ..replica.placement import Placement, has_local_peers, is_local
from ..replica.reporting import reporting
from ..replica.running_command import RunningCommand
from ..replica.shared_memory import SharedMemory, remove_leftovers
from ..replica.token_file import Token
from ..replica.topology import GATEWAY, JOURNAL, LOGIC, PROCESSES
from . import crash_counter
from .child import Child
from .forked_process import Template, fork_processes, pidfd_open
from .reports import Observer, Reports
from .sd_notify import Notifier
from .slow_log import SlowLog
from .stalls import Stalls
from .started_code import APP_REPLACED, StartedCode
from .status_record import StatusRecord
from .watchdog import Watchdog

DECISIVE = frozenset(("listening", "ready", "restart", "fatal"))
"""The reports that start or stop the replica. An error in handling one must not be ignored."""
WATCH_S = 0.1
DISPLACED = (
    "{} was removed, moved or replaced while the replica ran, or its file `lock` was, so the "
    "replica has stopped. Put the directory back or name its new place with --dir, and start the "
    "replica again. If the data is gone, replace this member or restore a backup."
)
KILL_WAIT_S = 10.0
RESTARTS_IN_ROW_MAX = 8
"""The replica gives up after this many generations in a row have died before they were ready."""
REPAIRS_IN_ROW_MAX = 3
"""The most repairs from a peer's snapshot in a row. If the replay still differs after that many,
another would not help."""
EXIT_STOPPED, EXIT_PARKED = 0, 3
EXIT_REPLACED = 75
"""leftfold was replaced on disk. This is EX_TEMPFAIL, after which systemd restarts the replica."""


@define
class Supervisor:
    """Runs one replica in the foreground. `run()` returns the exit code."""

    config: ReplicaConfig
    observer: Observer = field(default=lambda event, fields: None)
    notifier: Notifier = field(factory=Notifier)
    stop_servers: Callable[[], bool] = field(default=lambda: True)
    """Asks the servers beside the replica to stop, and returns at once whether they have."""
    children: dict[str, Child] = field(factory=dict[str, Child], init=False)
    selector: selectors.BaseSelector = field(factory=selectors.DefaultSelector, init=False)
    stopping: bool = field(default=False, init=False)
    """Whether a signal has asked the replica to stop."""
    skip_drain: bool = field(default=False, init=False)
    """Whether a second signal has arrived."""
    ports: Ports = field(init=False)
    """Where the gateway of each generation listens."""
    failure: str | None = field(default=None, init=False)
    """The message of the first fatal error."""
    listening: bool = field(default=False, init=False)
    """Whether the gateway of this generation accepts connections."""
    recovered: dict[str, Any] | None = field(default=None, init=False)
    """The report from consensus that it is ready, until the supervisor publishes it."""
    served: bool = field(default=False, init=False)
    """Whether this generation has become ready."""
    settled: bool = field(default=False, init=False)
    """Whether the drain is complete and no snapshot is being written, so that the journal may
    close."""
    lock: int = field(default=-1, init=False)
    """The descriptor of the lock on the replica's directory; -1 until the lock is taken."""
    position: int = field(default=-1, init=False)
    """The descriptor of the memory that `running_command` maps, writable even on a full disk."""
    running_command: RunningCommand = field(init=False)
    """The shared memory in which logic shows the command or query that it is running."""
    stalls: Stalls = field(init=False)
    """Detects a command or a query that hangs."""
    gateway_spins: bool = field(default=False, init=False)
    """The watchdog's finding that the gateway uses CPU time without serving, as last published."""
    code: StartedCode = field(init=False)
    restart: bool = field(default=False, init=False)
    """Whether consensus has asked for a new generation."""
    died_status: int = field(default=0, init=False)
    """The exit status of the last process that died."""
    repairs: int = field(default=0, init=False)
    """How many snapshots from peers have replaced the state since the replica was last ready."""
    memory: SharedMemory | None = field(default=None, init=False)
    placement: Placement = field(init=False)
    """Decides on which CPU cores the four processes run."""
    wake: int = field(default=-1, init=False)
    """The pipe that becomes readable when a signal arrives."""
    slow_log: SlowLog = field(init=False)
    status: StatusRecord = field(init=False)
    reports: Reports = field(init=False)

    def __attrs_post_init__(self) -> None:
        directory = self.config.directory
        self.slow_log = SlowLog(directory, slow_ms_of(self.config), self._show_slow)
        self.status = StatusRecord(
            directory, self.config.app, self._describe_processes, self._is_displaced, self._warn
        )
        self.reports = Reports(directory, self.observer, self.status, self.slow_log)

    def run(self) -> int:
        """Run until a signal or a failure stops the replica.

        Raises OperatorError if the operator must fix something.
        """
        directory = self.config.directory
        if not (directory / IDENTITY_NAME).exists():
            require_addresses(self.config)  # Check this before any file is created.
        # This identity is used only if the directory has none yet.
        fresh = new_identity(self.config.app, limits=attrs.asdict(Limits()))
        # A process to fork the four from is already running, and its hash seed cannot change. So a
        # new replica adopts that seed.
        if Template.early is not None:
            fresh = attrs.evolve(fresh, hash_seed=int(Template.early.environment["PYTHONHASHSEED"]))
        identity = open_identity(directory, self.config.app, fresh)
        if identity.app != self.config.app:
            raise OperatorError(
                f"{directory} holds a replica of {identity.app}, not of {self.config.app}: "
                "name its own app, or another directory with --dir."
            )
        self.placement = Placement.of(
            self.config.placement,
            identity.replica_id,
            local=is_local(self.config),
            local_peers=has_local_peers(self.config.peer_address),
        )
        self.config = attrs.evolve(self.config, placement=self.placement.profile)
        self.lock = lock_directory(directory)
        self.code = StartedCode(directory)
        try:
            with reserved_ports(self.config, identity.founders.values()) as self.ports:
                if self.config.retry_parked or self.config.skip:
                    crash_counter.forget(directory)
                crash_counter.refuse_if_parked(directory)
                self._prepare(directory)
                self.status.generation = self.status.last_generation()
                with self._signals():
                    return self._run_generations(identity)
        except LeftfoldReplaced as error:
            self._publish("failed", error=str(error))
            self.observer("failed", {"error": str(error)})
            return EXIT_REPLACED
        finally:
            self.code.remove_copy()
            os.close(self.lock)
            if self.position >= 0:
                os.close(self.position)

    def _prepare(self, directory: Path) -> None:
        """Create the files that the processes map. Raises OperatorError."""
        try:
            self.position = memory_file("leftfold position")
            self.running_command = RunningCommand.create(Path(f"/proc/self/fd/{self.position}"))
            self.stalls = Stalls(self.config, self.running_command, self.observer)
            self.slow_log.load()
            remove_leftovers(directory)
            acknowledged.create(directory)
            _create_counters(directory / "counters")
            start_options.save(self.config)
        except OSError as error:
            raise OperatorError(
                f"Cannot start in {directory}: {error.strerror}. Everything acknowledged is safe. "
                "Make sure that it has free space and that this user can write to it, then start "
                "the replica again."
            ) from error

    def _run_generations(self, identity: Identity) -> int:
        """Start and watch one generation after another, until the replica stops, fails or is
        parked. Return the exit code."""
        deaths_before_ready = 0
        while True:
            self.status.begin_generation()
            self.served = self.settled = self.listening = self.restart = False
            self.recovered = None
            try:
                self._start(identity)
                died_process = self._watch()
            finally:
                self.placement.end()
                self._end_all()
            # Once the replica has served, a setting that its code does not use no longer stops a
            # new generation.
            if self.served:
                self.config = attrs.evolve(self.config, requires_settings=False)
            # Checked first, since the disk may fail while the journal closes after a drain.
            if self.failure is not None:
                self._publish("failed", error=self.failure)
                raise OperatorError(self.failure)
            if self.restart and not self.stopping:
                continue
            if died_process is None or self.stopping:
                self._publish("stopped")
                self.observer("stopped", {})
                return EXIT_STOPPED
            parked_message = self._count_crash(died_process)
            if parked_message is not None:
                self._publish("parked", error=parked_message)
                self.observer("parked", {"error": parked_message})
                return EXIT_PARKED
            deaths_before_ready = 0 if self.served else deaths_before_ready + 1
            if deaths_before_ready >= RESTARTS_IN_ROW_MAX:
                message = f"{died_process} ended {deaths_before_ready} times before the replica was ready; see its output above."
                if cause := crash_counter.memory_cause(self.died_status):
                    message = f"{died_process} {cause} {deaths_before_ready} times before the replica was ready: give it more memory."
                self._publish("failed", error=message)
                raise OperatorError(message)

    # Starting

    def _start(self, identity: Identity) -> None:
        self.stalls.reset()
        self._publish("starting")
        self.observer("starting", {"generation": self.status.generation})
        self.memory = SharedMemory.create(self.config, self.status.generation)
        if not self.config.lazy_rings and (shortage := self.memory.shortage()):
            self.observer("notice", {"sentence": shortage})
        logic, journal = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with logic, journal:
            ends = {LOGIC: logic.fileno(), JOURNAL: journal.fileno()}
            with self.code.same_leftfold():
                self._fork(identity, ends)

    def _fork(self, identity: Identity, snapshot_ends: dict[str, int]) -> None:
        """Start the four processes. `snapshot_ends` are the two ends of the socket over which logic
        streams snapshots to the journal, by process."""
        specs: dict[str, dict[str, Any]] = {}
        # The supervisor's ends of each process's two pipes: for reports, and for output.
        parent_ends: dict[str, tuple[int, int]] = {}
        child_ends: list[int] = []
        started_build = self.code.prepare()
        if started_build and self.code.is_app_replaced:
            self.observer("notice", {"sentence": APP_REPLACED})
        try:
            for name in PROCESSES:
                reports_read, reports_write = os.pipe()
                output_read, output_write = os.pipe()
                parent_ends[name] = reports_read, output_read
                child_ends += (reports_write, output_write)
                snapshot_socket = snapshot_ends.get(name, -1)
                specs[name] = self._process_spec(name, reports_write, output_write, snapshot_socket)
                specs[name]["started"] = started_build
            forked = fork_processes(specs, clean_environment(identity.hash_seed))
        except BaseException:
            for descriptor in (end for pair in parent_ends.values() for end in pair):
                os.close(descriptor)
            raise
        finally:
            for descriptor in child_ends:
                os.close(descriptor)
        for name, process in forked.items():
            reports_read, output_read = parent_ends[name]
            os.set_blocking(reports_read, False)
            os.set_blocking(output_read, False)
            child = Child(name, process, pidfd_open(process.pid), reports_read, output_read)
            self.children[name] = child
            for descriptor in (child.pidfd, child.reports, child.output):
                self.selector.register(descriptor, selectors.EVENT_READ, child)

    def _process_spec(
        self, name: str, reports_write: int, output_write: int, snapshot_socket: int
    ) -> dict[str, Any]:
        """Return the arguments of a process, and the descriptors that it inherits. `reports_write`
        is its pipe for reports, and `output_write` is its pipe for stdout and stderr."""
        assert self.memory is not None
        memory = self.memory.descriptors(name)
        inherited = [reports_write, output_write, self.lock, self.memory.eventfd, self.position]
        inherited.extend(memory.values())
        if snapshot_socket >= 0:
            inherited.append(snapshot_socket)
        return {
            "descriptors": inherited,
            "printing": output_write,
            "config": json.loads(self.config.to_json()),
            "generation": self.status.generation,
            "reports": reports_write,
            "eventfd": self.memory.eventfd,
            "memory": memory,
            "position": self.position,
            "port": self.ports.clients,
            "resp_port": self.ports.resp,
            "snapshot_socket": snapshot_socket,
            "crashed_queries": [*self.stalls.crashed_queries],
            "supervisor": os.getpid(),
        }

    # Watching

    def _watch(self) -> str | None:
        """Watch the processes. Return the name of one that died, or None for a stop or restart.

        A stop has three steps. The gateway gets SIGTERM (`draining`), and exits with status 0 once
        it has sent its last answers (`drained`). Then the last snapshot is completed (`settled`),
        and the journal is closed.
        """
        draining = drained = False
        idle_sync = acknowledged.IdleSync(self.config.directory)
        watchdog = Watchdog(
            self.running_command, self._warn, self.config.hung_ms, self.config.spinning_ms
        )
        deadline = float("inf")
        check_at = 0.0
        while True:
            self.notifier.poll()
            for key, _ in self.selector.select(WATCH_S):
                # A signal has arrived. Its handler has set the flags already.
                if key.data is None:
                    os.read(self.wake, 4096)
                    continue
                child: Child = key.data
                if key.fd == child.reports:
                    self._read_reports(child)
                elif key.fd == child.output:
                    self._read_output(child)
                else:
                    # The third descriptor, the pidfd, is readable once the process has exited.
                    child.process.wait()
                    if child.name == GATEWAY and child.process.returncode == 0:
                        drained = True
                        deadline = time.monotonic() + self.config.snapshot_stop_s
                        self.selector.unregister(child.pidfd)
                        continue
                    self._read_reports(child)
                    self._read_output(child)
                    # After a fatal report there is no restart, and the report says enough.
                    if self.failure is None:
                        status = self.died_status = child.process.wait()
                        if child.name == LOGIC:
                            assert self.memory is not None
                            self.stalls.logic_died(status, self.memory, self.status.generation)
                        self.observer("died", {"process": child.name, "status": status})
                    return child.name
            if self._is_displaced():
                # Stop without a drain. Its snapshot would go into a directory whose log does not
                # lead up to it.
                self.failure = DISPLACED.format(self.config.directory)
                return None
            if self.restart:
                return None
            if drained and self.settled:
                self._close_journal()
                return None
            now = time.monotonic()
            if self.stopping and not self.served:
                return None  # No client has had an answer yet, so there is nothing to drain.
            if self.stopping and not draining and self._begin_drain():
                draining = True
                deadline = now + self.config.drain_s + 1.0
            if draining and (self.skip_drain or now > deadline):
                return None
            if drained and self.reports.snapshotting:
                with reporting("The progress of the snapshot", self._warn):
                    self._show_snapshot_progress()
            if now >= check_at:
                check_at = now + WATCH_S
                self.placement.poll()
                idle_sync.poll(now)
                self.slow_log.poll()
                watchdog.poll({name: child.process for name, child in self.children.items()})
            if self.gateway_spins != watchdog.gateway_spins:
                self.gateway_spins = watchdog.gateway_spins
                self.status.write()
            self._poll_stalls(now)

    def _begin_drain(self) -> bool:
        """Drain the replica, unless the servers beside it still need it. Returns whether the drain
        has begun."""
        if self.status.state != "draining":
            self._publish("draining")
            self.observer("draining", {})
        if not (self.stop_servers() or self.skip_drain):
            return False
        self.children[GATEWAY].process.send_signal(signal.SIGTERM)
        return True

    def _poll_stalls(self, now_s: float) -> None:
        before = self.stalls.stuck, self.stalls.migration
        self.stalls.poll(now_s, self.children[LOGIC].process.send_signal, served=self.served)
        if (self.stalls.stuck, self.stalls.migration) != before:
            self.status.write()

    def _is_displaced(self) -> bool:
        return self.lock >= 0 and is_displaced(self.config.directory, self.lock)

    def _show_snapshot_progress(self) -> None:
        """Report the progress of the last snapshot, which is all that the stop still waits for."""
        if self.status.state != "snapshotting":
            self._publish("snapshotting", index=self.reports.snapshotting)
        # Attach to the counters, since `Counters.read` would copy every histogram too.
        with Counters.attach(self.config.directory / "counters", JOURNAL) as metrics:
            written = metrics.counters["snapshot_written_bytes"].value
        self.observer("snapshotting", {"index": self.reports.snapshotting, "bytes": written})

    def _close_journal(self) -> None:
        """Tell the journal to mark its end, after the drain."""
        journal = self.children[JOURNAL].process
        journal.send_signal(signal.SIGUSR2)
        with contextlib.suppress(subprocess.TimeoutExpired):
            journal.wait(self.config.drain_s)

    def _read_reports(self, child: Child) -> None:
        """Handle the reports that a process has sent. An error in handling a report only causes a
        warning, unless the report is DECISIVE."""
        for line in child.read_reports(self.selector):
            # `reporting` turns an error into a warning, so a decisive report is handled after it.
            decisive = None
            with reporting(f"A report from {child.name}", self._warn):
                report = json.loads(line)
                if DECISIVE.isdisjoint(report):
                    self._take_report(child, report)
                else:
                    decisive = report
            if decisive is not None:
                self._take_report(child, decisive)

    def _warn(self, sentence: str) -> None:
        self.observer("warning", {"sentence": sentence})

    def _show_slow(self, fields: dict[str, Any]) -> None:
        self.status.write()
        self.observer("slow", fields)

    def _read_output(self, child: Child) -> None:
        for fields in child.read_output(self.selector):
            self.observer("output", {"process": child.name, **fields})

    def _take_report(self, child: Child, report: dict[str, Any]) -> None:
        match report:
            case {"listening": [str(host), int(port)], "resp": resp_port}:
                self.status.address = host, port
                self.status.resp_port = resp_port
                self.listening = True
                self._publish_if_ready()
            case {"settled": _}:
                self.settled = True
            case {"ready": fields}:
                # Read logic's reports on the replay first. They were written earlier, but to
                # another pipe.
                self._read_reports(self.children[LOGIC])
                self.recovered = fields
                self._publish_if_ready()
            case {"restart": message}:
                self._restart(message, report.get("unless_repeated"))
            case {"file_tokens": reloaded}:
                tokens = tuple(Token(**token) for token in reloaded)
                self.config = attrs.evolve(self.config, file_tokens=tokens, reloads_tokens=True)
                self.observer("tokens_reloaded", {})
            case {"fatal": message}:
                if self.failure is None:
                    self.failure = message
            case {"started": fields}:
                self.code.keep(**fields)
            case {"code_changed": _}:
                self.code.is_app_replaced = True
            case {"messages": names}:
                self.stalls.names = names
            case {"migrations": names}:
                self.stalls.migrations = names
            case _:
                self.reports.take(child, report)

    def _restart(self, message: str, failure: str | None) -> None:
        """Have a new generation started.

        A restart for a repair passes `failure`: the message with which the replica stops after too
        many repairs in a row.
        """
        if self.restart:
            return
        self.restart = True
        if failure is not None:
            self.repairs += 1
        if self.repairs > REPAIRS_IN_ROW_MAX:
            self.failure = self.failure or failure
        else:
            self.observer("notice", {"sentence": message})

    def _publish_if_ready(self) -> None:
        """Publish that the replica is ready, if it has recovered and the gateway listens."""
        if self.recovered is None or not self.listening:
            return
        fields, self.recovered = self.recovered, None
        self.served, self.repairs = True, 0
        crash_counter.note_ready(self.config.directory, fields["index"])
        pids = {name: child.process.pid for name, child in self.children.items()}
        self.placement.begin(pids, self.config.directory / "counters")
        with reporting("The start of the slow log", self._warn):
            self.slow_log.begin(pids)
        self._publish("ready", **fields)
        self.observer("ready", {**fields, "address": self.status.address})

    # Stopping

    def _end_all(self) -> None:
        """Kill the remaining processes, and wait until all have exited."""
        try:
            for child in self.children.values():
                if child.process.poll() is None:
                    child.process.kill()
            for child in self.children.values():
                child.process.wait(KILL_WAIT_S)
                self._read_reports(child)
                self._read_output(child)
                for descriptor in (child.reports, child.output, child.pidfd):
                    with contextlib.suppress(KeyError):
                        self.selector.unregister(descriptor)
                child.close()
            self.children.clear()
            # In a container, the forks of a dead process become the supervisor's children.
            if os.getpid() == 1:
                with contextlib.suppress(ChildProcessError):
                    while os.waitpid(-1, os.WNOHANG)[0]:
                        pass  # Each call reaps one that has exited.
        finally:
            if self.memory is not None:
                self.memory.close()
                self.memory = None

    def _count_crash(self, died: str) -> str | None:
        """Return the message that parks the replica, or None if it may restart."""
        if died != LOGIC or not self.running_command.applying():
            return None
        return crash_counter.count(self.config.directory, self.stalls.details(), self.died_status)

    # Publishing the status

    def _publish(self, state: str, **fields: Any) -> None:
        self.status.state, self.status.details = state, fields
        self.status.write()
        self.notifier.publish(state)

    def _describe_processes(self) -> dict[str, Any]:
        pids = {name: child.process.pid for name, child in self.children.items()}
        return {
            "pids": {"supervisor": os.getpid()} | pids,
            "slow": self.slow_log.latest(),
            "stuck": self.stalls.stuck,
            "gateway_spins": self.gateway_spins,
            "migration": self.stalls.migration,
            "under_dev": self.config.under_dev,
        }

    @contextlib.contextmanager
    def _signals(self):
        """Handle SIGINT, SIGTERM and SIGHUP: the first drains the replica, a second stops it at
        once. SIGHUP stays ignored if it was, as under nohup."""

        def request_stop(number: int, frame: object) -> None:
            del frame
            if number == signal.SIGHUP:
                _leave_closed_terminal()
            self.skip_drain = self.stopping  # This is true from the second signal on.
            self.stopping = True

        read_end, write_end = os.pipe()
        for descriptor in (read_end, write_end):
            os.set_blocking(descriptor, False)
        self.wake = read_end
        self.selector.register(read_end, selectors.EVENT_READ, None)
        numbers = [signal.SIGINT, signal.SIGTERM]
        if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
            numbers.append(signal.SIGHUP)
        previous = [(number, signal.signal(number, request_stop)) for number in numbers]
        previous_wakeup = signal.set_wakeup_fd(write_end)
        try:
            yield
        finally:
            signal.set_wakeup_fd(previous_wakeup)
            for number, disposition in previous:
                signal.signal(number, disposition)
            self.selector.unregister(read_end)
            os.close(read_end)
            os.close(write_end)


def _create_counters(path: Path) -> None:
    """Create the counters file, or raise OSError. On a full disk, it takes the old file's space."""
    try:
        Counters.create(path, metrics.schema())
    except OSError as error:
        if error.errno not in NO_SPACE:
            raise
        path.unlink(missing_ok=True)
        Counters.create(path, metrics.schema())


def _leave_closed_terminal() -> None:
    """Write to /dev/null from now on, if the terminal is gone: each write to it would fail."""
    for descriptor in (1, 2):
        try:
            termios.tcgetattr(descriptor)
        except termios.error as error:
            if error.args[0] == errno.EIO:
                devnull = os.open(os.devnull, os.O_RDWR)
                os.dup2(devnull, descriptor)
                os.close(devnull)
